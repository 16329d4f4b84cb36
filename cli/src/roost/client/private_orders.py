"""Orders with an `epsilon`: what is left of it, how many rows there are, what people hear."""

import math
import warnings
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from roost.client import noise
from roost.client.budget_checks import BudgetCheck
from roost.client.connection import Wire, all_kept, kept
from roost.client.errors import RoostError, UsageProblem
from roost.client.faults import fault_lines
from roost.client.follow import round_changes, subscribe_round
from roost.client.ids import fresh_id
from roost.client.preflight import check_acceptable
from roost.client.retained import model_index
from roost.client.troubles import Tell
from roost.client.validation import Request, dataset_of
from roost.client.words import counted
from roost.protocol.round.messages import (
    CoordinatorState,
    EvaluationStart,
    ExperimentStart,
    MeasureOn,
    ModelVersion,
    OnTimeout,
    RoundComplete,
    RoundPolicy,
    RoundStart,
    RoundStatus,
    UpdateType,
)
from roost.protocol.round.model import parse_model
from roost.protocol.round.privacy import DELTA, DP_SGD, DpSgd, Sums, meaning, shown
from roost.protocol.round.topics import (
    COORDINATOR_STATE,
    ROUND_COMPLETE,
    ROUND_EVALUATE,
    ROUND_START,
    ROUND_STATE,
    copied_from,
)
from roost.protocol.round.update import NUM_SAMPLES
from roost.protocol.task.budgets import Budget
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE, WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState
from roost.tables import Schema, schema_from_json

LEAST_EPSILON: Final = 0.1
MOST_EPSILON: Final = 100.0
_ANSWER_S: Final = 30.0
_COUNT_S: Final = 120.0
_INPUT: Final = f"hyperparams.{DP_SGD}.input"
_NUMBERS: Final = {"batch_size": (1, 2**20), "epochs": (1e-3, 1e5), "momentum": (0, 0.999)}
_PARTS: Final = {"clip": (1e-6, 1000), "delta": (1e-15, 1e-3)}
_NOT_PROMISED: Final = (
    "It holds for single rows: not for a person with many rows, and not for whole devices."
)
_OLD_SCRIPT: Final = "A script needs `fl.private`, and a roost.train of this release."


class LittleData(UserWarning):
    """Devices have so few rows that the noise will take much of what the model could learn."""


def check_epsilon(given: Mapping[str, Any]) -> float:
    """Return the epsilon of an order, if what it says beside leaves a choice of noise.

    Raises:
        UsageProblem: it does not.
    """
    epsilon = _number("epsilon", given["epsilon"], LEAST_EPSILON, MOST_EPSILON)
    hyperparams = given.get("hyperparams", {})
    own = hyperparams.get(DP_SGD, {}) if isinstance(hyperparams, Mapping) else None
    if not isinstance(own, Mapping) or own.keys() - _PARTS:
        raise UsageProblem(
            f"epsilon chooses the hyperparameter {DP_SGD}: say no more of it than clip and delta"
        )
    for known, said in ((_NUMBERS, hyperparams), (_PARTS, own)):
        for name in known.keys() & said.keys():
            _number(name, said[name], *known[name])
    return epsilon


def _number(name: str, value: object, least: float, most: float) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise UsageProblem(f"{name} must be a number from {least:g} to {most:g}, not {value!r:.40}")
    return value


def with_noise(
    wire: Wire,
    order: Request,
    epsilon: float,
    tell: Tell | None = None,
    *,
    preview: Request | None = None,
    is_fresh: bool = False,
) -> dict[str, Any]:
    """Return the hyperparameters with which an order's last version stays within an epsilon.

    Devices are asked before about how many rows they have, which counts too.

    Args:
        wire: to the broker.
        order: complete but for that.
        epsilon: as `check_epsilon` returned it.
        tell: gets what people should know beforehand; None: too few rows are a warning.
        preview: the order with its readiness rule filled in, if it has one.
        is_fresh: whether the count starts from 0, without what earlier runs spent beside version 0.

    Raises:
        UsageProblem: no such promise can be kept.
        RoostError: the request is bound to fail, or exceeds the devices' budgets. Or the devices
            did not tell how many rows they have.
    """
    if not order.participants:
        raise UsageProblem(
            "epsilon is chosen by how many rows devices have, and none that fits is online to tell"
        )
    _check_binding(wire)
    preview = (preview or order).model_copy(update={"epsilon": None})
    check_acceptable(wire, preview)
    budgets = _budgets(wire, order)
    base, carried = _base(wire, order, is_fresh=is_fresh)
    before = (*(base.sums or ()), *carried)
    deltas = [each.delta for each in (base.privacy, *budgets.values()) if each is not None]
    delta = order.hyperparams.get(DP_SGD, {}).get("delta")
    is_guest = PROGRAM_SCHEME not in order.task_wasm_image
    schema = _schema(wire, base) if is_guest else None
    wish = noise.Wish(
        epsilon,
        delta or min([DELTA, *deltas]),
        before,
        *_rounds(order),
        measures_last=_measures_last(order),
        devices=order.k_of_n,
        parameters=base.size // 4 if is_guest else None,
        hyperparams=order.hyperparams,
        columns=len(schema.inputs) if schema and schema.output.classes else None,
    )
    try:
        counting = noise.counting(wish)
        noise.plan(replace(wish, before=(*before, *counting.sums())), 1)  # before anything is spent
        budget_check = BudgetCheck(preview, budgets).require_room(wish, LEAST_EPSILON, tell)
        rows, devices, spent_so_far = _count_rows(wire, order, counting, is_fresh=is_fresh)
        # With delta at 1 / rows, giving one row away whole would keep the promise.
        small = delta or min(wish.delta, 10.0 ** -math.ceil(math.log10(rows * devices)))
        target = replace(wish, before=spent_so_far, delta=small)
        plan = budget_check.fit_plan(target, rows, counting.sums())
    except noise.NothingLeft:
        spent = shown(wish.spent())
        raise UsageProblem(
            f"epsilon {spent} is spent with {base.topic}, which leaves nothing of {epsilon:g}: it "
            f"counts all rounds of a model together. Say a larger one, or {_anew(base, order)}"
        ) from None
    if getattr(order, "evaluate_every", None) and "holdout" not in order.hyperparams:
        plan.hyperparams.pop("holdout", None)
    if tell is None:
        if plan.leaves_little:
            warnings.warn(_price(plan, rows, schema), LittleData, stacklevel=4)
        return plan.hyperparams
    tell(f"{meaning(epsilon)} {_NOT_PROMISED}")
    for line in (*_beforehand(order, plan, rows, schema), *_evaluation_cost(target, plan)):
        tell(line)
    if carried:
        tell(
            f"epsilon {epsilon:g} includes {shown(replace(wish, before=carried).spent())} from "
            f"earlier rounds on {base.topic} that failed or only evaluated"
        )
    return plan.hyperparams


def _rounds(order: RoundStart | ExperimentStart) -> tuple[int, int]:
    """Return how many rounds train, and how many more may measure on a participant's rows."""
    if not isinstance(order, ExperimentStart):
        return 1, 0
    planned = math.ceil(order.rounds / (order.evaluate_every or 1))
    held_out = planned if order.evaluate_every else 0
    return order.rounds, held_out + (planned if order.test_on in order.participants else 0)


def _measures_last(order: RoundStart | ExperimentStart) -> bool:
    """Tell whether the last version may be measured unasked; scripts measure nothing with noise."""
    has_guest = any(not each.startswith(PROGRAM_SCHEME) for each in order.task_wasm_image.split())
    return isinstance(order, ExperimentStart) and not order.evaluate_every and has_guest


def _check_binding(wire: Wire) -> None:
    """Refuse where the manager would give the model to programs that know no noise."""
    state = kept(wire, WORKLOADS_STATE, WorkloadsState)
    for binding in state.bindings if state else ():
        if ROUND_START.template in binding.launches and _INPUT not in binding.defaults:
            raise UsageProblem(
                f"the manager or its {binding.file} is of an earlier release, and would let "
                "devices train without noise: update it, copy today's file there, then `roost "
                "workload reload`"
            )


def _budgets(wire: Wire, order: Request) -> dict[str, Budget]:
    """Return the budgets that participants and the reserve have on the order's data."""
    invited, mount = {*order.participants, *(order.reserve or ())}, dataset_of(order)
    return {
        presence.proplet_id: presence.budgets[mount]
        for presence in all_kept(wire, PRESENCE, Presence)
        if presence.proplet_id in invited and mount in presence.budgets
    }


def _base(wire: Wire, order: Request, *, is_fresh: bool) -> tuple[ModelVersion, Sums]:
    """Return the version that an order begins with, and what earlier rounds spent beside it.

    Raises:
        UsageProblem: there is none, or it learned without noise.
    """
    topic, index = copied_from(order.model_uri), model_index(wire)
    base = index.find(topic) if index else None
    if base is None:
        raise UsageProblem(f"there is no model {topic}; `roost model list` shows the versions")
    if base.sums is None:
        raise UsageProblem(
            f"{topic} has learned without noise, so no epsilon holds for what is made of it: "
            f"{_anew(base, order)}. If it learned from other data only, pull it and push it "
            "under a new --name"
        )
    state = kept(wire, COORDINATOR_STATE, CoordinatorState)
    return base, state.spent_beside.get(topic, ()) if state and not is_fresh else ()


def _anew(base: ModelVersion, order: Request) -> str:
    if base.version == 0 and base.sums:
        return "make a model of another name"
    fresh = "--fresh or " if isinstance(order, ExperimentStart) else ""
    return f"begin anew, with {fresh}--model {base.topic.rpartition('_v')[0]}_v0"


def _count_rows(
    wire: Wire, order: Request, counting: DpSgd, *, is_fresh: bool
) -> tuple[float, int, Sums]:
    """Return the average row count, how many devices reported, and all that is spent so far.

    Raises:
        RoostError: too few did.
    """
    is_summed, name = order.update_type is UpdateType.SUM, fresh_id("rows")
    start = EvaluationStart(
        round_id=name,
        model_uri=copied_from(order.model_uri),
        task_wasm_image=order.task_wasm_image,
        participants=order.participants,
        hyperparams={**order.hyperparams, DP_SGD: counting.model_dump()},
        k_of_n=min(order.k_of_n, len(order.participants)),
        timeout_s=min(order.timeout_s, _COUNT_S),
        on_timeout=OnTimeout.AGGREGATE,
        max_samples=order.max_samples,
        update_type=UpdateType.SUM if is_summed else None,
        sum_of=order.sum_of,
        measure_on=MeasureOn.ALL,
        restart_accounting=is_fresh or None,
    )
    subscribe_round(wire, name)
    publish = lambda: wire.publish(ROUND_EVALUATE.template, start)  # noqa: E731
    *_, end = round_changes(wire, name, _ANSWER_S, order=publish)
    wire.unsubscribe(ROUND_STATE.format(round_id=name), ROUND_COMPLETE.format(round_id=name))
    assert isinstance(end, RoundComplete)
    if end.outcome is not RoundStatus.COMPLETED:
        hint = [_OLD_SCRIPT] if PROGRAM_SCHEME in order.task_wasm_image else []
        why = "\n".join([f"{end.message}", *fault_lines(wire, end), *hint])
        raise RoostError(f"devices did not tell, with noise, how many rows they have: {why}")
    if end.privacy is None:
        raise RoostError("the coordinator is of an earlier release, and counts no epsilon")
    return (
        max(1.0, end.base_evaluation[NUM_SAMPLES] / end.updates),
        end.updates,
        end.privacy.gaussian,
    )


def _beforehand(
    order: RoundPolicy, plan: noise.Plan, rows: float, schema: Schema | None
) -> Iterator[str]:
    """Yield what was chosen, and what it will cost."""
    dp_sgd, lr = plan.dp_sgd, plan.hyperparams.get("lr")
    yield (
        f"each round has {dp_sgd.steps} steps of about {dp_sgd.rate * rows:,.0f} rows, cut to "
        f"{dp_sgd.clip:g}, with noise {dp_sgd.noise:g}{f' and lr {lr}' if lr else ''}; delta is "
        f"{dp_sgd.delta:g}"
    )
    if plan.leaves_little:
        yield f"warning: {_price(plan, rows, schema)}"
    elif schema is None:
        yield _price(plan, rows, schema)
    is_drowned = plan.hyperparams.get("holdout") == 0 and "holdout" not in order.hyperparams
    if is_drowned and not getattr(order, "test_on", None):
        yield "no accuracy is measured, since it would be mostly noise; a test set (--test-on) can"


def _evaluation_cost(wish: noise.Wish, plan: noise.Plan) -> Iterator[str]:
    """Yield a line that itemizes the epsilon, if rounds that only evaluate take part of it."""
    is_automatic = wish.measures_last and plan.hyperparams.get("holdout") != 0
    if not (evaluations := wish.measurings + is_automatic):
        return
    training, total = (
        shown(wish.spent(plan.dp_sgd.sums(wish.rounds + extra))) for extra in (0, evaluations)
    )
    text = (
        f"training brings epsilon to {training}, and {counted(evaluations, 'evaluation round')} "
        f"to {total}"
    )
    if is_automatic:
        text += (
            ". The last version is evaluated even if the experiment fails or is stopped; "
            """`--hyperparams '{"holdout": 0}'` turns that off"""
        )
    yield text


def _schema(wire: Wire, base: ModelVersion) -> Schema | None:
    """Return the columns of a tabular model; None for any other model."""
    text = parse_model(wire.fetch(base.topic, _COUNT_S)).metadata.get("schema")
    return None if text is None else schema_from_json(text)


def _price(plan: noise.Plan, rows: float, schema: Schema | None) -> str:
    about = f"about {float(f'{rows:.2g}'):,.0f} rows on a device"
    if schema is not None:
        return (
            f"{about} are few for this epsilon: predictions will be noisy, and probabilities may "
            "be poorly calibrated. More devices would help"
        )
    lost = f"MNIST loses about {plan.points_lost} points of accuracy, simpler tasks less"
    if not plan.leaves_little:
        return f"with {about} and this noise, {lost}"
    return f"{about} are few for this epsilon: with as few {lost}. More devices would help"
