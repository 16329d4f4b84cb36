"""The path from a user's options to a round or experiment request, shared by all front ends.

`parse_request` needs no broker. `prepare_round` and `prepare_experiment` complete its result.
"""

from typing import Final, Literal

from pydantic import ValidationError
from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import GeneratedId, generate_id, require_id
from roost.client.model_choice import check_masked_sum_size, resolve_architecture
from roost.client.model_references import split_model_reference
from roost.client.models import find_version, production_alias_name
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.requests import deliver_for_training
from roost.client.requests.defaults import (
    RequestFields,
    apply_defaults,
    build_request,
    parse_sample_size,
    resolve_labels,
    resolve_program,
)
from roost.client.requests.device_warnings import (
    report_secure_sum_requirements,
    warn_offline_devices,
)
from roost.client.requests.large_fleet import sample_large_fleet
from roost.client.requests.options import TrainingOptions
from roost.client.requests.readiness_rule import save_device_selector
from roost.client.requests.sum_plan_version import report_outdated_sum_devices
from roost.client.requests.unknown_fields import check_request_fields
from roost.client.requests.validation import TrainingRequest
from roost.client.state.service_faults import Notify
from roost.client.submissions import draft_submission
from roost.client.tabular.model_builder import QueryContext, prepare_tabular_request
from roost.client.tabular.model_extension import extend_for_training
from roost.client.trees.request import check_tree_options, complete_tree_fields
from roost.protocol.round.feature_compatibility import Features
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart
from roost.protocol.round.model_types.base import DEFAULT_ROUNDS as DEFAULT_ROUNDS  # noqa: PLC0414
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.planning.dp_spelling import reject_misplaced_dp_settings
from roost.protocol.round.promotion import PRODUCTION
from roost.protocol.round.request_notices import encode_notices
from roost.protocol.round.submission import ExperimentSubmission
from roost.protocol.round.topics import EXPERIMENT_START, ROUND_EVALUATE, ROUND_START
from roost.protocol.task.cron import find_misleading_steps
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.wire.message import summarize_validation_error
from roost.wire.refusal import RejectedError
from roost.wire.spelling import flat_fields

_TOPICS: Final = {
    RoundStart: ROUND_START,
    EvaluationStart: ROUND_EVALUATE,
    ExperimentStart: EXPERIMENT_START,
    ExperimentSubmission: EXPERIMENT_START,
}


def parse_request(kind: Literal["round", "experiment"], given: RequestFields) -> RequestFields:
    """Give a request an id, and resolve its program, sample size and schedule.

    Raises:
        UsageError: If an option is invalid.
    """
    message = EvaluationStart if kind == "round" else ExperimentStart
    options = flat_fields([*TrainingOptions.model_fields, "project"])
    try:
        reject_misplaced_dp_settings(given, options)
    except RejectedError as error:
        raise UsageError(error.detail) from None
    check_request_fields(given, {**options, **message.known_fields()})
    # Released programs may pass any value for these options, and any empty value for `labels`.
    unchecked = {"fresh": None, "model_type": None, "labels": given.get("labels") or None}
    try:
        TrainingOptions.model_validate({**given, **unchecked})
    except ValidationError as error:
        raise UsageError(summarize_validation_error(error)) from None
    name = require_id(kind, given.get(f"{kind}_id", GeneratedId(generate_id(kind[0]))))
    fields = {**resolve_program(given), f"{kind}_id": name}
    if find_model_type(fields.get("architecture")).is_fitted:
        check_tree_options(fields)
    elif fields.get("project") or PROGRAM_SCHEME in str(fields.get("task_wasm_image")):
        fields.pop("architecture", None)  # A script defines its own network.
    return fields if kind == "round" else save_device_selector(parse_sample_size(fields))


def resolve_alias(connection: BrokerConnection, given: RequestFields) -> RequestFields:
    """Replace `NAME@VERSION` with a topic, so that all devices get the same base model."""
    reference = str(given.get("model_uri"))
    aliased = production_alias_name(reference)
    name, version = (aliased, PRODUCTION) if aliased else split_model_reference(reference)
    if version is None:
        return given
    return {**given, "model_uri": find_version(connection, name, version).topic}


def complete_fields(
    wire: BrokerConnection,
    given: RequestFields,
    timeout_s: float,
    tell: Notify | None,
    extra: Features = frozenset(),
    *,
    is_deferred: bool = False,
    is_dry_run: bool = False,
) -> RequestFields:
    """Select a request's devices, prepare the model for its dataset, and apply all defaults.

    Args:
        wire: The broker connection.
        given: The result of `parse_request`.
        timeout_s: How long to wait for the devices to describe their tables.
        tell: Receives notes and warnings. None logs them, or issues them as Python warnings.
        extra: Features that the fields do not show, such as tuning.
        is_deferred: Whether the coordinator completes the request; see `apply_defaults`.
        is_dry_run: Whether to leave the devices' tables unchecked and a missing model unbuilt.

    Raises:
        RoostError: If the request is invalid or bound to fail.
    """
    note = NoticeReporter.of(tell)
    if (model_type := given.get("model_type")) not in (None, "F32", "I8"):
        note.warn(f"ignoring model_type {model_type!r}; use 'F32' or 'I8'")
    given = resolve_alias(wire, given)
    if "experiment_id" in given:
        given = resolve_architecture(wire, given, note)
        if find_model_type(given.get("architecture")).is_fitted:
            return _complete_fit(QueryContext(wire, timeout_s, note), given, extra, is_dry_run)
    check_masked_sum_size(given.get("sum_of"))
    given = deliver_for_training(wire, given, tell)
    warn_offline_devices(note, wire, given)
    fields = {"rounds": DEFAULT_ROUNDS, **given} if "experiment_id" in given else dict(given)
    if (data := fields.pop("data", None)) is not None:
        context = QueryContext(wire, timeout_s, note)
        fields = resolve_labels(wire, fields)
        if not is_dry_run:
            fields = extend_for_training(context, data, fields)
        fields = prepare_tabular_request(context, data, fields, is_dry_run=is_dry_run, extra=extra)
    return apply_defaults(
        wire,
        fields,
        model_is_checked=data is not None,
        tell=tell,
        extra=extra,
        is_deferred=is_deferred,
    )


def _complete_fit(
    context: QueryContext, given: RequestFields, extra: Features, is_dry_run: bool
) -> RequestFields:
    check_tree_options(given, extra)
    warn_offline_devices(context.tell, context.wire, given)
    fields = {"rounds": find_model_type(given["architecture"]).default_rounds(given), **given}
    return complete_tree_fields(context, fields, is_dry_run=is_dry_run)


def prepare_round(
    wire: BrokerConnection, given: RequestFields, timeout_s: float, tell: Notify | None
) -> RoundStart:
    """Build a round request, or with `measure_on` an evaluation request. See `complete_fields`."""
    kind = EvaluationStart if "measure_on" in given else RoundStart
    note = NoticeReporter(tell)
    request = build_request(kind, complete_fields(wire, given, timeout_s, note))
    report_secure_sum_requirements(note, request, given)
    report_outdated_sum_devices(note, wire, request)
    return request.with_notices(note.notices)


def prepare_experiment(
    wire: BrokerConnection, given: RequestFields, timeout_s: float, tell: Notify | None
) -> ExperimentStart:
    """Build an experiment request, whose id may be that of an identical one that still waits."""
    note = NoticeReporter(tell)
    with sample_large_fleet(wire, resolve_alias(wire, given), note) as fields:
        if (draft := draft_submission(wire, fields, note)) is None:
            request = build_request(ExperimentStart, complete_fields(wire, fields, timeout_s, note))
        else:
            filled = complete_fields(wire, draft.fields, timeout_s, note, is_deferred=True)
            request = draft.finish(wire, filled)
    report_experiment_notes(note, wire, request, given)
    return request.with_notices(note.notices)


def report_experiment_notes(
    note: NoticeReporter, wire: BrokerConnection, request: ExperimentStart, given: RequestFields
) -> None:
    """Report the warnings about a completed experiment request."""
    problems = (*find_misleading_steps(str(request.cron)), find_accuracy_error(given))
    for problem in filter(None, problems):
        note.warn(problem)
    # A fit needs all of its devices, and has its own notice.
    if not find_model_type(request.architecture).is_fitted:
        report_secure_sum_requirements(note, request, given)
    report_outdated_sum_devices(note, wire, request)


def find_accuracy_error(fields: RequestFields) -> str | None:
    """Explain why the built-in guest cannot reach an accuracy target. Others may use any scale."""
    accuracy = (fields.get("until") or {}).get("accuracy")
    if accuracy is None or accuracy <= 1 or fields.keys() & {"task_wasm_image", "project"}:
        return None
    return (
        f"--until accuracy={accuracy:g}: accuracy cannot exceed 1; use accuracy="
        f"{accuracy / 100:g} for {accuracy:g}%"
    )


def publish_request(wire: BrokerConnection, request: TrainingRequest) -> None:
    """Send a prepared request and its notices to the coordinator."""
    wire.publish(
        _TOPICS[type(request)].template, request, properties=encode_notices(request.notices)
    )
