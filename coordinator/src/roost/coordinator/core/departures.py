"""Participants that leave a round, which with `at_least` does not wait for them (RULE-005)."""

from typing import Final

from roost.coordinator.core import readiness
from roost.coordinator.core.facts import PropletInfo
from roost.coordinator.core.round_context import RoundContext
from roost.coordinator.core.round_tasks import cancel, fail
from roost.protocol.task.state import TaskStatus

LEFT_S: Final = 15.0
"""A proplet that starts again, or whose connection broke, is back sooner and goes on."""
LEFT: Final = "left: it went away, and the round did without it"
_BEGUN: Final = (TaskStatus.RUNNING, TaskStatus.SUCCEEDED)


def has_left(context: RoundContext, who: str) -> bool:
    """Tell whether a participant is away for good, as far as anybody can say."""
    info: PropletInfo | None = context.changes.get("proplet", who)
    if info is None:
        return False  # after a connect its presence is on its way
    if info.away_since is not None:
        return info.away_since <= max(context.round.started_at, context.at - LEFT_S)
    task = context.task(who)
    has_begun = task is not None and task.status in _BEGUN
    return not has_begun and not readiness.is_there(context.changes, who)


def give_up(context: RoundContext) -> None:
    """Wait no longer for those who left, if the others suffice; else they may come back in time.

    Their tasks are cancelled, which also lets a private sum close without them.
    """
    round_ = context.round
    if round_.policy.at_least is None:
        return
    left = {
        who: task
        for who, participant in context.missing()
        if not participant.out and participant.held is None and has_left(context, who)
        # What it handed in to a sum counts without it.
        if (task := context.task(who)) and not (participant.succeeded and round_.policy.is_summed)
    }
    if round_.invited - round_.out - len(left) < min(round_.policy.wanted, round_.quorum):
        return
    for who, task in left.items():
        fail(context, who, LEFT)
        context.emit(cancel(task, "it went away"))
