"""The participants of a round that an operator removed, for which it never waits (ROUND-038)."""

from roost.coordinator.core.events import PropletPresenceCleared
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.lifecycle import GRACE_S
from roost.coordinator.core.round.reports import fewest_helpers
from roost.coordinator.core.round.secure_aggregation import store_outcome
from roost.coordinator.core.round.task_tracking import (
    REMOVED_FAILURE,
    build_cancel_request,
    is_quorum_unreachable,
    record_failure,
)
from roost.protocol.round.messages import RoundStatus


def exclude_removed_participants(context: RoundContext) -> None:
    """Fail the removed participants that have delivered nothing, and cancel their tasks.

    The manager ends only the tasks that it had at the time of the removal.
    """
    for proplet_id in context.removed_participants:
        participant, task = context.participant(proplet_id), context.task(proplet_id)
        assert participant is not None
        is_masked = participant.succeeded and context.round.policy.is_summed
        if not (participant.accepted or participant.held or is_masked):
            record_failure(context, proplet_id, REMOVED_FAILURE)
        if task is not None and not task.status.final:
            context.emit(build_cancel_request(task, "the device was removed"))


def on_device_removed(context: RoundContext, event: PropletPresenceCleared) -> None:
    """Stop waiting for a removed device's update, and for its help in unmasking a secure sum."""
    round_ = context.round
    if round_.status is not RoundStatus.OPEN or context.participant(event.proplet_id) is None:
        return
    exclude_removed_participants(context)
    if is_quorum_unreachable(context.round):  # No update of that device can be in transit.
        context.update_group("tally", unreachable_since=context.at - 2 * GRACE_S)
    left = round_.tally.invited - len(context.removed_participants)
    if round_.policy.is_summed and context.secure_sum is None and left < fewest_helpers(context):
        problem = f"{event.proplet_id} was removed, and too few devices remain to unmask the sum"
        store_outcome(context.changes, round_.round_id, (), problem, ())
