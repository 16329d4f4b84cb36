"""Handlers for the results of resolving, inspecting and offering images."""

from collections.abc import Iterator

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import dispatch_or_report_waiting, record_image_format
from roost.manager.core.dispatch.images import is_waiting_for_image, may_use_image
from roost.manager.core.events import (
    ImageInspected,
    ImageNotOffered,
    ImageOffered,
    ImageResolved,
    ImageUnresolved,
)
from roost.manager.core.handlers import rolling_updates
from roost.manager.core.states import (
    OFFERED,
    RESOLVING,
    TASK,
    UPDATE,
    ImageInspection,
    OfferedImage,
)
from roost.manager.core.task.model import ImageDigestResolved, ImageMissing, Task
from roost.protocol.task.state import TaskStatus


def on_image_resolved(changes: ManagerChanges, event: ImageResolved) -> None:
    """Pin the tasks that awaited an image lookup to its digest, and try to dispatch them."""
    for task, reference in _waiting(changes, event.id):
        resolved = changes.advance_task(task, ImageDigestResolved(event.at, reference, event.image))
        dispatch_or_report_waiting(changes, resolved, event.at)
    _notify_update(changes, event.id, event.image, "", event.at)
    changes.put(RESOLVING, event.id, None)
    changes.emit(note("image.resolved", image=event.image))


def on_image_resolution_failed(changes: ManagerChanges, event: ImageUnresolved) -> None:
    """Fail queued tasks that need an unresolvable image, and remove it from other tasks' images."""
    for task, reference in _waiting(changes, event.id):
        is_requested = reference in task.request.images  # False if it was replaced since
        if (
            is_requested
            and task.status is TaskStatus.QUEUED
            and may_use_image(changes, task, reference)
        ):
            changes.advance_task(task, ImageMissing(event.at, event.reason, event.message))
        else:
            changes.advance_task(task, ImageDigestResolved(event.at, reference, None))
    _notify_update(changes, event.id, None, event.message, event.at)
    changes.put(RESOLVING, event.id, None)


def _notify_update(
    changes: ManagerChanges, id_: str, image: str | None, why: str, at: float
) -> None:
    lookup = changes.get(RESOLVING, id_)
    if lookup is not None and lookup.update is not None:
        rolling_updates.on_digest_lookup_finished(changes, lookup, image, why, at)


def _waiting(changes: ManagerChanges, id_: str) -> Iterator[tuple[Task, str]]:
    """Yield each open task that waits for a digest lookup, with the image reference.

    The result of a lookup may arrive twice, or late.
    """
    lookup = changes.get(RESOLVING, id_)
    for task_id in lookup.tasks if lookup is not None else ():
        task = changes.get(TASK, task_id)
        if lookup is not None and task is not None:
            yield task, lookup.image


def on_image_inspected(changes: ManagerChanges, event: ImageInspected) -> None:
    """Record an image's format, and continue the tasks and rolling updates that waited for it."""
    inspection = ImageInspection(event.at, was_read=event.is_component is not None)
    record_image_format(changes, event.image, inspection, is_component=bool(event.is_component))
    for task in sorted(_queued(changes, event.image), key=lambda task: -task.request.priority):
        dispatch_or_report_waiting(changes, task, event.at)
    for id_ in list(changes.all(UPDATE)):
        rolling_updates.advance_update(changes, id_, event.at)


def on_image_published(changes: ManagerChanges, event: ImageOffered) -> None:
    """Mark an image as available from the broker and dispatch the tasks that waited for it."""
    before = changes.get(OFFERED, event.image)
    if before is None:
        return  # withdrawn since, or missing from this manager's state
    changes.put(OFFERED, event.image, OfferedImage(event.at, ready=True, blobs=event.blobs))
    if before.ready:
        return
    changes.emit(note("image.offered", image=event.image))
    for task in _queued(changes, event.image):
        dispatch_or_report_waiting(changes, task, event.at)


def on_image_publish_failed(changes: ManagerChanges, event: ImageNotOffered) -> None:
    """Fail the tasks that waited for an image that could not be published to the broker.

    The next task that needs the image triggers a new attempt.
    """
    for task in _queued(changes, event.image):
        if is_waiting_for_image(changes, task, event.image):
            changes.advance_task(task, ImageMissing(event.at, event.reason, event.message))
    changes.put(OFFERED, event.image, None)
    rolling_updates.on_image_publish_failed(changes, event.image, event.message, event.at)
    changes.emit(note("image.not_offered", "warning", event.reason.value, why=event.message))


def _queued(changes: ManagerChanges, image: str) -> list[Task]:
    return [
        task
        for task in changes.open_tasks()
        if task.status is TaskStatus.QUEUED and image in task.request.images
    ]
