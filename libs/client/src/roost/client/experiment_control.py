"""The requests that stop and resume an experiment."""

from pydantic import ValidationError
from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.ids import generate_id, require_id
from roost.client.mqtt.connection import BrokerConnection, await_state, decode_received
from roost.protocol.round.messages import (
    ExperimentResume,
    ExperimentState,
    ExperimentStatus,
    ExperimentStop,
)
from roost.protocol.round.topics import EXPERIMENT_RESUME, EXPERIMENT_STATE, EXPERIMENT_STOP
from roost.wire.message import summarize_validation_error


def stop_experiment(
    wire: BrokerConnection, name: str, reason: str, timeout_s: float, *, now: bool = False
) -> ExperimentState:
    """Stop an experiment after its current round, or `now`, and return its state.

    Raises:
        NotFound: If the experiment is unknown.
        WaitTimeoutError: If the coordinator does not confirm in time.
    """

    def is_confirmed(state: ExperimentState) -> bool:
        has_ended = state.state.final and not state.measuring
        return has_ended if now else state.state is not ExperimentStatus.RUNNING

    before = _read_state(wire, name)
    request = ExperimentStop(reason=reason, now=now or None)
    wire.publish(EXPERIMENT_STOP.format(experiment_id=name), request)
    if before is not None and (not before.state.final or (now and before.measuring)):
        wire.raise_unless_owner(before.requested_by, f"stop experiment '{name}'")
    wire.subscribe(EXPERIMENT_STATE.format(experiment_id=name))
    problem = f"experiment {name} has not confirmed the stop request"
    return await_state(wire, EXPERIMENT_STATE, ExperimentState, is_confirmed, timeout_s, problem)


def resume_experiment(
    wire: BrokerConnection, name: str, rounds: int | None, epsilon: float | None, timeout_s: float
) -> ExperimentState:
    """Resume an experiment, with new totals of `rounds` and `epsilon` if given; return its state.

    Raises:
        NotFound: If the experiment is unknown.
        UsageError: If `rounds` or `epsilon` is invalid.
        RoostError: If the coordinator refuses.
        WaitTimeoutError: If the coordinator does not respond in time.
    """
    try:
        request = ExperimentResume(request_id=generate_id("resume"), rounds=rounds, epsilon=epsilon)
    except ValidationError as error:
        raise UsageError(summarize_validation_error(error)) from None

    def is_response(state: ExperimentState) -> bool:
        return state.last_resume is not None and state.last_resume.request_id == request.request_id

    before = _read_state(wire, name)
    wire.subscribe(EXPERIMENT_STATE.format(experiment_id=name))
    wire.publish(EXPERIMENT_RESUME.format(experiment_id=name), request)
    if before is not None:
        wire.raise_unless_owner(before.requested_by, f"resume experiment '{name}'")
    problem = (
        f"experiment {name} has not been resumed; check that the coordinator is running and has "
        "this release of Roost"
    )
    state = await_state(wire, EXPERIMENT_STATE, ExperimentState, is_response, timeout_s, problem)
    if state.last_resume and state.last_resume.problem:
        raise RoostError(state.last_resume.problem)
    return state


def _read_state(wire: BrokerConnection, name: str) -> ExperimentState | None:
    """Return an experiment's retained state, or None if it cannot be decoded."""
    topic = EXPERIMENT_STATE.format(experiment_id=require_id("experiment", name))
    if (retained := wire.retained(topic)) is None:
        raise NotFound(
            f"unknown experiment {name}; run `roost experiment list` to see all experiments"
        )
    return decode_received(EXPERIMENT_STATE, retained, ExperimentState)
