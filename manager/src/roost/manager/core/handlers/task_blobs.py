"""Durable copies of the blobs that users upload for tasks that have to wait (TASK-317 ff.).

The uploader is a command, which exits. The manager therefore takes over as the owner for as long
as a task, a service or a schedule names the blob.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.effects import DeleteBlobs, SyncBlobs
from roost.manager.core.rolling_update_planning import RollingUpdate
from roost.manager.core.schedule_planning import Schedule
from roost.manager.core.services.fallbacks import with_fallbacks
from roost.manager.core.states import (
    SCHEDULE,
    TASK,
    TASK_BLOB,
    UPDATE,
    WAITING,
    TaskBlob,
    WaitingTask,
)
from roost.manager.core.task.model import Task
from roost.protocol.task.projects import BUNDLE_FILE
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import DELIVERY_IMAGE
from roost.protocol.task.state import TaskStatus
from roost.protocol.task.topics import OPERATOR

_INPUT_PREFIX: Final = f"{OPERATOR}/"
_IMAGE: Final = re.compile(rf"blob:{_INPUT_PREFIX}([0-9a-f]{{64}})")


def store_new(changes: ManagerChanges) -> None:
    """Request copies of the blobs that the current event has made the manager responsible for."""
    tasks: list[Task] = [task for _, task in changes.written(TASK) if task and _may_wait(task)]
    others = _requests_of(
        [state for _, state in changes.written(WAITING) if state],
        [state for _, state in changes.written(SCHEDULE) if state],
        [state for _, state in changes.written(UPDATE) if state],
    )
    needed = _find_blobs([*(task.request for task in tasks), *others])
    new = {id_: blob for id_, blob in needed.items() if changes.get(TASK_BLOB, id_) is None}
    for task in tasks:  # A repeated delivery may bring attachments that the first one omitted.
        is_delivery = task.request.image == DELIVERY_IMAGE and task.group is None
        if is_delivery and changes.previous(TASK, task.id) is None:
            new |= _find_blobs([task.request])
    _sync(changes, new)


def sync_all(changes: ManagerChanges) -> None:
    """Republish the blobs that the broker has lost, and copy those that the manager lacks."""
    tasks = filter(_may_wait, changes.open_tasks())
    _sync(changes, {**changes.all(TASK_BLOB), **_find_needed(changes, tasks)})


def delete_unused(changes: ManagerChanges) -> None:
    """Delete the copies that no task, service, rollback or schedule needs."""
    stored: dict[str, TaskBlob] = dict(changes.all(TASK_BLOB))
    if stored and (unused := stored.keys() - _find_needed(changes, changes.open_tasks()).keys()):
        for sha256 in unused:
            changes.put(TASK_BLOB, sha256, None)
            del stored[sha256]
        changes.emit(DeleteBlobs(*_split(stored)))


def _may_wait(task: Task) -> bool:
    """Return whether a device may fetch a task's blobs long after their upload."""
    request = task.request
    return task.status is TaskStatus.QUEUED or request.is_service or request.image == DELIVERY_IMAGE


def _find_needed(changes: ManagerChanges, tasks: Iterable[Task]) -> dict[str, TaskBlob]:
    others = _requests_of(
        changes.all(WAITING).values(), changes.all(SCHEDULE).values(), changes.all(UPDATE).values()
    )
    return _find_blobs([*with_fallbacks(tasks), *others])


def _requests_of(
    waiting: Iterable[WaitingTask], schedules: Iterable[Schedule], updates: Iterable[RollingUpdate]
) -> Iterator[TaskRequest]:
    yield from (entry.task.request for entry in waiting)
    yield from (schedule.request for schedule in schedules)
    for update in updates:
        yield from (update.request, update.before)


def _find_blobs(requests: Iterable[TaskRequest]) -> dict[str, TaskBlob]:
    """Return the users' blobs that requests name as inputs or images, by SHA-256."""
    blobs: dict[str, TaskBlob] = {}
    for request in requests:
        for image in request.images:
            if match := _IMAGE.fullmatch(image):
                blobs.setdefault(match[1], TaskBlob())
        for item in request.inputs:
            if item.blob is not None and item.blob.startswith(_INPUT_PREFIX):
                is_bundle = request.image == DELIVERY_IMAGE and item.name == BUNDLE_FILE
                sha256 = item.blob.removeprefix(_INPUT_PREFIX)
                if is_bundle or sha256 not in blobs:
                    blobs[sha256] = TaskBlob(is_bundle)
    return blobs


def _sync(changes: ManagerChanges, blobs: Mapping[str, TaskBlob]) -> None:
    for sha256, blob in blobs.items():
        if blob != changes.get(TASK_BLOB, sha256):
            changes.put(TASK_BLOB, sha256, blob)
    if blobs:
        changes.emit(SyncBlobs(*_split(blobs)))


def _split(blobs: Mapping[str, TaskBlob]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the digests of the plain blobs, and those of the projects' bundles."""
    plain = tuple(sha256 for sha256, blob in blobs.items() if not blob.is_bundle)
    return plain, tuple(sha256 for sha256, blob in blobs.items() if blob.is_bundle)
