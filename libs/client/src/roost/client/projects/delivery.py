"""Sending a project to devices through the broker, and waiting for their owners (PROJ-030 ff.)."""

import base64
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.client.errors import UsageError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import OPERATOR, BrokerConnection, decode_received
from roost.client.projects.approvals import ApprovalProgress
from roost.client.projects.packing import PackedProject
from roost.client.scratch import scratch_directory
from roost.client.state.queries import list_labeled_presences
from roost.client.state.service_faults import Notify
from roost.client.state.waiting import REVIEW_HINT
from roost.client.state.watch import subscribe_task, task_changes
from roost.client.step_errors import raise_client_errors
from roost.protocol.round.planning.approvals import PENDING, Approval, ApprovalQuorum
from roost.protocol.task.compatibility import find_incompatibility
from roost.protocol.task.presence import Presence
from roost.protocol.task.projects import BUNDLE_FILE
from roost.protocol.task.request import MAX_DEADLINE_S, TaskInput, TaskRequest
from roost.protocol.task.runtimes import DELIVERY_IMAGE, PROJECTS
from roost.protocol.task.script_names import SIGNATURE_FILE
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import LAUNCH, PRESENCE, STATE
from roost.wire.ids import derive_id

_ACCEPT_TIMEOUT_S: Final = 30.0
_BATCH_S: Final = 0.25


def select_devices(
    wire: BrokerConnection, names: Sequence[str], labels: Mapping[str, str]
) -> dict[str, Presence]:
    """Return the named devices or, without names, all that have the labels and accept tasks.

    Raises:
        UsageError: If a name is unknown, or no device matches.
    """
    known = {device.proplet_id: device for device in list_labeled_presences(wire)}
    if unknown := [name for name in names if name not in known]:
        raise UsageError(f"unknown proplet {unknown[0]}; `roost device list` shows all proplets")
    matching = [
        name
        for name, device in known.items()
        if device.has_labels(labels)
        and not (device.draining or find_incompatibility(device, wire.releases))
    ]
    if not (names or matching):
        raise UsageError("no proplet matches the request; `roost device list` shows all proplets")
    return {name: known[name] for name in names or matching}


def deliver_project(
    wire: BrokerConnection, project: PackedProject, progress: ApprovalProgress, note: Notify
) -> None:
    """Send a project to the devices of `progress`, and return once enough of them are ready.

    Raises:
        RoostError: If too few can become ready. The message gives each device's reason.
        WaitTimeoutError: If the project's approval timeout passes first.
    """
    task_id = send_project(wire, project, progress)
    tasks = {derive_id(task_id, name): name for name in progress.devices}
    wire.subscribe(PRESENCE.filter, STATE.filter)
    try:
        _await_approvals(wire, project, progress, tasks, note)
    finally:
        wire.unsubscribe(PRESENCE.filter, STATE.filter)


def send_project(wire: BrokerConnection, project: PackedProject, progress: ApprovalProgress) -> str:
    """Launch the task that delivers a project to the devices of `progress`, and return its id."""
    require_possible(project, progress)
    task_id = generate_id("deliver")
    receivers = [name for name, device in progress.devices.items() if PROJECTS in device.runtimes]
    _upload_attachments(wire, project, [progress.devices[name] for name in receivers])
    request = TaskRequest(
        task_id=task_id,
        image=DELIVERY_IMAGE,
        proplets=tuple(receivers),
        inputs=_upload(wire, project),
        deadline_s=MAX_DEADLINE_S,
        retries=2,
    )
    subscribe_task(wire, task_id, retained=False)
    wire.publish(LAUNCH.template, request)
    next(task_changes(wire, task_id, _ACCEPT_TIMEOUT_S))
    wire.unsubscribe(STATE.format(task_id=task_id))
    return task_id


def _upload_attachments(
    wire: BrokerConnection, project: PackedProject, devices: Sequence[Presence]
) -> None:
    """Publish a project's attachments, unless all devices have them (PROJ-061)."""
    if project.attachments is None:
        return
    digest = project.attachments.manifest.digest
    if all(any(item.attachments == digest for item in d.projects or ()) for d in devices):
        return
    for sha256, file in project.attachments.paths.items():
        if wire.upload_blob(file, expiry_s=MAX_DEADLINE_S).digest != sha256:
            raise UsageError(f"{file} changed while it was being sent; repeat the request")


def _upload(wire: BrokerConnection, project: PackedProject) -> tuple[TaskInput, ...]:
    with scratch_directory(len(project.bundle), wire.scratch) as folder:
        (folder / project.name).write_bytes(project.bundle)
        manifest = wire.upload_blob(folder / project.name, expiry_s=MAX_DEADLINE_S)
    bundle = TaskInput(name=BUNDLE_FILE, blob=f"{OPERATOR}/{manifest.digest}")
    if project.signature is None:
        return (bundle,)
    return bundle, TaskInput(
        name=SIGNATURE_FILE, base64=base64.b64encode(project.signature).decode()
    )


def _await_approvals(
    wire: BrokerConnection,
    project: PackedProject,
    progress: ApprovalProgress,
    tasks: Mapping[str, str],
    note: Notify,
) -> None:
    def check() -> tuple[Mapping[str, Approval], str]:
        return progress.states, f"project {project}: {progress.describe()}"

    record, has_hint = partial(_record, progress=progress, tasks=tasks), False
    for line, states in await_quorum(
        wire, progress.quorum, record, check, lambda _: project.approval_timeout_s
    ):
        note(line)
        if PENDING in states.values() and not has_hint:
            note(REVIEW_HINT)
            has_hint = True


def await_quorum(
    wire: BrokerConnection,
    quorum: ApprovalQuorum,
    record: Callable[[ReceivedMessage], None],
    check: Callable[[], tuple[Mapping[str, Approval], str]],
    timeout_of: Callable[[Mapping[str, Approval]], float],
) -> Iterator[tuple[str, Mapping[str, Approval]]]:
    """Yield each new summary with its states, until enough owners have approved.

    Args:
        wire: The connection, which has subscribed to the presences and the tasks' states.
        quorum: The devices that must be ready.
        record: Receives each message.
        check: Returns the progress of each device, and its summary.
        timeout_of: Returns the seconds after which the wait expires in those states.

    Raises:
        RoostError: If too few devices can become ready, or the wait expires.
    """
    sent_at = short_at = time.monotonic()  # the last time at which too few devices were ready
    shown, is_over = "", False
    while not is_over:
        until = time.monotonic() + _BATCH_S
        while (now := time.monotonic()) < until and (received := wire.next(until - now)):
            record(received)
        states, line = check()
        short_at = short_at if quorum.is_met(states) else now
        with raise_client_errors():
            is_over = quorum.is_wait_over(
                states,
                line,
                waited_s=now - sent_at,
                met_s=now - short_at,
                timeout_s=timeout_of(states),
            )
        if line != shown:
            yield (shown := line), states


def _record(
    received: ReceivedMessage, progress: ApprovalProgress, tasks: Mapping[str, str]
) -> None:
    if (device := decode_received(PRESENCE, received, Presence)) is not None:
        progress.update(device)
    task = decode_received(STATE, received, TaskState)
    if task is None or task.task_id not in tasks:
        return
    if not task.state.final:
        progress.delays[tasks[task.task_id]] = task.message
    elif task.state is not TaskStatus.SUCCEEDED:
        progress.failures[tasks[task.task_id]] = task.message or task.state.value


def require_possible(project: PackedProject, progress: ApprovalProgress) -> None:
    """Raise `RoostError` if too few devices can become ready."""
    with raise_client_errors():
        summary = f"project {project}: {progress.describe()}"
        progress.quorum.require_possible(progress.states, summary)
