"""An experiment's default timeout (ROUND-120), and the status of its long rounds (ROUND-144)."""

from dataclasses import replace

from roost.coordinator.core import kinds
from roost.coordinator.core.events import ExperimentRequested
from roost.coordinator.core.experiment.published_state import state_message
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.waiting import needs_offline_device, outlasts_recent_rounds
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import ExperimentState, UpdateType
from roost.protocol.round.publish_ids import experiment_id_of
from roost.protocol.round.timeouts import (
    default_timeout_fields,
    is_large_model,
    may_outlast_timeout,
)


def with_default_timeout(changes: StateChanges, event: ExperimentRequested) -> ExperimentRequested:
    """Give a request without a timeout the default that a client would have sent."""
    request = event.request
    if request.has_timeout:
        return event
    version = FleetSnapshot.of(changes).latest_version(request.model_uri)
    size = version.size if version else 0
    waits = may_outlast_timeout({**dict(request), "timeout_s": None})
    if not (waits or is_large_model(size) or request.deadline_s):
        return event
    is_summed = request.update_type is UpdateType.SUM
    request = request.model_copy(
        update=default_timeout_fields(
            size, deadline_s=request.deadline_s, is_summed=is_summed, waits=waits
        )
    )
    return replace(event, request=request, payload=request.encode().decode())


def publish_wait_status(context: RoundContext) -> None:
    """Show whom a round waits for in the state of its experiment, until that changes again."""
    changes, round_ = context.changes, context.round
    experiment = changes.get(kinds.EXPERIMENT, experiment_id_of(round_.round_id))
    if experiment is None:
        return
    message = state_message(experiment, changes.retention.expiry_s)
    state = ExperimentState.decode(message.payload)
    if state.current_round == round_.round_id:
        text = "; ".join(filter(None, (state.message, round_.timing.wait_status)))
        is_stalled = outlasts_recent_rounds(context) or needs_offline_device(context)
        left_s = None if is_stalled else state.time_left_s
        state = state.model_copy(update={"message": text or None, "time_left_s": left_s})
        changes.emit(replace(message, payload=state.encode()))
