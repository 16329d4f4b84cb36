"""The advice for a round that timed out, chosen by what its participants were doing (ROUND-033)."""

from typing import Final

from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round import transfers
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.participants import Participant
from roost.coordinator.core.round.reports import participants_with_masked_updates
from roost.protocol.round.messages import RoundStatus
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.report import FailureReason
from roost.protocol.task.state import TaskStatus

_TASK_MARGIN_S: Final = 3.0
"""Devices stop a task shortly before its deadline, to have time for their report."""
_BLOCKED: Final = frozenset(
    {
        MessageCode.START_UNANSWERED,
        MessageCode.UNKNOWN_PROPLET,
        MessageCode.UNKNOWN_LABEL,
        MessageCode.UNKNOWN_PROGRAM,
        MessageCode.PROPLET_UNAVAILABLE,
    }
)
"""The codes of a task that waits for a fix, so that a longer round would end in the same way."""


def is_near_timeout(context: RoundContext, at: float) -> bool:
    """Return whether a task that ran out of time at `at` was stopped by the round's timeout."""
    limit_s = context.round.time_limit_s
    return at >= context.round.started_at + limit_s - min(_TASK_MARGIN_S, limit_s / 10)


def choose_advice(context: RoundContext) -> str | None:
    """Return the settings that could have completed a round, or None if there are none."""
    round_, policy = context.round, context.round.policy
    # A secure sum has a separate minimum, for which the message suggests --at-least.
    would_fewer_do = not policy.is_summed and round_.tally.updates >= max(1, policy.strategy_needs)
    ending = ", or require fewer updates." if would_fewer_do else "."
    if _could_more_time_help(context):
        return f"Allow more time with --round-time (`timeout_s`){ending}"
    return f"Fix the cause of the missing updates{ending}" if would_fewer_do else None


def _could_more_time_help(context: RoundContext) -> bool:
    if context.round.status is RoundStatus.PREPARING:
        return context.connection is not None and not context.has_presence_from_all()
    sent = set(participants_with_masked_updates(context))
    return any(
        name not in sent and _was_working_or_offline(context, name, participant)
        for name, participant in context.participants_without_update()
    )


def _was_working_or_offline(context: RoundContext, name: str, participant: Participant) -> bool:
    task = context.task(name)
    if participant.failure_reason is None and (
        context.is_offline(name) or transfers.unfinished_transfer(context, name) is not None
    ):
        return True
    if task is None or task.message_code in _BLOCKED:
        return False
    if task.status.final:
        return _ran_out_of_time(task) and is_near_timeout(context, task.at)
    return participant.failure_reason is None


def _ran_out_of_time(task: TaskInfo) -> bool:
    return task.status is TaskStatus.EXPIRED or task.reason == FailureReason.TIME_LIMIT
