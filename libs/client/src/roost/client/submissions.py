"""Experiments that the coordinator prepares, since they need approvals or a model (EXP-060)."""

import hashlib
import json
import warnings
from dataclasses import dataclass

from roost.client.formatting.notices import NoticePrinter
from roost.client.formatting.reporter import log_notice
from roost.client.ids import GeneratedId, generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.delivery import send_project
from roost.client.projects.packing import Project
from roost.client.projects.requests import TrainingDelivery, plan_training_delivery
from roost.client.requests.defaults import RequestFields, build_request, resolve_labels
from roost.client.requests.device_warnings import warn_offline_devices
from roost.client.requests.differential_privacy import TooFewRowsWarning
from roost.client.requests.initial_model_creation import check_model_name, find_model_creators
from roost.client.requests.preflight import check_coordinator_accepts
from roost.client.state.queries import experiment_states, model_index
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentState, ModelIndex
from roost.protocol.round.notices import Notice
from roost.protocol.round.planning.base_version import ProjectRun, choose_model
from roost.protocol.round.planning.dp_planning import TOO_FEW_ROWS
from roost.protocol.round.preparation import BaseRule, ProjectDelivery
from roost.protocol.round.submission import ExperimentSubmission, without_epsilon
from roost.protocol.round.topics import INITIAL_MODEL_CREATOR, MODEL
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.runtimes import PROGRAM_SCHEME, PROJECTS
from roost.wire.requester import name_of

_OPEN_FIELDS = ("k_of_n", "at_least", "timeout_s", "deadline_s")
_MAX_WAIT_S = 1e9


@dataclass(frozen=True)
class SubmissionDraft:
    """A submission whose defaults have yet to be filled in.

    Attributes:
        fields: The request, as if all devices had approved it and its model existed.
        preparation: The fields of its `Preparation`, apart from the project.
        delivery: The project to send, or None.
    """

    fields: RequestFields
    preparation: RequestFields
    delivery: TrainingDelivery | None

    def finish(self, wire: BrokerConnection, filled: RequestFields) -> ExperimentSubmission:
        """Check the completed request, send its project, and return the message to submit.

        If the same user's identical experiment is still waiting, the message has its id.

        Raises:
            RoostError: If the coordinator would reject it. No owner has been asked then.
        """
        name = self._find_earlier(wire)
        if name is None:
            check_coordinator_accepts(
                wire, without_epsilon(build_request(ExperimentSubmission, filled))
            )
        preparation = {**self.preparation, "nonce": generate_id("submission")}
        if self.delivery is not None:
            project, progress = self.delivery.project, self.delivery.progress
            statuses = (
                item for device in progress.devices.values() for item in device.projects or ()
            )
            earlier = {item.delivery for item in statuses if item.digest == project.digest}
            preparation["project"] = ProjectDelivery(
                name=project.name,
                digest=project.digest,
                task_id=send_project(wire, project, progress),
                superseded=tuple(sorted(filter(None, earlier))),
                needed=progress.needed,
                timeout_s=max(0.0, min(_MAX_WAIT_S, project.approval_timeout_s)),
            ).model_dump()
        fields = {"experiment_id": name or filled["experiment_id"], "preparation": preparation}
        return build_request(ExperimentSubmission, filled | fields)

    def _find_earlier(self, wire: BrokerConnection) -> str | None:
        name = self.fields["experiment_id"]
        for state in experiment_states(wire):
            is_same = state.fingerprint == self.preparation["fingerprint"]
            is_unnamed = isinstance(name, GeneratedId) and state.waiting is not None
            if is_same and not state.state.final and (is_unnamed or state.experiment_id == name):
                return state.experiment_id
        return None


def draft_submission(
    wire: BrokerConnection, given: RequestFields, tell: Notify | None, *, is_dry_run: bool = False
) -> SubmissionDraft | None:
    """Plan a submission; return None if nothing must wait, or the coordinator cannot prepare it.

    A dry run gets a draft from any coordinator, since the client would take the same steps.

    Raises:
        RoostError: If the request is invalid, or too few devices can run its code.
    """
    has_project = isinstance(given.get("project"), Project)
    if not has_project and PROGRAM_SCHEME not in str(given.get("task_wasm_image")):
        return None
    if not is_dry_run and wire.retained(INITIAL_MODEL_CREATOR.template) is None:
        return None
    if not has_project and find_model_creators(wire, resolve_labels(wire, given)) is None:
        return None
    delivery = plan_training_delivery(wire, given, tell) if has_project else None
    fields = dict(delivery.fields if delivery else given)
    options = {**fields, "experiment_id": None, "requester": name_of(wire.requester)}
    share = given.get("participants_per_round")
    preparation = {
        "fingerprint": hashlib.sha256(json.dumps(options, default=str).encode()).hexdigest(),
        "defaults": [name for name in _OPEN_FIELDS if given.get(name) is None],
        "share": share if isinstance(share, float) else None,
        "base": _resolve_model(wire, fields, delivery),
    }
    if delivery is not None and not fields.get("participants"):
        devices = delivery.progress.devices
        names = [name for name in delivery.trainers if PROJECTS in devices[name].runtimes]
        if all(devices[name].status is PresenceStatus.ONLINE for name in names):
            warn_offline_devices(tell or log_notice, wire, fields)
        fields |= {"participants": names, "labels": None}
    return SubmissionDraft(fields, preparation, delivery)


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


def _resolve_model(
    wire: BrokerConnection, fields: RequestFields, delivery: TrainingDelivery | None
) -> BaseRule:
    """Point `fields` to the model to train, even a missing one, and return `Preparation.base`."""
    check_model_name(fields["model_uri"], fields["task_wasm_image"])
    model, rule = choose_model(
        model_index(wire) or ModelIndex(),
        fields["model_uri"],
        is_fresh=bool(fields.get("fresh")),
        project=ProjectRun(delivery.project.digest, delivery.project.values) if delivery else None,
    )
    fields["model_uri"] = model
    if rule == "new":
        fields |= {"model_uri": MODEL.format(name=model, version=0), "fresh": None}
    return rule
