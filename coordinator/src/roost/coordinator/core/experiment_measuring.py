"""An experiment's evaluation rounds: when they run and who takes part (EXP-009)."""

import math
from enum import StrEnum

from roost.protocol.round.messages import (
    EvaluationStart,
    ExperimentStart,
    MeasureOn,
    OnTimeout,
    UpdateType,
)
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.task.sums import LEAST
from roost.wire.ids import DERIVED_SEPARATOR, derive

_SEPARATOR = "."
_PROGRAM = "program:"


class Measuring(StrEnum):
    """The kind of an evaluation round, appended to the id of the training round it evaluates.

    `evaluation` and `test` rounds run on request. A `last` round evaluates the final version if
    the request does not ask for periodic evaluation.
    """

    EVALUATION = "evaluation"
    TEST = "test"
    LAST = "last"


def is_planned(order: ExperimentStart) -> bool:
    """Return whether the request asks for dedicated evaluation rounds."""
    return order.evaluate_every is not None or order.test_on is not None


def has_samples(order: ExperimentStart) -> bool:
    """Return whether participants may have evaluation samples.

    If the `holdout` hyperparameter is 0, the training guest trains on all samples. Scripts bring
    their own evaluation data.
    """
    return order.hyperparams.get("holdout") != 0 or _PROGRAM in order.task_wasm_image


def planned(order: ExperimentStart, completed: int, *, unmeasurable: bool) -> tuple[Measuring, ...]:
    """Return the evaluations that are due after `completed` rounds.

    The final version is evaluated regardless of `evaluate_every`. If `unmeasurable` is set, the
    participants had no evaluation samples and are not asked again.
    """
    if completed % (order.evaluate_every or 1) and completed != order.rounds:
        return ()
    return kinds(order, asks=order.evaluate_every is not None and not unmeasurable)


def kinds(order: ExperimentStart, *, asks: bool) -> tuple[Measuring, ...]:
    """Return the applicable kinds of evaluation. `asks` includes evaluation by participants."""
    asked = (Measuring.EVALUATION,) if asks and has_samples(order) else ()
    return asked if order.test_on is None else (*asked, Measuring.TEST)


def is_last(round_id: str) -> bool:
    """Return whether a round is the automatic evaluation of an experiment's final version."""
    return round_id.endswith(f"{_SEPARATOR}{Measuring.LAST}") and DERIVED_SEPARATOR in round_id


def id_of(round_id: str, kind: Measuring) -> str:
    """Return the id of the round that evaluates the version produced by `round_id`."""
    return f"{round_id}{_SEPARATOR}{kind}"


def kind_of(round_id: str) -> Measuring | None:
    """Return the kind of an experiment's evaluation round, or None for a training round."""
    _, _, last = round_id.rpartition(DERIVED_SEPARATOR)
    _, _, kind = last.partition(_SEPARATOR)
    return Measuring(kind) if kind else None


def start(
    order: ExperimentStart,
    round_id: str,
    model_uri: str,
    kind: Measuring,
    everybody: tuple[str, ...],
    within_s: float | None = None,
    quorum: tuple[int, int] | None = None,
) -> bytes:
    """Build an evaluation round's start request. The same inputs always yield the same bytes.

    The same fraction of ``everybody`` must respond as in a training round. Participants that miss
    the timeout are left out. The timeout is the request's, or ``within_s`` if that is shorter.
    ``quorum`` gives k and n of a training round when they do not follow from the request.
    """
    required, invited = quorum or (
        order.k_of_n,
        order.participants_per_round or len(order.participants),
    )
    # With a reserve, the quorum may exceed the number of participants.
    k, on = math.ceil(len(everybody) * min(required, invited) / invited), MeasureOn.HELD_OUT
    if kind is Measuring.TEST and order.test_on is not None:
        everybody, k, on = (order.test_on,), 1, MeasureOn.ALL
    # A test set reveals nothing about the devices that train, so it needs no secure aggregation.
    summed = order.update_type is UpdateType.SUM and on is MeasureOn.HELD_OUT
    hyperparams = dict(order.hyperparams)
    if on is MeasureOn.ALL and order.test_on not in order.participants:
        hyperparams.pop(DP_SGD, None)
    return EvaluationStart(
        round_id=round_id,
        model_uri=model_uri,
        task_wasm_image=order.task_wasm_image,
        participants=everybody,
        hyperparams=hyperparams,
        k_of_n=k,
        timeout_s=min(order.timeout_s, within_s or order.timeout_s),
        guest_s=order.guest_s,
        on_timeout=OnTimeout.AGGREGATE,
        max_samples=order.max_samples,
        update_type=UpdateType.SUM if summed else None,
        sum_of=order.sum_of,
        measure_on=on,
        at_least=order.at_least and ((order.sum_of or LEAST) if summed else 1),
    ).encode()


def longest_id(order: ExperimentStart) -> str:
    """Return the longest id among the experiment's training and requested evaluation rounds."""
    last = derive(order.experiment_id, f"{order.rounds:04d}")
    return id_of(last, Measuring.EVALUATION) if is_planned(order) else last
