"""Listing, launching, watching and cancelling tasks."""

import os
import warnings
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from roost.chassis.received_message import ReceivedMessage
from roost.client.consents import await_consent
from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.formatting.reporter import log_notice
from roost.client.formatting.text_table import TabularList
from roost.client.ids import generate_id, require_id
from roost.client.mqtt.connection import (
    BrokerConnection,
    await_state,
    decode_received,
    get_retained,
)
from roost.client.project_requests import UNPACKED_IMAGE, deliver_for_task, print_note
from roost.client.projects.packing import Project, names_folder
from roost.client.requests import task_placement, task_sums
from roost.client.requests.consent_needs import track_task_consent
from roost.client.requests.defaults import build_request, check_image_reference
from roost.client.requests.unknown_fields import check_request_fields
from roost.client.rounds import (
    LOOKUP_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    ConnectionFactory,
    watch_existing,
)
from roost.client.state.queries import list_labeled_presences, task_states
from roost.client.state.service_faults import Notify
from roost.client.state.status_reader import raise_if_rejected
from roost.client.state.stream_permissions import denied_topics_warning
from roost.client.state.watch import subscribe_task, task_changes
from roost.protocol.task.request import CancelTask, RerunTask, TaskRequest
from roost.protocol.task.state import TaskState, TaskStatus
from roost.protocol.task.topics import (
    CANCEL,
    LAUNCH,
    RERUN,
    RESEND,
    SCHEDULE_RUN,
    STATE,
    WORKLOADS_STATE,
)
from roost.protocol.task.workloads import WorkloadsState
from roost.wire.topic_syntax import find_topic_error, has_wildcard

_COLUMNS: Mapping[str, Callable[[TaskState], object]] = {
    "task_id": lambda task: task.task_id,
    "state": lambda task: task.state.value,
    "proplet": lambda task: task.proplet,
    "seconds": lambda task: task.durations.running_s,
    "message": lambda task: task.message,
}


def parse_task(fields: dict[str, Any]) -> TaskRequest:
    """Build a task request, generating any missing IDs. Raise `UsageError` if it is invalid."""
    check_request_fields(fields, TaskRequest.known_fields())
    fields = {**fields, "task_id": require_id("task", fields.get("task_id") or generate_id("t"))}
    if isinstance(policy := fields.get("update"), Mapping):
        fields["update"] = {"id": generate_id("u"), **policy}
    check_image_reference(fields.get("image"))
    return build_request(TaskRequest, fields)


def prepare_task(
    wire: BrokerConnection,
    request: TaskRequest,
    tell: Notify | None,
    *,
    prefer_sum: bool = False,
    project: Project | None = None,
) -> tuple[TaskRequest, bool]:
    """Check a task against the site, and apply the device owners' requirements.

    Args:
        wire: The broker connection.
        request: The result of `parse_task`.
        tell: Receives notes and warnings. None logs them, or issues them as Python warnings.
        prefer_sum: Use a secure sum if any device requires one, instead of only if all do.
        project: A project to deliver first, which replaces the request's image.

    Returns:
        The request to send, and whether it updates a long-running task that has not ended.

    Raises:
        RoostError: If the ID is taken, or the task is bound to fail.
    """
    warn_of_denied_topics(wire, request, tell or partial(warnings.warn, stacklevel=5))
    earlier = get_task_state(wire, request.task_id)
    is_update = earlier is not None and request.update is not None and not earlier.state.final
    if earlier is not None and not is_update and not can_reuse_task_id(request, earlier):
        hint = "replace it with --update, or " if request.is_service else ""
        raise RoostError(
            f"task {request.task_id} was launched before ({earlier.state}); {hint}choose another id"
        )
    if project is not None:
        request = deliver_for_task(wire, request, project, tell)
    elif request.mounts and (consent := track_task_consent(request, list_labeled_presences(wire))):
        await_consent(wire, consent, f"task {request.task_id}", tell or print_note)
    if is_update:
        return request, True
    note, devices = tell or log_notice, list_labeled_presences(wire)
    request = task_sums.use_secure_sum_if_required(note, devices, request, prefer_sum=prefer_sum)
    task_sums.require_enough_devices(request)
    task_sums.require_partners(wire, devices, request)
    unknown = task_placement.unknown_devices_warning(devices, request)
    if warning := unknown or task_placement.skipped_devices_warning(devices, request):
        note(warning)
    return request, False


def warn_of_denied_topics(wire: BrokerConnection, request: TaskRequest, warn: Notify) -> None:
    """Warn if the site's ACL denies devices a topic of a task's stream or inputs."""
    if request.stream is not None or any(item.topic for item in request.inputs):
        workloads = get_retained(wire, WORKLOADS_STATE, WorkloadsState)
        if warning := denied_topics_warning(request, workloads):
            warn(warning)


def cancel_task(wire: BrokerConnection, task_id: str, reason: str, timeout_s: float) -> TaskState:
    """Cancel a task and return its final state.

    Raises:
        NotFound: If the task is unknown.
        WaitTimeoutError: If the task does not end in time.
    """
    task = _require_task(wire, task_id)
    topic = STATE.format(task_id=task_id)
    wire.subscribe(topic)
    wire.publish(CANCEL.format(task_id=task_id), CancelTask(reason=reason))
    if not task.state.final:
        owner = None if task.launch is None else task.launch.requested_by
        wire.raise_unless_owner(owner, f"cancel task '{task_id}'")
    timeout_message = f"task {task_id} has not ended yet"
    return await_state(
        wire, STATE, TaskState, lambda state: state.state.final, timeout_s, timeout_message
    )


def get_task_state(wire: BrokerConnection, task_id: str) -> TaskState | None:
    """Return a task's retained state, or None if the task is unknown."""
    return get_retained(wire, STATE, TaskState, task_id=task_id)


def can_reuse_task_id(request: TaskRequest, earlier: TaskState) -> bool:
    """Return whether a long-running task may reuse an earlier task's ID, because it has ended."""
    return request.is_service and earlier.state.final


def _require_task(wire: BrokerConnection, task_id: str) -> TaskState:
    """Return a task's retained state.

    Raises:
        NotFound: If the task is unknown.
    """
    state = get_task_state(wire, require_id("task", task_id))
    if state is None:
        raise NotFound(f"unknown task {task_id}; run `roost task list` to see all tasks")
    return state


def rerun_task(
    wire: BrokerConnection, task_id: str, new_id: str | None, timeout_s: float
) -> TaskState:
    """Rerun a task, regardless of who launched it, and return the new task's first state.

    Raises:
        NotFound: If the task is unknown.
        RoostError: If the manager no longer has the original request, or the new ID is taken.
        WaitTimeoutError: If no manager responds.
    """
    name = require_id("task", new_id or generate_id("t"))
    request = build_request(RerunTask, {"task_id": name})
    _require_task(wire, task_id)
    # The manager checks whether a task that has ended was long-running, which frees its ID.
    if (earlier := get_task_state(wire, name)) is not None and not earlier.state.final:
        raise RoostError(f"task {name} already exists: choose another id")
    return _launch(wire, name, RERUN.format(task_id=task_id), request, timeout_s)


def run_schedule(wire: BrokerConnection, schedule_id: str, timeout_s: float) -> TaskState:
    """Launch a schedule's task now, in addition to its planned runs, and return its first state.

    Raises:
        RoostError: If the manager rejects the request.
        WaitTimeoutError: If no manager responds.
    """
    name = generate_id("t")
    topic = SCHEDULE_RUN.format(schedule_id=schedule_id)
    return _launch(wire, name, topic, build_request(RerunTask, {"task_id": name}), timeout_s)


def fetch_task_output(
    wire: BrokerConnection, task_id: str, topic: str | None, timeout_s: float
) -> bytes:
    """Ask a device to resend the output of a successful task, and return that output.

    Args:
        wire: The broker connection.
        task_id: The task's ID.
        topic: The output's topic; may be None if the task has a single output.
        timeout_s: How long to wait for the output.

    Raises:
        UsageError: If `topic` is invalid, or is None although there are several outputs.
        RoostError: If the task is unknown, did not succeed, has no outputs, or is past its
            deadline, after which devices discard outputs.
        WaitTimeoutError: If nothing arrives, for example because the device is offline.
    """
    state = _require_task(wire, task_id)
    if state.state is not TaskStatus.SUCCEEDED:
        raise RoostError(f"task {task_id} is {state.state}: only successful tasks have outputs")
    output_topic = _topic_of_output(state, topic)

    def has_come(received: ReceivedMessage) -> bool:
        if received.retain:
            return False
        if workloads := decode_received(WORKLOADS_STATE, received, WorkloadsState):
            raise_if_rejected(task_id, workloads.last_refusal)
        return received.topic == output_topic

    wire.subscribe(output_topic, WORKLOADS_STATE.template)
    resend = partial(wire.publish, RESEND.format(task_id=task_id), b"")
    with wire.repeating(resend):  # A device ignores repetitions while it is sending.
        received = wire.await_message(
            has_come,
            timeout_s,
            f"no output arrived on {output_topic}: {state.proplet} must be online to resend it",
        )
    return wire.resolve_payload(received, timeout_s)


def _launch(
    wire: BrokerConnection, name: str, topic: str, order: TaskRequest | RerunTask, timeout_s: float
) -> TaskState:
    """Publish a request that creates a task, and return the task's first state."""
    subscribe_task(wire, name, retained=False)
    wire.publish(topic, order)
    return next(task_changes(wire, name, timeout_s))


def update_task(
    wire: BrokerConnection, order: TaskRequest, timeout_s: float
) -> Iterator[TaskState]:
    """Update a long-running task and yield its states from the start of the update.

    Args:
        wire: The broker connection.
        order: The request for the new version. Its `update` must have an ID.
        timeout_s: The timeout for the first state.

    Raises:
        RoostError: If the manager rejects the request.
        WaitTimeoutError: If no manager responds.
    """
    update_id = order.update and order.update.id

    def ours(state: TaskState) -> bool:
        return state.update is not None and state.update.id == update_id  # Skip earlier updates.

    subscribe_task(wire, order.task_id)
    wire.publish(LAUNCH.template, order)
    yield from filter(ours, task_changes(wire, order.task_id, timeout_s, answers=ours))


def _topic_of_output(state: TaskState, wanted: str | None) -> str:
    """Validate the requested output topic of a task, defaulting to the task's only output topic."""
    topics = [output.topic for output in state.outputs or ()]
    if wanted is None:
        if len(topics) == 1:
            return topics[0]
        if not topics:
            raise RoostError(f"task {state.task_id} published no outputs")
        raise UsageError(f"task {state.task_id} has several outputs: {', '.join(topics)}")
    if has_wildcard(wanted) or find_topic_error(wanted):
        raise UsageError(f"{wanted!r} is not a valid MQTT topic for a task output")
    # Stored: 0.1.0, whose retained states list no outputs.
    if topics and wanted not in topics:
        raise UsageError(f"task {state.task_id} published on {', '.join(topics)}, not on {wanted}")
    return wanted


@dataclass(frozen=True)
class Tasks:
    """The task API. Call it to list the tasks whose state is still retained."""

    _connect: ConnectionFactory = field(repr=False)

    def __call__(self) -> list[TaskState]:
        """List the tasks whose state is still retained."""
        with self._connect() as wire:
            return TabularList(task_states(wire), _COLUMNS)

    def launch(
        self, image: str | os.PathLike[str] | Project, task_id: str | None = None, **request: object
    ) -> TaskState:
        """Run a program on a proplet, and return the task's first state.

        Args:
            image: The program to run: `blob:…`, `oci://…`, `file:…` or `program:…`. A project
                folder is first sent to the devices, and the call waits for their owners' approval.
            task_id: An unused ID, or the ID of a long-running task that has ended. Generated by
                default.
            **request: Other fields of the task request, such as `proplet`, `args` and `env`. Pass
                `update={}` to replace the long-running task that has this ID.

        Raises:
            UsageError: If the request is invalid.
            RoostError: If the manager rejects the request, or the ID is already used.
            WaitTimeoutError: If no manager responds.
        """
        if not isinstance(image, Project) and (
            isinstance(image, os.PathLike) or names_folder(image)
        ):
            image = Project(image)
        return self.submit({**request, "image": image, "task_id": task_id})

    def submit(self, fields: dict[str, Any], tell: Notify | None = None) -> TaskState:
        """Launch a task from the fields of its request, and pass any warnings to `tell`."""
        project = image if isinstance(image := fields.get("image"), Project) else None
        request = parse_task(fields if project is None else {**fields, "image": UNPACKED_IMAGE})
        with self._connect() as wire:
            request, is_update = prepare_task(wire, request, tell, project=project)
            if is_update:
                return next(update_task(wire, request, RESPONSE_TIMEOUT_S))
            return _launch(wire, request.task_id, LAUNCH.template, request, RESPONSE_TIMEOUT_S)

    def rerun(self, task_id: str, new_id: str | None = None) -> TaskState:
        """Rerun a task, regardless of who launched it, and return the new task's first state.

        Args:
            task_id: The ID of the task to rerun.
            new_id: An unused ID for the new task. Generated by default.

        Raises:
            RoostError: If the manager no longer has the original request, or the new ID is taken.
            WaitTimeoutError: If no manager responds.
        """
        with self._connect() as wire:
            return rerun_task(wire, task_id, new_id, RESPONSE_TIMEOUT_S)

    def watch(self, task_id: str) -> Iterator[TaskState]:
        """Yield a task's state changes as they arrive, ending with its final state.

        Raises:
            NotFound: If the task is unknown.
            NoBroker: If the broker disconnects and does not come back.
        """
        with self._connect() as wire:
            subscribe_task(wire, require_id("task", task_id))
            yield from watch_existing(
                wire, "task", task_id, task_changes(wire, task_id, LOOKUP_TIMEOUT_S)
            )

    def output(self, task_id: str, topic: str | None = None) -> bytes:
        """Return the output of a successful task, which its device resends on request.

        Args:
            task_id: The task's ID.
            topic: The output's topic. Optional if the task has a single output.

        Raises:
            UsageError: If `topic` is invalid, or is omitted although there are several outputs.
            RoostError: If the task is unknown, did not succeed, has no outputs, or is past its
                deadline, after which devices discard outputs.
            WaitTimeoutError: If nothing arrives, for example because the device is offline.
        """
        with self._connect() as wire:
            return fetch_task_output(wire, task_id, topic, RESPONSE_TIMEOUT_S)

    def cancel(self, task_id: str, reason: str = "cancelled") -> TaskState:
        """Cancel a task and return its final state.

        Raises:
            NotFound: If the task is unknown.
            WaitTimeoutError: If the task does not end in time.
        """
        with self._connect() as wire:
            return cancel_task(wire, task_id, reason, RESPONSE_TIMEOUT_S)
