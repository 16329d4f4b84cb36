"""Dry runs: an experiment's plan, worked out without running a task or sending a request."""

from collections.abc import Mapping
from typing import Any, Final

from roost.client.consents import ConsentProgress
from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.model_download import fetch_header
from roost.client.models import inherit_spend
from roost.client.mqtt.connection import BrokerConnection
from roost.client.privacy_protection import PrivacyProtection
from roost.client.project_requests import TrainingDelivery
from roost.client.requests.defaults import build_request
from roost.client.requests.draft import QueryContext
from roost.client.requests.large_fleet import sample_large_fleet
from roost.client.requests.model_fit import find_base_version
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.plan import ExperimentPlan
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.requests.privacy_notices import setup_notice
from roost.client.requests.resume import (
    apply_owner_policies,
    predict_refusal,
    prepare_resume,
    stored_request,
)
from roost.client.state.queries import (
    experiment_states,
    list_labeled_presences,
    list_proplets,
    model_index,
    online_proplets,
)
from roost.client.state.service_faults import Notify
from roost.client.tabular.model_extension import (
    has_owner_terms,
    list_table_holders,
    read_table_traits,
)
from roost.client.training_requests import plan_request, report_experiment_notes, resolve_alias
from roost.client.version_selection import production_alias_name
from roost.protocol.round.messages import ExperimentStart, ExperimentState, ModelIndex, RefitPart
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.planning.approvals import RECEIVING, Approval, assess_approval
from roost.protocol.round.planning.base_version import follow_extensions
from roost.protocol.round.planning.consents import list_unasked
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.resume import (
    NEVER_STARTED,
    apply_resume,
    describe_busy_model,
    describe_missing_version,
    find_total_error,
)
from roost.protocol.round.planning.resumed_base import (
    find_restored_version,
    is_in_lineage,
    returns_to_production,
)
from roost.protocol.round.planning.steps import (
    Occasion,
    Plan,
    PlanRequest,
    Step,
    TableTraits,
    plan_steps,
)
from roost.protocol.round.privacy import subtract_mechanisms
from roost.protocol.round.protection import find_protection_error
from roost.protocol.round.published_dictionaries import find_announced_dictionary
from roost.protocol.round.refit import find_incumbent
from roost.protocol.round.submission import without_epsilon
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.tables.model_extension import SurveyScope
from roost.wire.name_lists import abbreviate_names
from roost.wire.requester import Requester, name_of

_UNSENT: Final = Approval("unsent", "not sent yet")
_LEFT_TO_COORDINATOR: Final = (
    "the coordinator still checks what a dry run cannot: that no secure sum reveals a device's "
    "data by differencing, that enough epsilon remains, and that its release supports these options"
)


def plan_experiment(
    wire: BrokerConnection, given: PartialRequest, timeout_s: float, tell: Notify | None = None
) -> ExperimentPlan:
    """Return the plan that `prepare_experiment` and the coordinator would follow now (EXP-067).

    Args:
        wire: The broker connection.
        given: The result of `parse_request`.
        timeout_s: How long to wait for a model's metadata.
        tell: Receives the plan's notes as they arise.

    Raises:
        RoostError: If the request would be rejected.
    """
    note, notes = _collect_notes(tell)
    context = QueryContext(wire, timeout_s, note)
    with sample_large_fleet(wire, resolve_alias(wire, given), note) as sampled:
        planned = plan_request(context, sampled, may_submit=True)
        request = build_request(ExperimentStart, planned.assume_success().fields)
        check_coordinator_accepts(wire, without_epsilon(request))
    report_experiment_notes(note, request, given)
    if given.participants and (offline := _list_offline(wire, request)):
        note(f"offline now: {offline}. A round waits for the participants that it needs")
    base = _classify_base(model_index(wire) or ModelIndex(), request, given)
    steps, protection = planned.plan.steps, PrivacyProtection.of(dict(request))
    table = planned.facts.table
    if Step.BUILD_MODEL in steps:
        table = SurveyScope(classes=2)  # Only the devices know whether it will be a classifier.
        if protection.is_private or request.unmasked_histograms:
            note(setup_notice(protection, has_secure_sum=protection.sum_of is not None))
    elif table is None and request.cron:
        table = _read_table(context, request)
    scheduled = _plan_later_round(wire, Occasion.SCHEDULED_ROUND, request, table)
    plan = ExperimentPlan.of(request, base, steps, scheduled.steps, notes)
    plan = _add_consents(plan, planned.consent) if planned.consent else plan
    return _add_approvals(plan, planned.delivery) if planned.delivery else plan


def plan_resume(
    context: QueryContext,
    state: ExperimentState,
    totals: Mapping[str, Any],
    selection: Mapping[str, Any],
) -> ExperimentPlan:
    """Return the plan that the coordinator would follow if it accepted a resume now (EXP-068).

    Args:
        context: The connection, and the receiver of the plan's notes.
        state: The experiment's state.
        totals: The new `rounds` and `epsilon`, each None if it stays.
        selection: The participant and quorum options that change, as fields of a start request.

    Raises:
        RoostError: If the options are invalid, or the coordinator would refuse the resume for the
            experiment's state, model, devices or quorum. A note names the remaining checks.
    """
    wire, name, earlier = context.wire, state.experiment_id, stored_request(state)
    if earlier is None or not state.state.final:
        why = "it has not ended" if earlier else "it lists too many devices for a dry run"
        raise RoostError(f"cannot plan to resume experiment '{name}': {why}")
    note, notes = _collect_notes(context.tell)
    options = prepare_resume(wire, earlier, totals, selection, note)
    index, total = model_index(wire) or ModelIndex(), options.rounds or earlier.rounds
    # A state names no role. Analysts can resume only their own experiments.
    owner = wire.requester if name_of(wire.requester) == state.requested_by else None
    is_scheduled = earlier.cron is not None
    topic, base = _choose_resumed_base(wire, index, state, owner, is_scheduled=is_scheduled)
    problem = _find_state_error(wire, state) or find_total_error(
        earlier, state.rounds_completed, total
    )
    if problem or index.find(topic) is None:
        raise RoostError(
            f"cannot resume experiment '{name}': {problem or describe_missing_version(topic)}"
        )
    changes = {"model_uri": follow_extensions(index, topic, owner), "rounds": total}
    request = apply_resume(earlier, options).model_copy(update=changes)
    presences = list_labeled_presences(wire)
    if options.selection:
        request = apply_owner_policies(request, presences)
    problem = predict_refusal(state, earlier, options, request, presences)
    if problem := problem or find_protection_error(index, request, topic, owner):
        raise RoostError(f"cannot resume experiment '{name}': {problem}")
    table = _read_table(context, request)
    plan = _plan_later_round(wire, Occasion.RESUME, request, table, earlier)
    scheduled = _plan_later_round(wire, Occasion.SCHEDULED_ROUND, request, table)
    for notice in (*plan.notices, *scheduled.notices):
        note.report(notice)
    note(_LEFT_TO_COORDINATOR)
    request = request.model_copy(update={"epsilon": options.epsilon})
    return ExperimentPlan.of(request, base, plan.steps, scheduled.steps, notes)


def _find_state_error(wire: BrokerConnection, state: ExperimentState) -> str | None:
    """Return why an ended experiment cannot resume whatever its options are, or None."""
    if state.current_round is None or state.model_topic is None:
        return NEVER_STARTED
    model = model_name(state.model_topic)
    for other in experiment_states(wire):
        if not other.state.final and other.model_topic and model_name(other.model_topic) == model:
            return describe_busy_model(other.experiment_id, model)
    return None


def _choose_resumed_base(
    wire: BrokerConnection,
    index: ModelIndex,
    state: ExperimentState,
    owner: Requester | None,
    *,
    is_scheduled: bool,
) -> tuple[str, str]:
    """Return the topic from which an experiment resumes, and why, as in `ExperimentPlan.base`."""
    name, last = state.experiment_id, state.model_topic or ""
    if restored := find_restored_version(index, last, name, owner):
        return restored, "newest"
    line = index.models.get(model_name(last)) if last else None
    ended = state.rounds_completed + (state.rounds_failed or 0) + (state.rounds_replaced or 0)
    is_returning = returns_to_production(state.promotion, ended, is_scheduled=is_scheduled)
    if not (is_returning and line and (production := find_incumbent(line))):
        return last, "last"
    if state.privacy is not None:  # Its epsilon must cover that version's spend.
        spend = inherit_spend(wire, production)
        uncovered = subtract_mechanisms(spend.gaussian if spend else (), state.privacy.gaussian)
        if uncovered or not is_in_lineage(production, line, last, name):
            return last, "last"
    return production.topic, "production"


def _collect_notes(tell: Notify | None) -> tuple[NoticeReporter, list[str]]:
    """Return a reporter for `tell`, and the list to which it adds each displayed note."""
    notes: list[str] = []

    def collect(text: str) -> None:
        notes.append(text)
        if tell is not None:
            tell(text)

    return NoticeReporter(collect), notes


def list_surveyed_devices(context: QueryContext, request: ExperimentStart) -> list[str]:
    """Return the online devices that a resumed request's next round surveys, if it surveys any."""
    occasion = Occasion.SCHEDULED_ROUND if request.cron else Occasion.RESUME
    plan = _plan_later_round(context.wire, occasion, request, _read_table(context, request))
    holders = _list_holders(context.wire, request) if Step.SURVEY_TABLES in plan.steps else []
    return [holder.proplet_id for holder in holders]


def _list_holders(wire: BrokerConnection, request: ExperimentStart) -> list[Presence]:
    """Return the online devices that have a stored request's dataset, and that it selects."""
    holders = list_table_holders(wire, dataset_name(request), request)
    if holders and request.among is not None:
        matching = online_proplets(wire, labels=request.among.labels)
        holders = [holder for holder in holders if holder.proplet_id in matching]
    return holders


def _read_table(context: QueryContext, request: ExperimentStart) -> SurveyScope | None:
    """Return the traits of a request's base version, if the coordinator would read them."""
    base = find_base_version(context.wire, request.model_uri)
    if not (base and type_of_version(base).extension and "dataset" in request.hyperparams):
        return None
    return read_table_traits(base, fetch_header(context.wire, base, context.timeout_s).metadata)


def _plan_later_round(
    wire: BrokerConnection,
    occasion: Occasion,
    request: ExperimentStart,
    table: TableTraits | None,
    earlier: ExperimentStart | None = None,
) -> Plan:
    """Return the coordinator's plan for a resume or a scheduled round, with today's devices."""
    mount, fields = dataset_name(request), dict(request)
    holders = [] if table is None else _list_holders(wire, request)
    tags = ((holder.mount_tags or {}).get(mount, "") for holder in holders)
    dictionary = find_announced_dictionary(model_index(wire) or ModelIndex(), tags)
    facts = PlanRequest.of(
        occasion,
        fields,
        table,
        has_owner_terms=has_owner_terms(holders, mount),
        earlier=earlier,
        has_dictionary=dictionary is not None,
        rescales=table is not None
        and table.has_scales
        and RefitPart.SCALES in (request.refit or ()),
    )
    return plan_steps(facts)


def _list_offline(wire: BrokerConnection, request: ExperimentStart) -> str:
    named = frozenset(request.participants)
    devices = (device for device in list_proplets(wire) if device.name in named)
    return abbreviate_names([d.name for d in devices if d.status is PresenceStatus.OFFLINE])


def _classify_base(index: ModelIndex, request: ExperimentStart, given: PartialRequest) -> str:
    """Return why a request starts from its base version, as in `ExperimentPlan.base`.

    Raises:
        UsageError: If the user named a version that is not stored.
    """
    topic, named = unquantized_topic(request.model_uri), given.model_uri
    line = index.models.get(model_name(topic))
    if production_alias_name(named) is not None:
        return "production"
    if "/" in named or "@" in named:
        if index.find(topic) is None:
            raise UsageError(f"there is no model {topic}; `roost model list` shows the versions")
        return "named"
    if line is None:
        return "new"
    if given.fresh:
        return "first"
    return "production" if request.promote and line.production else "newest"


def _add_consents(plan: ExperimentPlan, consent: ConsentProgress) -> ExperimentPlan:
    """Add the owners who would be asked, or were asked before, to the step that awaits them."""
    states = consent.states
    for name in (name for name, state in states.items() if state == RECEIVING):
        needs = list_unasked(consent.devices[name], consent.needs[name])
        titles = " and ".join(need.title for need in needs)
        states[name] = _UNSENT._replace(text=f"would be asked for {titles}")
    steps = tuple(
        f"{text} ({consent.quorum.describe(states)})" if code is Step.AWAIT_CONSENT else text
        for code, text in zip(plan.step_codes, plan.steps, strict=True)
    )
    codes = {name: state.code for name, state in states.items()}
    return plan.model_copy(update={"approvals": codes, "steps": steps})


def _add_approvals(plan: ExperimentPlan, delivery: TrainingDelivery) -> ExperimentPlan:
    """Add each device's state with a project, before it is sent again, to the plan's first step."""
    digest, states = delivery.project.digest, dict[str, Approval]()
    for name, device in delivery.progress.devices.items():
        is_offline = device.status is not PresenceStatus.ONLINE
        state = assess_approval(device, digest, (), is_offline=is_offline)
        states[name] = _UNSENT if state == RECEIVING else state
    summary = f"{delivery.project}: {delivery.progress.quorum.describe(states)}"
    steps = (f"{plan.steps[0]} ({summary})", *plan.steps[1:])
    codes = {name: state.code for name, state in states.items()}
    return plan.model_copy(update={"approvals": codes, "steps": steps})
