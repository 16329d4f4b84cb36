"""The decision to keep a fit's tasks for several sums, while those are quick (FIT-050 ff.)."""

from typing import Final

from roost.chassis.effects import Publish
from roost.coordinator.core import kinds
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.fit.state import FitRun, LingeringTasks, SumReports
from roost.protocol.round.fit_sums import CONTINUES
from roost.protocol.task.runtimes import FOLLOW_UPS
from roost.protocol.task.topics import DISCARD
from roost.wire.ids import derive_id

LINGER_S: Final = 5.0
"""How long tasks wait for the next sum, and how long the coordinator waits for a follow-up."""
_QUICK_S: Final = 2.0
"""The duration of a sum above which the cost of new tasks does not matter."""
_MAX_STAY_S: Final = 4.0
"""The age at which tasks get no more sums. They hold a slot, for which other tasks may wait."""
_MIN_TIMEOUT_S: Final = 60.0
"""The shortest deadline of tasks that linger, since all their sums share it."""
MAX_LOST_FOLLOW_UPS: Final = 3
_SUMS_PER_FORGIVEN_LOSS: Final = 100


def choose_tasks(
    context: RoundContext, run: FitRun, reports: SumReports, sum_id: str
) -> LingeringTasks | None:
    """Return the lingering tasks for the sum after `run`'s: the current ones, new ones or None."""
    was_quick = run.upload_bytes and not run.retries and context.at - run.attempted_at < _QUICK_S
    if not (was_quick and _may_linger(context, run)):
        return None
    has_ended = any(task.status.final for task in reports.tasks.values())
    if run.lingering and not has_ended and context.at - run.lingering.since < _MAX_STAY_S:
        return run.lingering
    return LingeringTasks(sum_id, context.at)


def _may_linger(context: RoundContext, run: FitRun) -> bool:
    changes, policy = context.changes, context.round.policy
    devices = (changes.get(kinds.PROPLET, name) for name in run.devices)
    return (
        policy.is_summed
        and min(policy.timeout_s, policy.deadline_s or policy.timeout_s) >= _MIN_TIMEOUT_S
        and run.lost_follow_ups < MAX_LOST_FOLLOW_UPS
        and not changes.get(kinds.UNBOUND, CONTINUES)
        and all(
            info and FOLLOW_UPS in info.capabilities.runtimes and not info.capabilities.draining
            for info in devices
        )
    )


def count_remaining_losses(run: FitRun) -> int:
    """Return the lost follow-ups that still count once `run`'s current sum has completed.

    One success forgives none, because the same level may be too slow in every tree.
    """
    return max(0, run.lost_follow_ups - (run.attempts % _SUMS_PER_FORGIVEN_LOSS == 0))


def release_tasks(context: RoundContext, run: FitRun) -> None:
    """Let a fit's lingering tasks end. If a request is lost, its task ends after `LINGER_S`."""
    if run.lingering is not None:
        task_ids = (derive_id(run.lingering.sum_id, name) for name in run.devices)
        topics = (DISCARD.format(task_id=task_id) for task_id in task_ids)
        context.emit(*(Publish(topic, expiry_s=LINGER_S, durable=False) for topic in topics))
