"""Task and training requests that run a project: which devices get it, and how many must approve.

Only a `Project` object makes a request read a folder. JSON cannot express one, so a request that
arrives through the REST API cannot send the server's files to a device.
"""

import json
import sys
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from roost.client.errors import UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.formatting.text_table import escape_control_characters
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.approvals import ApprovalProgress
from roost.client.projects.delivery import deliver_project, require_possible, select_devices
from roost.client.projects.packing import PackedProject, Project, pack_project
from roost.client.requests.defaults import PLACEHOLDERS, build_request
from roost.client.requests.draft import Draft
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.readiness_rule import has_readiness_rule
from roost.client.requests.resume import select_matching
from roost.client.requests.validation import check_feature_conflicts
from roost.client.state.queries import list_labeled_presences
from roost.client.state.service_faults import Notify
from roost.protocol.round.messages import ExperimentStart, RoundStart
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.planning.approvals import describe_late_devices
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.projects import project_digest
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME, PROJECTS
from roost.wire.name_lists import abbreviate_names

UNPACKED_IMAGE: Final = f"{PROGRAM_SCHEME}project"
"""The image with which a request is validated before its project has a digest."""
_MAX_NAMES_SUGGESTED: Final = 10


class TrainingDelivery(NamedTuple):
    """A packed project, the request that runs it, and the devices that may train it."""

    request: PartialRequest
    project: PackedProject
    progress: ApprovalProgress
    trainers: list[str]

    @property
    def receivers(self) -> list[str]:
        """The trainers that can receive projects."""
        return [name for name in self.trainers if PROJECTS in self.progress.devices[name].runtimes]

    @property
    def is_online(self) -> bool:
        """Whether all those trainers are online."""
        devices = self.progress.devices
        return all(devices[name].status is PresenceStatus.ONLINE for name in self.receivers)


def deliver_for_task(
    wire: BrokerConnection, request: TaskRequest, project: Project, tell: Notify | None
) -> TaskRequest:
    """Deliver a task's project, wait for its approval, and return the request that runs it."""
    listed = request.proplets if isinstance(request.proplets, tuple) else ()
    names = (request.proplet,) if request.proplet else listed
    devices = select_devices(wire, names, request.selector)
    if not names:
        devices = {
            name: device
            for name, device in devices.items()
            if device.has_mounts(request.mounts)
            and device.has_hardware(request.cores, gpu=request.gpu)
        }
        if not devices:
            raise UsageError("no proplet has the task's data and hardware; see `roost device list`")
    if isinstance(request.proplets, str):
        needed = _count_online(devices)
    else:
        needed = request.proplets if isinstance(request.proplets, int) else len(names) or 1
    if not names and request.proplets != "all":
        devices = _prefer_online(devices, needed)
    datasets = [name.removesuffix("?") for name in request.mounts]
    note = NoticeReporter.of(tell, fallback=print_note)
    packed = pack_project(
        project,
        datasets,
        note,
        gpu=bool(request.gpu),
        task_args=request.args,
        installed=_list_programs(devices),
    )
    if packed.left_out_warning:
        note.warn(packed.left_out_warning, code=NoticeCode.LEFT_OUT)
    deliver_project(wire, packed, ApprovalProgress(packed.digest, devices, needed), note)
    args, env = (*project.args, *request.args), dict(request.env)
    if (arguments := packed.arguments) and arguments.source:
        args = request.args
        env |= {arguments.source: json.dumps(packed.values)} if packed.values else {}
    elif arguments:
        args = arguments.model_copy(update={"fixed": ()}).render(packed.values)
    return request.model_copy(update={"image": packed.image, "args": args, "env": env})


def await_approvals(draft: Draft, delivery: TrainingDelivery) -> None:
    """Send a request's project, await its approval, and leave out the devices that are not ready.

    An experiment waits here only if its coordinator cannot; see `roost.client.submissions`.
    """
    note = NoticeReporter.of(draft.context.tell, fallback=print_note, records_info=False)
    deliver_project(draft.context.wire, delivery.project, delivery.progress, note)
    draft.awaits_approval, ready = False, set(delivery.progress.ready)
    if (late := sorted(set(delivery.trainers) - ready)) and not _can_join(draft.request):
        note.warn(describe_late_devices(abbreviate_names(late)))
        if draft.participants:
            draft.update(participants=tuple(name for name in draft.participants if name in ready))


def deliver_for_resume(
    wire: BrokerConnection,
    request: ExperimentStart,
    project: Project,
    added: Collection[str],
    tell: Notify | None,
) -> None:
    """Send a resumed experiment's project to its online devices that lack it, and await approval.

    If some of these devices are among the `added` ones, the resume does not wait for the others.

    Raises:
        UsageError: If `project` is not the version that the experiment runs.
    """
    digest, presences = project_digest(request.task_wasm_image), list_labeled_presences(wire)
    if digest is None:
        raise UsageError(f"experiment '{request.experiment_id}' runs no project; omit the folder")
    note = NoticeReporter.of(tell, fallback=print_note)
    packed = pack_project(project, [dataset_name(request)], note, installed=[digest])
    if packed.digest != digest:
        raise UsageError(
            f"experiment '{request.experiment_id}' runs the project version {digest[:12]}, not "
            f"{packed}; pass the files and arguments that it started with, or start a new one"
        )
    names = {*select_matching(request, presences), *(request.reserve or ()), request.test_on}
    if lacking := {
        device.proplet_id: device
        for device in presences
        if device.proplet_id in names
        and device.status is PresenceStatus.ONLINE
        and digest not in device.programs
    }:
        needed = lacking.keys() & added or lacking.keys()
        progress = ApprovalProgress(digest, lacking, len(needed), spare=lacking.keys() - needed)
        deliver_project(wire, packed, progress, note)


def plan_training_delivery(
    wire: BrokerConnection, given: PartialRequest, project: Project, tell: Notify | None
) -> TrainingDelivery:
    """Pack the project of a round or experiment, and select the devices that receive it."""
    request = given.replace(project=None)
    _check_before_review(request)
    names = list(request.participants)
    tests = [request.test_on] if request.test_on else []
    spare = [name for name in (*tests, *(request.reserve or ())) if name not in names]
    selected = select_devices(wire, names, request.labels or {})
    trainers = {name: device for name, device in selected.items() if name not in spare}
    needed = _count_needed(request, trainers)
    if selects_once := not names and not _can_join(request):
        trainers = _prefer_online(trainers, needed)
    devices = trainers | (select_devices(wire, spare, {}) if spare else {})
    dataset = request.data or dataset_name(request)
    note = NoticeReporter.of(tell, fallback=print_note, records_info=False)
    packed = pack_project(
        project,
        [dataset],
        note,
        must_train=True,
        hyperparams=request.hyperparams,
        installed=_list_programs(devices),
    )
    if packed.left_out_warning:
        note.warn(packed.left_out_warning, code=NoticeCode.LEFT_OUT)
    if packed.uses_data_folder and selects_once:
        others = _omit_empty_built_in_devices(note, request, dataset, trainers)
        if len(others) < len(trainers):
            devices = {name: devices[name] for name in (*others, *spare)}
            trainers, needed = others, _count_needed(request, others)
            names = [name for name, device in others.items() if PROJECTS in device.runtimes]
            request = request.replace(labels=None, participants=tuple(names))
    if packed.uses_data_folder:
        _warn_missing_dataset(note, dataset, devices)
    progress = ApprovalProgress(packed.digest, devices, needed, tests, spare)
    require_possible(packed, progress)
    request = request.replace(
        model_uri=request.model_uri or packed.name, task_wasm_image=packed.image
    )
    if packed.values:
        request = request.replace(hyperparams=dict(packed.values))
    return TrainingDelivery(request, packed, progress, list(trainers))


def _count_needed(request: PartialRequest, trainers: Mapping[str, Presence]) -> int:
    """Return the number of trainers that must have approved a project before its first round."""
    everyone = len(request.participants) or _count_online(trainers)
    quorum = request.at_least or request.k_of_n or everyone
    minimums = (quorum, request.sum_of, request.participants_per_round)
    return max(count for count in minimums if isinstance(count, int))


def _omit_empty_built_in_devices(
    note: NoticeReporter, request: PartialRequest, dataset: str, trainers: dict[str, Presence]
) -> dict[str, Presence]:
    """Omit the devices of `roost up` that lack a dataset, if the other trainers suffice.

    An enrolled device stays, because its owner may add the data when they approve the project.
    """
    empty = sorted(n for n, d in trainers.items() if d.built_in and dataset not in d.mounts)
    others = {name: device for name, device in trainers.items() if name not in empty}
    receivers = sum(PROJECTS in device.runtimes for device in others.values())
    if not empty or receivers < _count_needed(request, others):
        return trainers
    note(f"leaving out the server's built-in {abbreviate_names(empty)}: no dataset {dataset!r}")
    return others


def _list_programs(devices: Mapping[str, Presence]) -> set[str]:
    return {name for device in devices.values() for name in device.programs}


def _can_join(request: PartialRequest) -> bool:
    return bool(request.experiment_id) and has_readiness_rule(request)


def _check_before_review(request: PartialRequest) -> None:
    """Reject an invalid request before any owner is asked to review its project."""
    if request.task_wasm_image:
        raise UsageError("specify either a project folder, or --program and --image")
    preview = request.replace(
        task_wasm_image=UNPACKED_IMAGE, model_uri=None, participants_per_round=None
    )
    check_feature_conflicts(preview.replace(model_uri=request.model_uri))
    build_request(
        ExperimentStart if request.experiment_id else RoundStart, PLACEHOLDERS | preview.fields
    )


def _warn_missing_dataset(
    note: NoticeReporter, dataset: str, devices: Mapping[str, Presence]
) -> None:
    """Warn before the review, since another dataset needs another approval.

    It is not an error yet, because owners may add the data when they approve the project.
    """
    online = {name: d for name, d in devices.items() if d.status is PresenceStatus.ONLINE}
    lacking = sorted(name for name, device in online.items() if dataset not in device.mounts)
    if not lacking:
        return
    holders = sorted(online.keys() - lacking)
    example = f" {','.join(holders)}" if 0 < len(holders) <= _MAX_NAMES_SUGGESTED else ""
    offered = sorted({mount for device in online.values() for mount in device.mounts} - {dataset})
    note.warn(
        f"there is no dataset {dataset!r} on {abbreviate_names(lacking)}, so "
        "fl.data_folder will fail there. Ask the owners to run `roost data add FOLDER "
        f"--dataset {dataset}`, select devices with --on{example}, or select another dataset with "
        "--dataset (in Python, `participants` and `data`)"
        + (f"; available: {abbreviate_names(offered)}" if offered else "")
    )


def _prefer_online(devices: dict[str, Presence], needed: int) -> dict[str, Presence]:
    """Omit the offline devices if the others suffice, so that no delivery waits for them."""
    online = {name: d for name, d in devices.items() if d.status is PresenceStatus.ONLINE}
    return online if sum(PROJECTS in d.runtimes for d in online.values()) >= needed else devices


def _count_online(devices: Mapping[str, Presence]) -> int:
    """Return the number of online devices that can receive a project, but at least 1."""
    return (
        sum(d.status is PresenceStatus.ONLINE and PROJECTS in d.runtimes for d in devices.values())
        or 1
    )


def print_note(text: str) -> None:
    """Print progress for an SDK user, who could otherwise wait for days without knowing why."""
    print(escape_control_characters(text), file=sys.stderr, flush=True)
