"""Differentially private requests: checking the budget, counting rows and explaining the cost."""

import warnings
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection, get_retained, list_retained
from roost.client.requests.guest_checks import read_model_input
from roost.client.requests.model_fit import find_base_version
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.requests.privacy_unit import privacy_unit
from roost.client.requests.validation import TrainingRequest, warn_excluded
from roost.client.state.participant_failures import describe_failures
from roost.client.state.service_faults import Notify
from roost.client.state.watch import round_changes, subscribe_round
from roost.client.step_errors import raise_client_errors
from roost.protocol.round.messages import (
    CoordinatorState,
    ExperimentStart,
    ModelVersion,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.planning import dp_planning
from roost.protocol.round.planning.budget_limits import BudgetLimits
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.request_validation import find_promotion_error
from roost.protocol.round.planning.row_count import RowCount
from roost.protocol.round.privacy import DP_SGD, explain_epsilon
from roost.protocol.round.submission import without_epsilon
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
from roost.wire.notes import WARNING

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


def require_epsilon(value: object) -> float:
    """Return an epsilon unchanged, or raise `UsageError` unless it is a number in range."""
    return _require_number("epsilon", value, MIN_EPSILON, MAX_EPSILON)


def check_dp_hyperparams(hyperparams: Mapping[str, Any]) -> None:
    """Validate the hyperparameters of a request with an epsilon.

    Raises:
        UsageError: If a value is out of range, or the request sets DP-SGD options other than
            `clip` and `delta`.
    """
    dp_options = hyperparams.get(DP_SGD, {})
    if not isinstance(dp_options, Mapping) or dp_options.keys() - _DP_OPTION_RANGES:
        raise UsageError(
            f"with epsilon, the hyperparameter {DP_SGD} is calibrated automatically: set only its "
            "clip and delta"
        )
    for limits, values in ((_HYPERPARAM_RANGES, hyperparams), (_DP_OPTION_RANGES, dp_options)):
        for name in limits.keys() & values.keys():
            _require_number(name, values[name], *limits[name])


def _require_number(name: str, value: object, least: float, most: float) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise UsageError(f"{name} must be a number from {least:g} to {most:g}, got {value!r:.40}")
    return value


def plan_row_count(
    wire: BrokerConnection,
    order: TrainingRequest,
    epsilon: float,
    tell: Notify | None = None,
    *,
    preview: TrainingRequest | None = None,
    is_fresh: bool = False,
) -> RowCount:
    """Check that a request can keep its final model version within `epsilon`. Nothing is spent.

    A device with person ids counts and samples people, so batches, delta and budgets then apply to
    people.

    Args:
        wire: The broker connection.
        order: The request, complete except for its noise.
        epsilon: The target, as returned by `require_epsilon`.
        tell: Receives notes for the user.
        preview: The request with its readiness rule filled in, if it has one.
        is_fresh: Whether to restart accounting, ignoring what earlier runs spent on version 0.

    Raises:
        UsageError: If the privacy guarantee cannot be met.
        RoostError: If the request is bound to fail or exceeds the devices' budgets.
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
    base = find_base_version(wire, order.model_uri)
    state = get_retained(wire, COORDINATOR_STATE, CoordinatorState)
    is_guest = PROGRAM_SCHEME not in order.task_wasm_image
    schema = _schema(wire, base) if base and is_guest else None
    unit = privacy_unit(read_model_input(wire, base) if base else None, is_guest=is_guest)
    count = RowCount(
        order,
        epsilon,
        BudgetLimits(preview or order, _budgets(wire, order)),
        base,
        state.spent_beside.get(base.topic, ()) if base and state and not is_fresh else (),
        is_fresh=is_fresh,
        unit=unit.name,
        is_table=schema is not None,
        columns=len(schema.inputs) if schema and schema.output.classes else None,
    )
    with raise_client_errors():
        count = count.check(partial(warn_excluded, tell=tell))
    NoticeReporter.of(tell, fallback=None)(
        f"{explain_epsilon(epsilon, unit.name)} {unit.limits} It never covers a whole device."
    )
    return count


def count_rows(wire: BrokerConnection, count: RowCount, tell: Notify | None) -> dict[str, Any]:
    """Run a noisy row count, and return the request's hyperparameters with calibrated noise.

    If `tell` is None, too few rows cause a `TooFewRowsWarning`.

    Raises:
        UsageError: If the base version does not exist, or the epsilon cannot be met.
        RoostError: If the request would be rejected, or too few devices report their row counts.
    """
    preview = count.limits.request.model_copy(update={"epsilon": count.epsilon})
    check_coordinator_accepts(wire, without_epsilon(preview))
    if count.base is None:
        topic = unquantized_topic(preview.model_uri)
        raise UsageError(f"there is no model {topic}; `roost model list` shows the versions")
    name = generate_id("rows")
    start = count.build_request(name)
    subscribe_round(wire, name)
    publish = lambda: wire.publish(ROUND_EVALUATE.template, start)  # noqa: E731
    *_, outcome = round_changes(wire, name, _RESPONSE_TIMEOUT_S, order=publish)
    wire.unsubscribe(ROUND_STATE.format(round_id=name), ROUND_COMPLETE.format(round_id=name))
    assert isinstance(outcome, RoundComplete)
    has_completed = outcome.outcome is RoundStatus.COMPLETED
    failures = () if has_completed else describe_failures(wire, outcome)
    with raise_client_errors():
        calibration = count.calibrate(start, outcome, failures)
    note = NoticeReporter.of(tell, fallback=None)
    for notice in calibration.notices:
        if notice.level == WARNING and note.tell is None:
            warnings.warn(notice.text, TooFewRowsWarning, stacklevel=4)
        note.report(notice)
    return calibration.hyperparams


def _check_binding(wire: BrokerConnection) -> None:
    """Reject a DP request if the manager's outdated workload binding would omit the noise."""
    state = get_retained(wire, WORKLOADS_STATE, WorkloadsState)
    for binding in state.bindings if state else ():
        # Stored: 0.1.0, for a binding that the site has edited.
        if ROUND_START.template in binding.launches and _INPUT not in binding.defaults:
            raise UsageError(
                f"the manager's {binding.file} is from an earlier release and would let devices "
                "train without noise: copy the current file there, then run `roost workload reload`"
            )


def _budgets(wire: BrokerConnection, order: TrainingRequest) -> dict[str, Budget]:
    """Return the privacy budgets of participants and reserve devices for a request's dataset."""
    invited, mount = {*order.participants, *(order.reserve or ())}, dataset_name(order)
    return {
        presence.proplet_id: presence.budgets[mount]
        for presence in list_retained(wire, PRESENCE, Presence)
        if presence.proplet_id in invited and mount in presence.budgets
    }


def _schema(wire: BrokerConnection, base: ModelVersion) -> Schema | None:
    """Return the column schema of a tabular model, or None for any other model."""
    text = fetch_header(wire, base, _FETCH_TIMEOUT_S).metadata.get("schema")
    return None if text is None else schema_from_json(text)
