"""The earlier versions that a stream service retains until it has handled messages (TASK-208)."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.rolling_update_planning import RollingUpdate
from roost.manager.core.services.selection import is_same_version
from roost.manager.core.states import UPDATE
from roost.manager.core.task.model import ServiceVersion, Task
from roost.protocol.task.request import TaskRequest


def fallbacks_after(service: Task, update: RollingUpdate) -> tuple[ServiceVersion, ...]:
    """Return the versions that a service retains once an update is complete.

    These are the previous version and, if that has handled no message either, the oldest one.
    """
    new = update.request
    if new.stream is None:
        return ()
    if not is_same_version(update.before, new):
        return (*service.fallbacks[:1], ServiceVersion(update.before, update.before_launch))
    devices = {"proplets": new.proplets, "selector": new.selector}
    return tuple(
        replace(version, request=version.request.model_copy(update=devices))
        for version in service.fallbacks
    )


def members_with_declared_version(changes: ManagerChanges, service: Task) -> list[Task]:
    """Return a service's tasks on the devices that have its declared version."""
    members = [service] if service.pinned else changes.open_group_members(service)
    return [task for task in members if is_same_version(service.request, task.request)]


def forget_if_handled_anywhere(changes: ManagerChanges, service: Task) -> None:
    """Drop the earlier versions of a service that is about to be updated, if it is proven."""
    if any(task.has_handled for task in members_with_declared_version(changes, service)):
        changes.store_task(replace(service, fallbacks=()))


def forget_unneeded(changes: ManagerChanges) -> None:
    """Drop the earlier versions of the services that have handled a message on every device."""
    for service in changes.open_tasks():
        if service.fallbacks and changes.get(UPDATE, service.id) is None:
            members = members_with_declared_version(changes, service)
            if members and all(task.has_handled for task in members):
                changes.store_task(replace(service, fallbacks=()))


def with_fallbacks(tasks: Iterable[Task]) -> Iterator[TaskRequest]:
    """Yield the requests of tasks, and of the versions that they may roll back to."""
    for task in tasks:
        yield task.request
        yield from (version.request for version in task.fallbacks)
