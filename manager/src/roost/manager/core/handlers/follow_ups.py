"""Follow-up runs: launches that the lingering tasks of an earlier launch run (BIND-041 ff.)."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch import secure_sums
from roost.manager.core.handlers import transient_launches
from roost.manager.core.states import LAUNCH, LaunchRecord
from roost.manager.core.task.effects import start_request
from roost.manager.core.task.model import Task
from roost.protocol.task.proplet_requests import FollowUp
from roost.protocol.task.refusals import LAUNCH_TASK
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import Launch, TaskStatus
from roost.wire.ids import derive_id
from roost.wire.refusal import RejectedError

_MAY_DIFFER: Final = ("task_id", "inputs", "outputs", "continues")


def is_lingering(task: Task) -> bool:
    """Return whether a task is on its device, where it accepts follow-up runs."""
    return task.request.lingers and task.status in (TaskStatus.DISPATCHED, TaskStatus.RUNNING)


def launch(
    changes: ManagerChanges, record: str, requests: Sequence[TaskRequest], cause: Launch, at: float
) -> bool:
    """Request a launch's secure sum, and pass each request to the task that it continues.

    Returns:
        False if one of those tasks has ended, or its device is draining. Nothing then runs.

    Raises:
        RejectedError: If the launch may not continue those tasks (launch_task).
    """
    if not cause.transient:
        text = f"'{cause.key}': only a launch by a transient binding can use `continues`; remove it"
        raise RejectedError(LAUNCH_TASK, text)
    first, devices = requests[0], [request.proplet or "" for request in requests]
    found = (changes.task(derive_id(first.continues or "", device)) for device in devices)
    hosts = [task for task in found if task is not None and is_lingering(task)]
    if len(hosts) < len(requests):
        changes.emit(note("launch.skipped", "info", "task_ended", topic=cause.topic, key=cause.key))
        return False
    if any((proplet := changes.proplet(name)) and proplet.draining for name in devices):
        changes.emit(note("launch.skipped", "info", "draining", topic=cause.topic, key=cause.key))
        return False
    continued: LaunchRecord | None = changes.get(
        LAUNCH, f"{record.rpartition(' ')[0]} {first.continues}"
    )
    for host, request in zip(hosts, requests, strict=True):
        is_same_tag = continued is not None and continued.image == request.image
        resolved = {"image": host.request.image} if is_same_tag else {}
        if not _may_continue(host, request.model_copy(update=resolved), cause):
            raise RejectedError(
                LAUNCH_TASK,
                f"'{cause.key}' cannot continue task '{host.id}': a follow-up needs the same user "
                "and binding, and may change only its inline or blob inputs and its "
                "summed output; remove `continues` to start a new task",
            )
    secure_sums.check_device_count(requests)
    secure_sums.check_total_topic(changes, cause.key, first)
    left_s = min(host.deadline_at for host in hosts) - at
    secure_sums.request_sum(
        changes, cause.key, first, devices, left_s, transient=True, is_follow_up=True
    )
    for host, request in zip(hosts, requests, strict=True):
        outputs = secure_sums.with_sum_id(request, cause.key).outputs
        files = {"inputs": request.inputs, "outputs": outputs}
        run = replace(host, request=host.request.model_copy(update=files))
        changes.emit(start_request(run, at, FollowUp(run_id=request.task_id)))
    fields = {"topic": cause.topic, "key": cause.key, "continues": [host.id for host in hosts]}
    changes.emit(note("launch.accepted", "debug", None, tasks=0, **fields))
    transient_launches.add_launch(changes, record, requests)
    return True


def _may_continue(host: Task, request: TaskRequest, cause: Launch) -> bool:
    assert host.launch is not None  # Only a launch derives a task's id from a key and a device.
    same = {name: getattr(host.request, name) for name in _MAY_DIFFER}
    return (
        (host.launch.topic, host.launch.requested_by) == (cause.topic, cause.requested_by)
        and request.lingers
        and not any(item.topic for item in request.inputs)
        and request.model_copy(update=same) == host.request
    )


def release(changes: ManagerChanges, task: Task, at: float) -> None:
    """Let a lingering task end now. If the request is lost, the task ends after `linger_s`."""
    changes.emit(start_request(task, at, FollowUp()))
