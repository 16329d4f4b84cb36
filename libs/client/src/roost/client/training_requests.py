"""The path from a user's options to a round or experiment request, shared by all front ends.

`parse_request` needs no broker. `plan_request` derives the steps that its result needs, and then
either this client runs them, or the coordinator does, or a dry run prints them (EXP-068).
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.client.consents import ConsentProgress, await_consent
from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import GeneratedId, generate_id, require_id
from roost.client.model_choice import check_masked_sum_size, resolve_architecture
from roost.client.model_references import split_model_reference
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.project_requests import (
    TrainingDelivery,
    await_approvals,
    plan_training_delivery,
    print_note,
)
from roost.client.request_parsing import RequestKind, read_request
from roost.client.requests.built_in_guests import needs_secure_sum
from roost.client.requests.consent_needs import track_training_consent
from roost.client.requests.defaults import build_request, check_options, resolve_labels
from roost.client.requests.device_warnings import (
    check_incompatible_devices,
    report_secure_sum_requirements,
    warn_offline_devices,
    warn_unknown_dataset,
)
from roost.client.requests.draft import Draft
from roost.client.requests.initial_model_creation import (
    check_model_name,
    ensure_program_model,
    find_model_creators,
)
from roost.client.requests.large_fleet import sample_large_fleet
from roost.client.requests.options import TrainingOptions
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule, save_device_selector
from roost.client.requests.unknown_fields import check_request_fields
from roost.client.requests.validation import TrainingRequest
from roost.client.state.queries import model_index, online_proplets
from roost.client.state.service_faults import Notify
from roost.client.submissions import plan_consent_wait, plan_submission, submit
from roost.client.tabular.dictionary_check import fetch_common_dictionary
from roost.client.tabular.model_builder import (
    QueryContext,
    assume_tables_fit,
    build_model,
    check_tables,
    select_table_model,
)
from roost.client.tabular.model_extension import (
    apply_dictionary,
    has_owner_terms,
    list_table_holders,
    read_table_traits,
    select_base_version,
    survey_tables,
    takes_present_scales,
)
from roost.client.trees.request import check_tree_options, draft_fit
from roost.client.version_selection import production_alias_name
from roost.protocol.round.feature_compatibility import Features
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, ModelIndex, RoundStart
from roost.protocol.round.model_types.base import DEFAULT_ROUNDS as DEFAULT_ROUNDS  # noqa: PLC0414
from roost.protocol.round.model_types.registry import find_model_type, type_of_version
from roost.protocol.round.planning.approvals import describe_late_devices
from roost.protocol.round.planning.base_version import choose_model
from roost.protocol.round.planning.consents import TRAINING, TREES_PURPOSE
from roost.protocol.round.planning.dp_spelling import reject_misplaced_dp_settings
from roost.protocol.round.planning.quorum import dataset_name, exclude_spare_devices
from roost.protocol.round.planning.steps import Occasion, Plan, PlanRequest, Step, plan_steps
from roost.protocol.round.preparation import Preparation
from roost.protocol.round.promotion import PRODUCTION
from roost.protocol.round.request_notices import encode_notices
from roost.protocol.round.submission import ExperimentSubmission
from roost.protocol.round.topics import EXPERIMENT_START, MODEL, ROUND_EVALUATE, ROUND_START
from roost.protocol.task.cron import find_misleading_steps
from roost.protocol.task.presence import Presence
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.topics import PRESENCE
from roost.tables.model_extension import SurveyScope
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError
from roost.wire.spelling import flat_fields

_TOPICS: Final = {
    RoundStart: ROUND_START,
    EvaluationStart: ROUND_EVALUATE,
    ExperimentStart: EXPERIMENT_START,
    ExperimentSubmission: EXPERIMENT_START,
}
_TABLE_STEPS: Final = {
    Step.BUILD_MODEL: build_model,
    Step.SURVEY_TABLES: survey_tables,
    Step.APPLY_DICTIONARY: apply_dictionary,
    Step.CHECK_TABLES: check_tables,
}


def parse_request(kind: RequestKind, given: Mapping[str, Any]) -> PartialRequest:
    """Convert a front end's fields to a typed request with an id, and resolve its schedule.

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
    name = require_id(kind, given.get(f"{kind}_id", GeneratedId(generate_id(kind[0]))))
    request = read_request(kind, given)
    if kind == "round":
        return request.replace(round_id=name)
    if find_model_type(request.architecture).is_fitted:
        check_tree_options(request)
    elif request.project or PROGRAM_SCHEME in request.task_wasm_image:
        request = request.replace(architecture=None)  # A script defines its own network.
    return save_device_selector(request.replace(experiment_id=name))


def resolve_alias(connection: BrokerConnection, given: PartialRequest) -> PartialRequest:
    """Replace `NAME@VERSION` with a topic, so that all devices get the same base model."""
    reference = given.model_uri
    aliased = production_alias_name(reference)
    name, version = (aliased, PRODUCTION) if aliased else split_model_reference(reference)
    if version is None:
        return given
    return given.replace(model_uri=find_version(connection, name, version).topic)


@dataclass
class PlannedRequest:
    """A request and the plan that prepares it.

    Attributes:
        draft: The request, which the steps change.
        facts: The facts from which the plan follows.
        delivery: The project to send, or None.
        preparation: What the coordinator needs to run the plan; None if this client must run it.
        consent: The owners who have yet to consent, or None.
    """

    draft: Draft
    facts: PlanRequest
    delivery: TrainingDelivery | None = None
    preparation: Preparation | None = None
    consent: ConsentProgress | None = None

    @property
    def plan(self) -> Plan:
        """The steps that precede the first round."""
        return plan_steps(self.facts)

    def run(self) -> PartialRequest:
        """Run the steps in order, and return the completed request.

        Raises:
            RoostError: If a step fails, or the request is bound to fail.
        """
        draft, context, completed = self.draft, self.draft.context, None
        for step in self.plan.steps:
            if step is Step.AWAIT_APPROVALS:
                assert self.delivery is not None
                await_approvals(draft, self.delivery)
            elif step is Step.AWAIT_CONSENT:
                if self.facts.consent == "first":  # The coordinator performs a last step.
                    self._await_consent()
            elif step is Step.CREATE_MODEL:
                request = resolve_labels(context.wire, draft.request)
                ensure_program_model(context.wire, request, context.tell)
            elif step is Step.COUNT_ROWS:
                completed = draft.complete().count_rows(context.wire, context.tell)
            else:
                _TABLE_STEPS[step](draft, str(draft.dataset))
        return (completed or draft.complete()).request

    def _await_consent(self) -> None:
        """Wait for the owners, and leave out the devices that the request can do without."""
        draft, request = self.draft, self.draft.request
        assert self.consent is not None
        note = NoticeReporter.of(draft.context.tell, fallback=print_note, records_info=False)
        label = f"experiment {request.experiment_id}" if request.experiment_id else "a round"
        await_consent(draft.context.wire, self.consent, label, note)
        trainers, late = self.consent.quorum.trainers, self.consent.awaited
        if not has_readiness_rule(request) and (left_out := [n for n in late if n in trainers]):
            note.warn(describe_late_devices(abbreviate_names(left_out)))
            draft.update(labels=None, participants=tuple(n for n in trainers if n not in late))

    def assume_success(self) -> PartialRequest:
        """Return the request as if every step succeeded, without running any step."""
        draft, delivery, steps = self.draft, self.delivery, self.plan.steps
        if delivery is not None and not draft.participants:
            draft.update(labels=None, participants=tuple(delivery.receivers))
        if Step.BUILD_MODEL in steps or (Step.CHECK_TABLES in steps and not draft.participants):
            assume_tables_fit(draft, str(draft.dataset))
        if draft.is_new:
            draft.use_version(MODEL.format(name=draft.model, version=0))
        return draft.complete().request


def plan_request(
    context: QueryContext,
    given: PartialRequest,
    extra: Features = frozenset(),
    *,
    may_submit: bool = False,
) -> PlannedRequest:
    """Check a request and derive its plan, without asking a device or publishing anything.

    Args:
        context: The settings for querying devices.
        given: The result of `parse_request`.
        extra: Features that the request does not show, such as tuning.
        may_submit: Whether the coordinator may run the plan, as it can for an experiment.

    Raises:
        RoostError: If the request is invalid or bound to fail.
    """
    planned = _plan_model(context, given, extra, may_submit=may_submit)
    planned.consent = None if planned.delivery else _track_consent(planned.draft)
    if planned.consent is not None:
        is_last = may_submit and _can_wait_last(planned, planned.consent)
        planned.facts = replace(planned.facts, consent="last" if is_last else "first")
    return planned


def _track_consent(draft: Draft) -> ConsentProgress | None:
    """Return the owners whom a request must ask. Without participants, all holders train."""
    wire, request = draft.context.wire, draft.preview_reading()
    mount = dataset_name(request)
    presences = list_retained(wire, PRESENCE, Presence)
    if not any(mount in device.guarded for device in presences):
        return None
    if not request.has_participants:
        holders = {device.proplet_id for device in presences if mount in device.mounts}
        online = online_proplets(wire, draining=False, labels=request.labels or {})
        trainers = exclude_spare_devices(online, request.test_on, request.reserve or ())
        request = request.replace(participants=tuple(n for n in trainers if n in holders))
    return track_training_consent(request, presences)


def _can_wait_last(planned: PlannedRequest, consent: ConsentProgress) -> bool:
    """Return whether the steps that this client runs need no consent that is still missing."""
    mount, steps = dataset_name(planned.draft.request), planned.plan.steps
    subjects = {need.request.subject for needs in consent.needs.values() for need in needs}
    has_summing_device = any(needs_secure_sum(device, mount) for device in consent.devices.values())
    if Step.BUILD_MODEL in steps and TREES_PURPOSE in subjects and has_summing_device:
        return False  # The model is then built from secure sums, whose purpose is trees.
    devices = (consent.devices[name] for name in consent.awaited)
    may_query = all(device.allows_purpose(mount, TRAINING) is not False for device in devices)
    is_blocked = Step.COUNT_ROWS in steps or not (
        may_query or _TABLE_STEPS.keys().isdisjoint(steps)
    )
    return planned.preparation is None and not is_blocked


def _plan_model(
    context: QueryContext, given: PartialRequest, extra: Features, *, may_submit: bool
) -> PlannedRequest:
    """Plan everything but the wait for consent."""
    wire, note = context.wire, NoticeReporter.of(context.tell)
    check_incompatible_devices(note, wire, given)
    given, chosen = resolve_alias(wire, given), given.architecture
    given = resolve_architecture(wire, given, note) if given.experiment_id else given
    model_type = find_model_type(given.architecture)
    if given.experiment_id and not given.rounds:
        given = given.replace(rounds=model_type.default_rounds(given.fields))
    if model_type.is_fitted:
        fit = draft_fit(context, given, extra)
        warn_offline_devices(note, wire, given)
        return _plan_tables(fit, str(fit.dataset))
    check_masked_sum_size(given.sum_of)
    delivery = None
    if given.project is not None:
        delivery = plan_training_delivery(wire, given, given.project, note)
        given = delivery.request
    check_options(wire, given, extra)
    if delivery is None or delivery.is_online:  # Otherwise the offline devices are awaited.
        warn_offline_devices(note, wire, given)
    is_script = PROGRAM_SCHEME in given.task_wasm_image
    if given.data is not None and not is_script:
        draft = Draft.of(context, resolve_labels(wire, given), extra=extra, architecture=chosen)
        select_table_model(draft, given.data)
        return _plan_tables(draft, given.data)
    draft = Draft.of(context, given, extra=extra, awaits_approval=delivery is not None)
    if delivery is not None:
        check_model_name(draft.model, delivery.project.image)
        draft.is_new = (
            choose_model(model_index(wire) or ModelIndex(), draft.model, is_fresh=False).rule
            == "new"
        )
    elif is_script:
        draft.is_new = find_model_creators(wire, resolve_labels(wire, given)) is not None
        if draft.dataset is not None:
            warn_unknown_dataset(note, wire, draft.dataset)
    preparation = None
    if may_submit and (delivery is not None or draft.is_new):
        preparation = plan_submission(draft, given, delivery)
    base = preparation.base if preparation else "new" if draft.is_new else "exact"
    facts = PlanRequest.of(
        Occasion.START, draft.request.fields, base=base, has_project=delivery is not None
    )
    return PlannedRequest(draft, facts, delivery, preparation)


def _plan_tables(draft: Draft, mount: str) -> PlannedRequest:
    """Plan a request in which a guest reads a dataset, from its model and its devices' terms."""
    context, base = draft.context, select_base_version(draft)
    is_extensible = type_of_version(base).extension is not None and not draft.request.measure_on
    table = None
    if base is not None and (is_extensible or not draft.participants):
        table = read_table_traits(base, draft.read_metadata(base))
    holders = list_table_holders(context.wire, mount, draft.request) if table is not None else []
    facts = PlanRequest.of(
        Occasion.START,
        draft.request.fields,
        table if is_extensible or table is None else SurveyScope(),
        has_owner_terms=has_owner_terms(holders, mount),
        base="new" if draft.is_new else "exact",
        has_dataset=True,
        rescales=is_extensible and takes_present_scales(draft),
        has_dictionary=fetch_common_dictionary(context, holders, mount) is not None,
    )
    if draft.participants and draft.unchecked.issuperset(draft.participants):
        facts = replace(facts, selects_devices=False)
    for notice in plan_steps(facts).notices:
        context.tell(notice.text)
    return PlannedRequest(draft, facts)


def run_plan(
    wire: BrokerConnection,
    given: PartialRequest,
    timeout_s: float,
    tell: Notify | None,
    extra: Features = frozenset(),
) -> PartialRequest:
    """Run a request's plan in this client, and return the completed request; see `plan_request`.

    Devices get `timeout_s` to describe their tables. If `tell` is None, notes are logged or issued
    as Python warnings.
    """
    return plan_request(QueryContext(wire, timeout_s, NoticeReporter.of(tell)), given, extra).run()


def prepare_round(
    wire: BrokerConnection, given: PartialRequest, timeout_s: float, tell: Notify | None
) -> RoundStart:
    """Build a round request, or with `measure_on` an evaluation request. See `run_plan`."""
    kind = EvaluationStart if given.measure_on else RoundStart
    note = NoticeReporter(tell)
    request = build_request(kind, run_plan(wire, given, timeout_s, note).fields)
    report_secure_sum_requirements(note, request, given)
    return request.with_notices(note.notices)


def prepare_experiment(
    wire: BrokerConnection, given: PartialRequest, timeout_s: float, tell: Notify | None
) -> ExperimentStart:
    """Build an experiment request, whose id may be that of an identical one that still waits."""
    note = NoticeReporter(tell)
    with sample_large_fleet(wire, resolve_alias(wire, given), note) as sampled:
        planned = plan_request(QueryContext(wire, timeout_s, note), sampled, may_submit=True)
        request: ExperimentStart
        if planned.consent is not None and planned.facts.consent == "last":
            request = submit(wire, planned.run(), plan_consent_wait(wire, given), None)
        elif planned.preparation is None:
            request = build_request(ExperimentStart, planned.run().fields)
        else:
            timeout = {"consent_timeout_s": wire.approval_timeout_s if planned.consent else None}
            preparation = planned.preparation.model_copy(update=timeout)
            request = submit(wire, planned.assume_success(), preparation, planned.delivery)
    report_experiment_notes(note, request, given)
    return request.with_notices(note.notices)


def report_experiment_notes(
    note: NoticeReporter, request: ExperimentStart, given: PartialRequest
) -> None:
    """Report the warnings about a completed experiment request."""
    problems = (*find_misleading_steps(str(request.cron)), find_accuracy_error(given))
    for problem in filter(None, problems):
        note.warn(problem)
    # A fit needs all of its devices, and has its own notice.
    if not find_model_type(request.architecture).is_fitted:
        report_secure_sum_requirements(note, request, given)


def find_accuracy_error(request: PartialRequest) -> str | None:
    """Explain why the built-in guest cannot reach an accuracy target. Others may use any scale."""
    accuracy = request.until.accuracy if request.until else None
    if accuracy is None or accuracy <= 1 or request.task_wasm_image or request.project:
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
