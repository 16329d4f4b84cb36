"""An experiment's evaluation rounds: when they run and who takes part (EXP-009)."""

import math
import re
import string
from collections.abc import Mapping
from enum import StrEnum

from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    MeasureOn,
    OnTimeout,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.publish_ids import is_final_fit_id
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.ids import DERIVED_SEPARATOR, derive_id

_SEPARATOR = "."
_PROGRAM = "program:"
"""The hyperparameters of boosted trees that the training guest needs to evaluate them."""


class EvaluationKind(StrEnum):
    """The kind of an evaluation round, appended to the id of the training round it evaluates.

    `evaluation` and `test` rounds run on request. A `last` round evaluates the final version if
    the request does not ask for periodic evaluation. A `local` round is a step of the local
    baselines. `candidate` and `incumbent` rounds decide a promotion, and repeats are numbered.
    An `alarms` round checks a detector after its final fit.
    """

    EVALUATION = "evaluation"
    TEST = "test"
    LAST = "last"
    LOCAL = "local"
    CANDIDATE = "candidate"
    INCUMBENT = "incumbent"
    ALARMS = "alarms"


def has_evaluation_rounds(request: ExperimentStart) -> bool:
    """Return whether the request asks for dedicated evaluation rounds."""
    return request.evaluate_every is not None or request.test_on is not None


def has_holdout(request: ExperimentStart) -> bool:
    """Return whether an experiment's participants may have held-out samples to evaluate on.

    If the `holdout` hyperparameter is 0, the training guest trains on all samples. Scripts bring
    their own evaluation data.
    """
    return request.hyperparams.get("holdout") != 0 or runs_program(request)


def runs_program(request: ExperimentStart) -> bool:
    """Return whether an experiment's participants may run a program, such as a script."""
    return _PROGRAM in request.task_wasm_image


def due_evaluations(
    request: ExperimentStart, completed: int, *, unmeasurable: bool
) -> tuple[EvaluationKind, ...]:
    """Return the evaluations that are due after `completed` rounds.

    The final version is evaluated regardless of `evaluate_every`. If `unmeasurable` is set, the
    participants had no evaluation samples and are not asked again.
    """
    if completed % (request.evaluate_every or 1) and completed != request.rounds:
        return ()
    return applicable_evaluation_kinds(
        request, include_participants=request.evaluate_every is not None and not unmeasurable
    )


def applicable_evaluation_kinds(
    request: ExperimentStart, *, include_participants: bool
) -> tuple[EvaluationKind, ...]:
    """Return the kinds of evaluation round that apply to an experiment.

    Federated evaluation is included only if `include_participants` is set.
    """
    asked = (EvaluationKind.EVALUATION,) if include_participants and has_holdout(request) else ()
    return asked if request.test_on is None else (*asked, EvaluationKind.TEST)


def is_final_evaluation(round_id: str) -> bool:
    """Return whether a round is the automatic evaluation of an experiment's final version."""
    return round_id.endswith(f"{_SEPARATOR}{EvaluationKind.LAST}") and DERIVED_SEPARATOR in round_id


def is_local_baseline(round_id: str) -> bool:
    """Return whether a round belongs to local baselines, whose scores describe no version."""
    return re.search(rf"{DERIVED_SEPARATOR}[0-9]{{4,}}\.local\Z", round_id) is not None


def is_promotion_round(round_id: str) -> bool:
    """Return whether a round only serves a promotion: a comparison, a final fit or its check."""
    pattern = rf"{DERIVED_SEPARATOR}[0-9]{{4,}}\.(candidate|incumbent|alarms)[0-9]?\Z"
    return re.search(pattern, round_id) is not None or is_final_fit_id(round_id)


def evaluation_round_id(round_id: str, kind: EvaluationKind) -> str:
    """Return the id of the round that evaluates the version produced by `round_id`."""
    return f"{round_id}{_SEPARATOR}{kind}"


def evaluation_kind_of(round_id: str) -> EvaluationKind | None:
    """Return the kind of an experiment's evaluation round, or None for a training round."""
    _, _, last = round_id.rpartition(DERIVED_SEPARATOR)
    _, _, kind = last.partition(_SEPARATOR)
    is_training = not kind or is_final_fit_id(round_id)
    return None if is_training else EvaluationKind(kind.rstrip(string.digits))


def build_request(
    request: ExperimentStart,
    round_id: str,
    model_uri: str,
    kind: EvaluationKind,
    evaluators: tuple[str, ...],
    within_s: float | None = None,
    quorum: tuple[int, int] | None = None,
    *,
    sum_hyperparams: Mapping[str, int] | None = None,
) -> bytes:
    """Build an evaluation round's start request. The same inputs always yield the same bytes.

    The same fraction of ``evaluators`` must respond as in a training round. Participants that miss
    the timeout are left out. The timeout is the request's, or ``within_s`` if that is shorter.
    ``quorum`` gives k and n of a training round when they do not follow from the request.
    ``sum_hyperparams`` are added if the round uses secure aggregation.
    """
    required, invited = quorum or (
        request.k_of_n,
        request.participants_per_round or len(request.participants),
    )
    # With a reserve, the quorum may exceed the number of participants.
    k, on = math.ceil(len(evaluators) * min(required, invited) / invited), MeasureOn.HELD_OUT
    if kind is EvaluationKind.TEST and request.test_on is not None:
        evaluators, k, on = (request.test_on,), 1, MeasureOn.ALL
    # A test set reveals nothing about the devices that train, so it needs no secure aggregation.
    summed = request.update_type is UpdateType.SUM and on is MeasureOn.HELD_OUT
    own = find_model_type(request.architecture).evaluation_hyperparams(request.hyperparams)
    hyperparams = {**own, **((summed and sum_hyperparams) or {})}
    if on is MeasureOn.ALL and request.test_on not in request.participants:
        hyperparams.pop(DP_SGD, None)
    return EvaluationStart(
        round_id=round_id,
        model_uri=model_uri,
        task_wasm_image=request.task_wasm_image,
        participants=evaluators,
        hyperparams=hyperparams,
        k_of_n=k,
        timeout_s=min(request.timeout_s, within_s or request.timeout_s),
        deadline_s=request.deadline_s,
        timeout_is_default=request.timeout_is_default,
        guest_s=request.guest_s,
        on_timeout=OnTimeout.AGGREGATE,
        max_samples=request.max_samples,
        update_type=UpdateType.SUM if summed else None,
        sum_of=request.sum_of,
        measure_on=on,
        at_least=request.at_least and ((request.sum_of or MIN_SUM_DEVICES) if summed else 1),
    ).encode()


def longest_round_id(request: ExperimentStart) -> str:
    """Return the longest id among the experiment's training and requested evaluation rounds."""
    last = derive_id(request.experiment_id, f"{request.rounds:04d}")
    return (
        evaluation_round_id(last, EvaluationKind.EVALUATION)
        if has_evaluation_rounds(request) or request.local_baselines or request.promote
        else last
    )
