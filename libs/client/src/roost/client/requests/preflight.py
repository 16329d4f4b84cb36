"""The coordinator's checks, run before a request spends budget or asks for a review."""

from typing import TypeVar, cast

from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, get_retained, list_retained
from roost.client.requests.idempotency import require_unused_id
from roost.client.requests.validation import TrainingRequest
from roost.client.state.queries import experiment_states, model_index
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentStart,
    ExperimentStatus,
    ModelIndex,
)
from roost.protocol.round.planning.request_validation import (
    find_experiment_error,
    find_policy_error,
)
from roost.protocol.round.protection import find_protection_error
from roost.protocol.round.strategy_specs import BUILT_IN_STRATEGIES, built_in_strategy
from roost.protocol.round.topics import COORDINATOR_STATE, model_name, unquantized_topic
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE

_Request = TypeVar("_Request", bound=TrainingRequest)


def check_coordinator_accepts(wire: BrokerConnection, request: TrainingRequest) -> None:
    """Reject a request that the coordinator would reject.

    Args:
        wire: The connection.
        request: The request without its noise. It may name participants beside `among`.

    Raises:
        RoostError: If its policy is invalid, its id or model is in use, or a device is unknown.
    """
    state = get_retained(wire, COORDINATOR_STATE, CoordinatorState)
    if state is None or state.custom_strategies is not False:
        request = omit_custom_strategy(request)
    known = {presence.proplet_id for presence in list_retained(wire, PRESENCE, Presence)}
    if unknown := [name for name in request.participants if name not in known]:
        raise RoostError(f"unknown proplet {unknown[0]!r}; `roost device list` shows all proplets")
    if isinstance(request, ExperimentStart):
        if request.among is not None:
            request = request.model_copy(update={"participants": ()})
        problem = find_experiment_error(request, built_in_strategy)
        problem = problem or _conflicting_experiment(wire, request)
        index, base = model_index(wire) or ModelIndex(), unquantized_topic(request.model_uri)
        problem = problem or find_protection_error(index, request, base, wire.requester)
    else:
        require_unused_id(wire, "round", request.round_id)
        problem = find_policy_error(request, request.round_id, built_in_strategy)
    if problem is not None:
        raise RoostError(problem)


def omit_custom_strategy(request: _Request) -> _Request:
    """Return a request without a strategy that only the coordinator can load and validate."""
    is_built_in = request.strategy in (None, *BUILT_IN_STRATEGIES)
    omitted = {} if is_built_in else {"strategy": None, "strategy_settings": None}
    return cast("_Request", request.model_copy(update=omitted))


def _conflicting_experiment(wire: BrokerConnection, request: ExperimentStart) -> str | None:
    """Describe the experiment that has the request's id or is training its model, if any."""
    model = model_name(unquantized_topic(request.model_uri))
    for other in experiment_states(wire):
        name = other.experiment_id
        if name == request.experiment_id and other.failed_while is None:
            return f"experiment {name} already exists: choose another id"
        awaited = unquantized_topic(str((other.order or {}).get("model_uri")))
        if other.waiting is not None and model_name(awaited) == model:
            return (
                f"experiment {name} is already waiting to train {model}; withdraw it with "
                f"`roost experiment stop {name}`, or train another model with --model"
            )
        if other.state is ExperimentStatus.RUNNING and model_name(other.model_topic or "") == model:
            return (
                f"experiment {name} is training {model}; wait for it to finish, stop it with "
                f"`roost experiment stop {name}`, or train another model"
            )
    return None
