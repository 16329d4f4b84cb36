"""Experiments that the coordinator prepares, since they need approvals or a model (EXP-060)."""

import hashlib
import json
import warnings
from typing import Final

from roost.client.formatting.notices import NoticePrinter
from roost.client.formatting.reporter import log_notice
from roost.client.ids import GeneratedId, generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.project_requests import TrainingDelivery
from roost.client.projects.delivery import send_project
from roost.client.requests.defaults import build_request
from roost.client.requests.differential_privacy import TooFewRowsWarning
from roost.client.requests.draft import Draft
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.state.queries import experiment_states, model_index
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentState, ModelIndex
from roost.protocol.round.notices import Notice
from roost.protocol.round.planning.base_version import ProjectRun, choose_model
from roost.protocol.round.planning.dp_planning import TOO_FEW_ROWS
from roost.protocol.round.preparation import Preparation, ProjectDelivery
from roost.protocol.round.submission import ExperimentSubmission, without_epsilon
from roost.wire.requester import name_of

_OPEN_FIELDS: Final = ("k_of_n", "at_least", "timeout_s", "deadline_s")
_MAX_WAIT_S = 1e9


def plan_submission(
    draft: Draft, given: PartialRequest, delivery: TrainingDelivery | None
) -> Preparation:
    """Point a draft to the model that the coordinator will train, and return its preparation.

    `given` holds the user's options, which identify a resubmission. `submit` adds the project.
    """
    wire, share = draft.context.wire, given.participants_per_round
    model, rule = choose_model(
        model_index(wire) or ModelIndex(),
        draft.model,
        is_fresh=bool(given.fresh),
        project=ProjectRun(delivery.project.digest, delivery.project.values) if delivery else None,
    )
    draft.update(model_uri=model)
    draft.is_new = rule == "new"
    options = given.fields
    return Preparation(
        base=rule,
        defaults=tuple(name for name in _OPEN_FIELDS if options.get(name) is None),
        share=share if isinstance(share, float) else None,
        nonce=generate_id("submission"),
        fingerprint=_fingerprint(wire, given),
    )


def plan_consent_wait(wire: BrokerConnection, given: PartialRequest) -> Preparation:
    """Return the preparation of a complete request that lacks only its owners' consent."""
    return Preparation(
        consent_timeout_s=min(_MAX_WAIT_S, wire.approval_timeout_s),
        nonce=generate_id("submission"),
        fingerprint=_fingerprint(wire, given),
    )


def _fingerprint(wire: BrokerConnection, given: PartialRequest) -> str:
    options = {**given.fields, "experiment_id": None, "requester": name_of(wire.requester)}
    return hashlib.sha256(json.dumps(options).encode()).hexdigest()


def submit(
    wire: BrokerConnection,
    filled: PartialRequest,
    preparation: Preparation,
    delivery: TrainingDelivery | None,
) -> ExperimentSubmission:
    """Check a completed request, send its project, and return the message to submit.

    If the same user's identical experiment is still waiting, the message has its id.

    Raises:
        RoostError: If the coordinator would reject it. No owner has been asked then.
    """
    name = _find_earlier(wire, filled.experiment_id, preparation)
    request = build_request(ExperimentSubmission, filled.fields)
    if name is None:
        check_coordinator_accepts(wire, without_epsilon(request))
    if delivery is not None:
        project, progress = delivery.project, delivery.progress
        statuses = (item for device in progress.devices.values() for item in device.projects or ())
        earlier = {item.delivery for item in statuses if item.digest == project.digest}
        sent = ProjectDelivery(
            name=project.name,
            digest=project.digest,
            task_id=send_project(wire, project, progress),
            superseded=tuple(sorted(filter(None, earlier))),
            needed=progress.needed,
            timeout_s=max(0.0, min(_MAX_WAIT_S, project.approval_timeout_s)),
        )
        preparation = preparation.model_copy(update={"project": sent})
    fields = {"experiment_id": name or request.experiment_id, "preparation": preparation}
    return request.model_copy(update=fields)


def _find_earlier(wire: BrokerConnection, name: str, preparation: Preparation) -> str | None:
    for state in experiment_states(wire):
        is_same = state.fingerprint == preparation.fingerprint
        is_unnamed = isinstance(name, GeneratedId) and state.waiting is not None
        if is_same and not state.state.final and (is_unnamed or state.experiment_id == name):
            return state.experiment_id
    return None


def report_late_notices(
    state: ExperimentState, shown: tuple[Notice, ...], tell: Notify | None
) -> None:
    """Report the coordinator's notices from a preparation, like those from the client's own."""
    printer = NoticePrinter(tell or log_notice, shown, warnings_only=tell is None)
    for notice in state.notices:
        if tell is None and notice.code == TOO_FEW_ROWS:
            warnings.warn(notice.text, TooFewRowsWarning, stacklevel=4)
        else:
            printer.show([notice])
