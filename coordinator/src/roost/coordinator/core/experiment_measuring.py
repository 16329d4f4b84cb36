"""The rounds of an experiment that only measure a version: who takes part, and when (EXP-009)."""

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
    """What ends the id of a round that measures what the round of that number made.

    An order asks for `evaluation` and `test`; `last` is of the last version, if it does not.
    """

    EVALUATION = "evaluation"
    TEST = "test"
    LAST = "last"


def is_planned(order: ExperimentStart) -> bool:
    """Tell whether an experiment measures its versions in rounds of their own."""
    return order.evaluate_every is not None or order.test_on is not None


def has_samples(order: ExperimentStart) -> bool:
    """Tell whether participants may have samples to measure on.

    With the hyperparameter `holdout` 0 the training guest trains on all; scripts have data of
    their own for it.
    """
    return order.hyperparams.get("holdout") != 0 or _PROGRAM in order.task_wasm_image


def planned(order: ExperimentStart, completed: int, *, unmeasurable: bool) -> tuple[Measuring, ...]:
    """Return what an order has measured after so many rounds.

    The last version is measured always, but not by participants that had nothing to measure on.
    """
    if completed % (order.evaluate_every or 1) and completed != order.rounds:
        return ()
    return kinds(order, asks=order.evaluate_every is not None and not unmeasurable)


def kinds(order: ExperimentStart, *, asks: bool) -> tuple[Measuring, ...]:
    """Return what can be measured of a version, if participants are asked, too, or if not."""
    asked = (Measuring.EVALUATION,) if asks and has_samples(order) else ()
    return asked if order.test_on is None else (*asked, Measuring.TEST)


def is_last(round_id: str) -> bool:
    """Tell whether a round measures an experiment's last version though no order asked for it."""
    return round_id.endswith(f"{_SEPARATOR}{Measuring.LAST}") and DERIVED_SEPARATOR in round_id


def id_of(round_id: str, kind: Measuring) -> str:
    """Return the id of the round that measures what this one made."""
    return f"{round_id}{_SEPARATOR}{kind}"


def kind_of(round_id: str) -> Measuring | None:
    """Return what a round of an experiment measures; None: it trains."""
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
    """Return the bytes of a round that measures; the same whenever they are asked for.

    As large a share of ``everybody`` has to answer as in a round that trains. Those who do not
    within the time are left out; it is that of the order, or ``within_s`` if that is less.
    ``quorum`` is k and n of a round that trains, where the order does not tell them.
    """
    of, invited = quorum or (order.k_of_n, order.participants_per_round or len(order.participants))
    # With a reserve, the quorum may exceed the number of participants.
    k, on = math.ceil(len(everybody) * min(of, invited) / invited), MeasureOn.HELD_OUT
    if kind is Measuring.TEST and order.test_on is not None:
        everybody, k, on = (order.test_on,), 1, MeasureOn.ALL
    # A test set says nothing of those who train.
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
    """Return the longest id that a round of the experiment has."""
    last = derive(order.experiment_id, f"{order.rounds:04d}")
    return id_of(last, Measuring.EVALUATION) if is_planned(order) else last
