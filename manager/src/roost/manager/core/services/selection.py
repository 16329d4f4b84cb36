"""Matching of devices against a service's declaration."""

from collections.abc import Iterable

from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.dispatcher import incompatibility_reason
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.states import INACTIVE_MEMBER, KNOWN_PROPLET
from roost.manager.core.task.model import Task, is_id_reusable
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import derive_id


def placement_of(request: TaskRequest) -> tuple[object, ...]:
    """Return the fields of a request that select its devices."""
    return request.proplet, request.proplets, request.selector


def is_same_version(first: TaskRequest, second: TaskRequest) -> bool:
    """Return whether two requests run the same image with the same settings."""
    second = second.model_copy(update={"task_id": first.task_id})
    return (first.image, first.spec()) == (second.image, second.spec())


def enrolled_proplet(changes: ManagerChanges, name: str) -> Proplet | None:
    """Return a proplet with its latest presence, or None if it is unknown or revoked."""
    known = changes.get(KNOWN_PROPLET, name)
    if known is None:
        return None
    proplet = changes.proplet(name)
    if proplet and proplet.presence:
        return proplet
    return Proplet(name, known.card, operator_labels=known.operator_labels)


def is_selected(changes: ManagerChanges, request: TaskRequest, name: str) -> bool:
    """Return whether a request names a device, or selects it by its labels."""
    if isinstance(request.proplets, tuple):
        return name in changes.named_proplets(request.proplets)
    proplet = enrolled_proplet(changes, name)
    return proplet is not None and proplet.matches_selector(request.selector)


def may_join(changes: ManagerChanges, request: TaskRequest, name: str, at: float) -> bool:
    """Return whether a device is not a member of a service, but qualifies as one."""
    member_id = derive_id(request.task_id, name)
    task = changes.task(member_id)
    if (task and not is_id_reusable(task)) or changes.get(INACTIVE_MEMBER, member_id):
        return False
    if isinstance(request.proplets, tuple):
        return is_selected(changes, request, name)
    proplet = enrolled_proplet(changes, name)
    return (
        proplet is not None
        and proplet.meets_requirements(request, changes.components)
        and (request.proplets == "all" or proplet.is_selectable(at))
    )


def is_compatible(changes: ManagerChanges, request: TaskRequest, name: str, at: float) -> bool:
    """Return whether a device is enrolled and not known to be unable to run a request."""
    proplet = enrolled_proplet(changes, name)
    return proplet is not None and incompatibility_reason(changes, request, proplet, at) is None


def candidates(changes: ManagerChanges, request: TaskRequest) -> Iterable[str]:
    """Return the devices that a request names, or else the whole fleet."""
    named = request.proplets
    return named if isinstance(named, tuple) else changes.all(KNOWN_PROPLET)


def select_for_update(
    changes: ManagerChanges, service: Task, request: TaskRequest, at: float
) -> tuple[list[str], list[str]]:
    """Return the ids of the member tasks that a new version keeps, and of those that it adds."""
    kept = [
        task.id
        for task in changes.open_group_members(service)
        if is_selected(changes, request, task.request.proplet or "")
    ]
    if request.proplets == "online" and placement_of(request) == placement_of(service.request):
        return kept, []
    added = [
        derive_id(service.id, name)
        for name in candidates(changes, request)
        if may_join(changes, request, name, at)
        and (isinstance(request.proplets, tuple) or is_compatible(changes, request, name, at))
    ]
    if isinstance(count := request.proplets, int):
        return kept[:count], added[: max(0, count - len(kept))]
    return kept, added
