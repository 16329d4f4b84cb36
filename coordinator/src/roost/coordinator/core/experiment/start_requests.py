"""The ids and start requests of an experiment's rounds.

An experiment requests its rounds on the same topics as any other client, so they follow the same
code path as standalone rounds. The same state always yields the same bytes.
"""

import hashlib
from typing import Final, TypeAlias

from roost.chassis.effects import Effect, Publish, SetTimer
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.state import (
    Baselines,
    Comparing,
    Evaluating,
    Experiment,
    FinalEvaluation,
    Training,
)
from roost.coordinator.core.experiment.sum_encoding import all_support_wide, appendix_hyperparams
from roost.coordinator.core.planning import client_sampling
from roost.coordinator.core.round.state import Round
from roost.protocol.round.messages import ExperimentStart, RoundPolicy, RoundStart
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.planning import evaluation_rounds
from roost.protocol.round.planning.device_speeds import update_scale_factors
from roost.protocol.round.planning.evaluation_rounds import EvaluationKind
from roost.protocol.round.publish_ids import is_final_fit_id
from roost.protocol.round.topics import (
    ROUND_EVALUATE,
    ROUND_START,
    quantized_topic,
    unquantized_topic,
)
from roost.wire.ids import derive_id
from roost.wire.requester import attributed_topic, sender_properties

RETRY_START_S: Final = 5.0
_START_EXPIRY_S: Final = 60.0
ExperimentChange: TypeAlias = tuple[Experiment, tuple[Effect, ...]]


def round_id_of(experiment: Experiment, number: int) -> str:
    """Return the id of an experiment's round. Round numbers start at 1."""
    return derive_id(experiment.experiment_id, f"{number:04d}")


def initial_test_round_id(experiment: Experiment) -> str:
    """Return the id of the round that tests an experiment's initial version (EXP-027)."""
    return evaluation_rounds.evaluation_round_id(round_id_of(experiment, 0), EvaluationKind.TEST)


def timer_key(experiment_id: str) -> str:
    """Return the key of the timer that resends a lost request or rechecks a wait."""
    return f"experiment/{experiment_id}"


def retry_timer(experiment: Experiment, at: float) -> SetTimer:
    """Build the timer that resends an experiment's current request if it is lost."""
    return SetTimer(timer_key(experiment.experiment_id), at + RETRY_START_S)


def idle_participants(experiment: Experiment, request: ExperimentStart) -> tuple[str, ...]:
    """Return the participants that are not still training for an earlier round."""
    stragglers = frozenset(experiment.devices.stragglers)
    return tuple(
        proplet_id
        for proplet_id in experiment.devices.ready or request.participants
        if proplet_id not in stragglers
    )


def awaits_fit(experiment: Experiment) -> bool:
    """Return whether an experiment's current round is a fit, such as one of boosted trees."""
    model_type = find_model_type(experiment.request.architecture)
    return isinstance(experiment.phase, Training) and model_type.is_fitted


def publish_round_start(experiment: Experiment, at: float) -> tuple[Effect, ...]:
    """Publish the current round's start request, and set a retry timer in case it is lost."""
    if awaits_fit(experiment):  # The timer starts it, since the manager would launch training.
        return (SetTimer(timer_key(experiment.experiment_id), at),)
    trains = isinstance(experiment.phase, Training) or is_final_fit_id(
        experiment.current_round or ""
    )
    topic = (ROUND_START if trains else ROUND_EVALUATE).template
    start = Publish(
        attributed_topic(experiment.requester, topic),
        build_start_payload(experiment),
        expiry_s=_START_EXPIRY_S,
        properties=sender_properties(experiment.requester),
    )
    return start, retry_timer(experiment, at)


def is_own_round(experiment: Experiment, round_: Round) -> bool:
    """Return whether a round came from the experiment's request, rather than only using its id."""
    if experiment.is_waiting:
        return False
    return hashlib.sha256(build_start_payload(experiment)).hexdigest() == round_.start_sha256


def build_start_payload(experiment: Experiment) -> bytes:
    """Build the current round's start request."""
    match experiment.phase:
        case Baselines(request=payload):
            return payload.encode()
        case Comparing(comparison=comparison) if comparison.request:
            return comparison.request.encode()
        case Evaluating() | Comparing():  # A comparison may begin with the preceding test.
            return _build_evaluation(experiment, (), 0.0)
        case FinalEvaluation(evaluators=evaluators, timeout_s=timeout_s):
            return _build_evaluation(experiment, evaluators, timeout_s)
        case _:
            return _build_training(experiment, phases.expect(experiment, Training))


def _build_evaluation(
    experiment: Experiment, evaluators: tuple[str, ...], timeout_s: float
) -> bytes:
    request, round_id = experiment.request, experiment.current_round or ""
    kind = evaluation_rounds.evaluation_kind_of(round_id)
    assert kind is not None
    is_initial = round_id == initial_test_round_id(experiment)
    evaluators = evaluators or idle_participants(experiment, request)
    return evaluation_rounds.build_request(
        request,
        round_id,
        unquantized_topic(request.model_uri) if is_initial else experiment.model_uri,
        kind,
        evaluators,
        timeout_s,
        experiment.devices.quorum,
        sum_hyperparams=appendix_hyperparams(experiment, round_id, evaluators),
    )


def _build_training(experiment: Experiment, training: Training) -> bytes:
    request, round_id = experiment.request, experiment.current_round or ""
    policy = {name: getattr(request, name) for name in RoundPolicy.model_fields}
    policy["participants"] = training.invited or client_sampling.sample_uniformly(
        request.participants,
        request.participants_per_round,
        client_sampling.sampling_id(round_id, experiment.devices.sampling_seed),
    )
    if awaits_fit(experiment):
        policy |= {"k_of_n": len(policy["participants"]), "at_least": None}
        return RoundStart(round_id=round_id, model_uri=experiment.model_uri, **policy).encode()
    policy["k_of_n"] = training.quorum or request.k_of_n
    policy["rounds_left"] = training.rounds_left or None
    policy["steps"] = dict(training.steps) or None
    policy["update_scales"] = update_scale_factors(training.steps, request.strategy)
    appendix = appendix_hyperparams(experiment, round_id, policy["participants"])
    policy["hyperparams"] = {**request.hyperparams, **training.recipe_hyperparams, **appendix}
    policy["client_hyperparams"] = {
        name: {**request.hyperparams, **training.own_hyperparams(name), **appendix}
        for name in training.client_hyperparams
    } or None
    if request.sum_encoding is None and all_support_wide(
        experiment, round_id, policy["participants"]
    ):
        policy["sum_encoding"] = "wide"
    model_uri = experiment.model_uri
    if unquantized_topic(request.model_uri) != request.model_uri:
        model_uri = quantized_topic(model_uri)
    return RoundStart(round_id=round_id, model_uri=model_uri, **policy).encode()
