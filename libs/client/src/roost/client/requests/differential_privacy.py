"""Differentially private requests: checking the budget, counting rows and explaining the cost."""

import warnings
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.quantities import format_count  # noqa: F401 - released
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection, get_retained, list_retained
from roost.client.requests.budget_checks import PrivacyBudgetCheck
from roost.client.requests.guest_checks import read_model_input
from roost.client.requests.model_fit import find_base_version
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.requests.privacy_unit import privacy_unit
from roost.client.requests.validation import TrainingRequest, dataset_name
from roost.client.state.participant_failures import describe_failures
from roost.client.state.queries import model_index
from roost.client.state.service_faults import Notify
from roost.client.state.watch import round_changes, subscribe_round
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentStart,
    ModelVersion,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.planning import dp_calibration, dp_planning
from roost.protocol.round.planning.request_validation import find_promotion_error
from roost.protocol.round.privacy import DP_SGD, DpSgd, Mechanisms, explain_epsilon, format_epsilon
from roost.protocol.round.topics import (
    COORDINATOR_STATE,
    ROUND_COMPLETE,
    ROUND_EVALUATE,
    ROUND_START,
    ROUND_STATE,
    unquantized_topic,
)
from roost.protocol.task.presence import Presence
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE, WORKLOADS_STATE
from roost.protocol.task.workloads import WorkloadsState
from roost.tables import Schema, schema_from_json

MIN_EPSILON: Final = dp_planning.MIN_EPSILON
MAX_EPSILON: Final = 100.0
_RESPONSE_TIMEOUT_S: Final = 30.0
_FETCH_TIMEOUT_S: Final = 120.0
_INPUT: Final = f"hyperparams.{DP_SGD}.input"
_HYPERPARAM_RANGES: Final = {
    "batch_size": (1, 2**20),
    "epochs": (1e-3, 1e5),
    "momentum": (0, 0.999),
}
_DP_OPTION_RANGES: Final = {"clip": (1e-6, 1000), "delta": (1e-15, 1e-3)}


class TooFewRowsWarning(UserWarning):
    """A warning that devices have too few rows for the DP noise, so accuracy will suffer badly."""


def check_epsilon(given: Mapping[str, Any]) -> float:
    """Validate a request's epsilon and related hyperparameters, and return the epsilon.

    Raises:
        UsageError: If a value is out of range, or the request sets DP-SGD options other than
            `clip` and `delta`.
    """
    epsilon = _require_number("epsilon", given["epsilon"], MIN_EPSILON, MAX_EPSILON)
    hyperparams = given.get("hyperparams", {})
    dp_options = hyperparams.get(DP_SGD, {}) if isinstance(hyperparams, Mapping) else None
    if not isinstance(dp_options, Mapping) or dp_options.keys() - _DP_OPTION_RANGES:
        raise UsageError(
            f"with epsilon, the hyperparameter {DP_SGD} is calibrated automatically: set only its "
            "clip and delta"
        )
    for limits, values in ((_HYPERPARAM_RANGES, hyperparams), (_DP_OPTION_RANGES, dp_options)):
        for name in limits.keys() & values.keys():
            _require_number(name, values[name], *limits[name])
    return epsilon


def _require_number(name: str, value: object, least: float, most: float) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise UsageError(f"{name} must be a number from {least:g} to {most:g}, got {value!r:.40}")
    return value


def calibrate_hyperparams(
    wire: BrokerConnection,
    order: TrainingRequest,
    epsilon: float,
    tell: Notify | None = None,
    *,
    preview: TrainingRequest | None = None,
    is_fresh: bool = False,
    is_deferred: bool = False,
) -> dict[str, Any]:
    """Return hyperparameters that keep a request's final model version within `epsilon`.

    Devices are first asked for a noisy row count, which is charged to the same budget. A device
    with person ids counts and samples people, so batches, delta and budgets then apply to people.

    Args:
        wire: The broker connection.
        order: The request, complete except for its noise.
        epsilon: The target, as returned by `check_epsilon`.
        tell: Receives notes for the user. If None, too few rows cause a `TooFewRowsWarning`.
        preview: The request with its readiness rule filled in, if it has one.
        is_fresh: Whether to restart accounting, ignoring what earlier runs spent on version 0.
        is_deferred: Whether to only check the request, since the coordinator calibrates it later.

    Raises:
        UsageError: If the privacy guarantee cannot be met.
        RoostError: If the request is bound to fail or exceeds the devices' budgets, or the
            devices do not report their row counts.
    """
    if not order.participants:
        raise UsageError(
            "cannot calibrate the noise for epsilon: no matching device is online to report its "
            "row count"
        )
    _check_binding(wire)
    private = order.model_copy(update={"epsilon": epsilon})
    if isinstance(private, ExperimentStart) and (problem := find_promotion_error(private)):
        raise RoostError(problem)
    preview = (preview or order).model_copy(update={"epsilon": None})
    # `dp_sgd` may have `clip` and `delta`, but is incomplete until it is calibrated.
    plain = {name: value for name, value in preview.hyperparams.items() if name != DP_SGD}
    if not is_deferred:
        check_coordinator_accepts(wire, preview.model_copy(update={"hyperparams": plain}))
    limits = PrivacyBudgetCheck(preview, _budgets(wire, order))
    is_new = is_deferred and find_base_version(wire, order.model_uri) is None
    base, carried = (None, ()) if is_new else _base_version(wire, order, is_fresh=is_fresh)
    is_guest = PROGRAM_SCHEME not in order.task_wasm_image
    schema = _schema(wire, base) if base and is_guest else None
    unit = privacy_unit(read_model_input(wire, base) if base else None, is_guest=is_guest)
    meaning = f"{explain_epsilon(epsilon, unit.name)} {unit.limits} It never covers a whole device."
    wish = replace(
        dp_planning.build_target(order, epsilon, limits, base.privacy if base else None, carried),
        parameters=base.size // 4 if base and is_guest else None,
        columns=len(schema.inputs) if schema and schema.output.classes else None,
    )
    topic, note = unquantized_topic(order.model_uri), NoticeReporter.of(tell, fallback=None)
    try:
        counting = dp_planning.plan_row_count(wish)
        limits = limits.require_budget(wish, MIN_EPSILON, tell)
        if is_deferred:
            note(meaning)
            return order.hyperparams
        rows, devices, spent_so_far = _count_rows(wire, order, counting, is_fresh=is_fresh)
        target, plan = dp_planning.plan_training(
            wish, limits, counting, rows, devices, spent_so_far
        )
    except dp_calibration.BudgetExhaustedError:
        spent = format_epsilon(wish.epsilon_spent())
        raise UsageError(
            f"{topic} has already spent epsilon {spent}, which leaves nothing of {epsilon:g}: "
            "epsilon covers all rounds of a model. Use a larger one, or "
            f"{_restart_hint(base, order) if base else 'fewer rounds'}"
        ) from None
    if plan.is_too_noisy and note.tell is None:
        warnings.warn(
            dp_planning.describe_accuracy_cost(plan, rows, unit.name, is_table=bool(schema)),
            TooFewRowsWarning,
            stacklevel=4,
        )
    note(meaning)
    for notice in (
        *dp_planning.describe_plan(order, plan, rows, unit.name, is_table=bool(schema)),
        *dp_planning.describe_evaluation_cost(target, plan),
    ):
        note.report(notice)
    if carried:
        note(
            f"epsilon {epsilon:g} includes "
            f"{format_epsilon(replace(wish, before=carried).epsilon_spent())} from earlier rounds "
            f"on {topic} that failed or only evaluated"
        )
    return plan.hyperparams


def _check_binding(wire: BrokerConnection) -> None:
    """Reject a DP request if the manager's outdated workload binding would omit the noise."""
    state = get_retained(wire, WORKLOADS_STATE, WorkloadsState)
    for binding in state.bindings if state else ():
        if ROUND_START.template in binding.launches and _INPUT not in binding.defaults:
            raise UsageError(
                f"the manager or its {binding.file} is from an earlier release and would let "
                "devices train without noise: upgrade the manager, copy the current file there, "
                "then run `roost workload reload`"
            )


def _budgets(wire: BrokerConnection, order: TrainingRequest) -> dict[str, Budget]:
    """Return the privacy budgets of participants and reserve devices for a request's dataset."""
    invited, mount = {*order.participants, *(order.reserve or ())}, dataset_name(order)
    return {
        presence.proplet_id: presence.budgets[mount]
        for presence in list_retained(wire, PRESENCE, Presence)
        if presence.proplet_id in invited and mount in presence.budgets
    }


def _base_version(
    wire: BrokerConnection, order: TrainingRequest, *, is_fresh: bool
) -> tuple[ModelVersion, Mechanisms]:
    """Return the model version that a request starts from, and earlier rounds' extra privacy cost.

    Raises:
        UsageError: If the version does not exist, or was trained without noise.
    """
    topic, index = unquantized_topic(order.model_uri), model_index(wire)
    base = index.find(topic) if index else None
    if base is None:
        raise UsageError(f"there is no model {topic}; `roost model list` shows the versions")
    if base.mechanisms is None:
        raise UsageError(
            f"{topic} was trained without differential privacy, so no epsilon holds for models "
            f"derived from it: {_restart_hint(base, order)}. If it was trained only on other "
            "data, pull it and push it under a new --model name"
        )
    state = get_retained(wire, COORDINATOR_STATE, CoordinatorState)
    return base, state.spent_beside.get(topic, ()) if state and not is_fresh else ()


def _restart_hint(base: ModelVersion, order: TrainingRequest) -> str:
    if base.version == 0 and base.mechanisms:
        return "create a model with another name"
    fresh = "--fresh or " if isinstance(order, ExperimentStart) else ""
    return f"restart with {fresh}--model {base.topic.rpartition('_v')[0]}_v0"


def _count_rows(
    wire: BrokerConnection, order: TrainingRequest, counting: DpSgd, *, is_fresh: bool
) -> tuple[float, int, Mechanisms]:
    """Count rows with DP noise; return the mean, the number of replies and all spend so far.

    Raises:
        RoostError: If too few devices report.
    """
    name = generate_id("rows")
    base = find_base_version(wire, order.model_uri)
    start = dp_planning.build_row_count_request(
        order, name, counting, base.size if base else 0, is_fresh=is_fresh
    )
    subscribe_round(wire, name)
    publish = lambda: wire.publish(ROUND_EVALUATE.template, start)  # noqa: E731
    *_, outcome = round_changes(wire, name, _RESPONSE_TIMEOUT_S, order=publish)
    wire.unsubscribe(ROUND_STATE.format(round_id=name), ROUND_COMPLETE.format(round_id=name))
    assert isinstance(outcome, RoundComplete)
    if outcome.outcome is not RoundStatus.COMPLETED:
        hint = [dp_planning.SCRIPT_HINT] if PROGRAM_SCHEME in order.task_wasm_image else []
        reason = "\n".join([f"{outcome.message}", *describe_failures(wire, outcome), *hint])
        raise RoostError(f"the devices did not report their noisy row counts: {reason}")
    if outcome.privacy is None:
        raise RoostError("the coordinator runs an earlier release without privacy accounting")
    return dp_planning.mean_row_count(outcome), outcome.updates, outcome.privacy.gaussian


def _schema(wire: BrokerConnection, base: ModelVersion) -> Schema | None:
    """Return the column schema of a tabular model, or None for any other model."""
    text = fetch_header(wire, base, _FETCH_TIMEOUT_S).metadata.get("schema")
    return None if text is None else schema_from_json(text)
