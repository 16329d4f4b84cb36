"""Dry runs: an experiment's plan, worked out without running a task or sending a request."""

from collections.abc import Iterator
from typing import Final

from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.models import production_alias_name
from roost.client.mqtt.connection import BrokerConnection
from roost.client.privacy_protection import PrivacyProtection
from roost.client.projects.requests import TrainingDelivery
from roost.client.requests.defaults import RequestFields, build_request
from roost.client.requests.large_fleet import sample_large_fleet
from roost.client.requests.plan import ExperimentPlan
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.requests.privacy_notices import setup_notice
from roost.client.state.queries import list_proplets, model_index
from roost.client.state.service_faults import Notify
from roost.client.submissions import SubmissionDraft, draft_submission
from roost.client.training_requests import complete_fields, report_experiment_notes, resolve_alias
from roost.protocol.round.initial_model import find_program
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStart, ModelIndex
from roost.protocol.round.planning.approvals import READY, RECEIVING, Approval, assess_approval
from roost.protocol.round.submission import without_epsilon
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.protocol.task.presence import PresenceStatus
from roost.wire.name_lists import abbreviate_names

_MAX_NAMES_SHOWN: Final = 10
_UNSENT: Final = Approval("unsent", "not sent yet")


def plan_experiment(
    wire: BrokerConnection, given: RequestFields, timeout_s: float, tell: Notify | None = None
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
    notes: list[str] = []

    def collect(text: str) -> None:
        notes.append(text)
        if tell is not None:
            tell(text)

    note = NoticeReporter(collect)
    with sample_large_fleet(wire, resolve_alias(wire, given), note) as fields:
        draft = draft_submission(wire, fields, note, is_dry_run=True)
        filled = complete_fields(
            wire,
            draft.fields if draft else fields,
            timeout_s,
            note,
            is_deferred=True,
            is_dry_run=True,
        )
        request = build_request(ExperimentStart, filled)
        check_coordinator_accepts(wire, without_epsilon(request))
    report_experiment_notes(note, wire, request, given)
    if given.get("participants") and (offline := _list_offline(wire, request)):
        names = abbreviate_names(offline, _MAX_NAMES_SHOWN)
        note(f"offline now: {names}. A round waits for the participants that it needs")
    base = _classify_base(model_index(wire) or ModelIndex(), request, given)
    protection = PrivacyProtection.of(filled)
    if base == "new" and draft is None and (protection.is_private or request.unmasked_histograms):
        note(setup_notice(protection, has_secure_sum=protection.sum_of is not None))
    approvals = _assess_approvals(draft.delivery) if draft and draft.delivery else {}
    changed = request.model_dump(exclude={"experiment_id"}, exclude_defaults=True).keys()
    return ExperimentPlan(
        model=request.model_uri,
        base=base,
        image=request.task_wasm_image,
        rounds=request.rounds,
        participants=request.participants,
        labels=None if request.among is None else request.among.labels,
        participants_per_round=request.participants_per_round,
        k_of_n=None if request.k_of_n == MAX_PARTICIPANTS and request.at_least else request.k_of_n,
        at_least=request.at_least,
        sum_of=protection.sum_of,
        epsilon=request.epsilon,
        approvals={name: state.code for name, state in approvals.items()},
        steps=tuple(_list_steps(request, given, draft, base, approvals)),
        notes=tuple(notes),
        request=request.model_dump(mode="json", include=set(changed), exclude_none=True),
    )


def _list_offline(wire: BrokerConnection, request: ExperimentStart) -> list[str]:
    named = frozenset(request.participants)
    devices = (device for device in list_proplets(wire) if device.name in named)
    return [device.name for device in devices if device.status is PresenceStatus.OFFLINE]


def _classify_base(index: ModelIndex, request: ExperimentStart, given: RequestFields) -> str:
    """Return why a request starts from its base version, as in `ExperimentPlan.base`.

    Raises:
        UsageError: If the user named a version that is not stored.
    """
    topic, named = unquantized_topic(request.model_uri), given.get("model_uri", "")
    line = index.models.get(model_name(topic))
    if production_alias_name(named) is not None:
        return "production"
    if "/" in named or "@" in named:
        if index.find(topic) is None:
            raise UsageError(f"there is no model {topic}; `roost model list` shows the versions")
        return "named"
    if line is None:
        return "new"
    if given.get("fresh"):
        return "first"
    return "production" if request.promote and line.production else "newest"


def _assess_approvals(delivery: TrainingDelivery) -> dict[str, Approval]:
    """Return each device's state with a project before it is sent again."""
    digest, states = delivery.project.digest, dict[str, Approval]()
    for name, device in delivery.progress.devices.items():
        is_offline = device.status is not PresenceStatus.ONLINE
        state = assess_approval(device, digest, (), is_offline=is_offline)
        states[name] = _UNSENT if state == RECEIVING else state
    return states


def _list_steps(
    request: ExperimentStart,
    given: RequestFields,
    draft: SubmissionDraft | None,
    base: str,
    approvals: dict[str, Approval],
) -> Iterator[str]:
    """Yield the steps that a dry run skips, and whose results may change the plan."""
    if draft and (delivery := draft.delivery):
        summary = delivery.progress.quorum.describe(approvals, _MAX_NAMES_SHOWN)
        wait = "" if set(approvals.values()) == {READY} else " and wait for approvals"
        yield f"send project {delivery.project}{wait}: {summary}"
        if draft.preparation["base"] == "fresh":
            yield "if the code or its settings change the tensors, create a new model instead"
    if find_program(request.task_wasm_image):
        if base == "new":
            yield "run the program on one device to create the model"
    elif base == "new":
        yield "ask the devices for their columns, build the model, and leave out other tables"
    elif given.get("data") and not given.get("participants"):
        yield "leave out the devices whose data does not fit the model"
    if request.epsilon is not None:
        yield "count the devices' rows with noise, within epsilon, and calibrate the noise"
