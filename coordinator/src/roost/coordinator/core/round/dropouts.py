"""Participant dropout: a round with `at_least` does not wait for those who left (RULE-005)."""

from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.planning import device_readiness
from roost.coordinator.core.round import transfers
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.task_tracking import build_cancel_request, record_failure
from roost.protocol.task.state import TaskStatus

DROPOUT_AFTER_S: Final = 15.0
"""Seconds offline before a proplet counts as gone. A restart or reconnect takes less time."""
DROPOUT_REASON: Final = "left: it became unavailable, and the round continued without it"
_STARTED_STATUSES: Final = (TaskStatus.RUNNING, TaskStatus.SUCCEEDED)
_TRANSFER_STATUSES: Final = (TaskStatus.DISPATCHED, TaskStatus.SUCCEEDED)
"""The statuses of a task while its device downloads the model and uploads the update."""


def has_dropped_out(context: RoundContext, proplet_id: str) -> bool:
    """Return whether a participant appears to have left the round permanently."""
    info = context.changes.get(kinds.PROPLET, proplet_id)
    if info is None:
        return False  # Its presence may not have arrived yet after a connect.
    if info.unavailable_since is not None:
        left_by = context.at - _tolerated_outage_s(context, proplet_id)
        return info.unavailable_since <= max(context.round.started_at, left_by)
    task = context.task(proplet_id)
    has_begun = task is not None and task.status in _STARTED_STATUSES
    return not has_begun and not device_readiness.is_available(context.changes, proplet_id)


def _tolerated_outage_s(context: RoundContext, proplet_id: str) -> float:
    """Return how long a participant may be offline, which is longer during a large transfer."""
    task = context.task(proplet_id)
    is_transferring = task is not None and task.status in _TRANSFER_STATUSES
    is_long = is_transferring and context.round.has_large_model
    return transfers.OUTAGE_TOLERANCE_S if is_long else DROPOUT_AFTER_S


def stop_waiting_for_dropouts(context: RoundContext) -> None:
    """Stop waiting for participants that left, if enough others remain.

    Otherwise keep waiting, since they may return in time. The tasks of dropped participants are
    cancelled, which also lets secure aggregation finish without them.
    """
    round_ = context.round
    if round_.policy.at_least is None:
        return
    departed = {
        proplet_id: task
        for proplet_id, participant in context.participants_without_update()
        if not participant.cannot_contribute
        and participant.held is None
        and has_dropped_out(context, proplet_id)
        # A masked input that was already submitted counts even if the device leaves.
        if (task := context.task(proplet_id))
        and not (participant.succeeded and round_.policy.is_summed)
    }
    if round_.tally.possible - len(departed) < min(
        round_.policy.target_update_count, round_.quorum
    ):
        return
    for proplet_id, task in departed.items():
        record_failure(context, proplet_id, DROPOUT_REASON)
        context.emit(build_cancel_request(task, "device became unavailable"))
