"""Reconciliation of running services with those declared in binding files."""

from collections.abc import Container
from dataclasses import replace
from functools import partial
from hashlib import sha256

from roost.manager.core.bindings.model import ServiceRule
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.input_pinning import unpinned
from roost.manager.core.events import BindingsRead, RequestReceived
from roost.manager.core.handlers.requests import cancel, has_task_ended, launch
from roost.manager.core.handlers.workloads_state import current_workloads_state, record_rejection
from roost.manager.core.services.selection import is_same_version, placement_of
from roost.manager.core.states import DECLARATION, LAUNCH, SINGLETON_ID, WAITING, WORKLOADS
from roost.manager.core.task.model import Task
from roost.protocol.task.services.rolling_update import UpdateState
from roost.protocol.task.topics import WORKLOADS_RELOAD
from roost.protocol.task.workloads import ServiceResult
from roost.wire.refusal import RejectedError

_TOPIC = WORKLOADS_RELOAD.template
REMOVED_MESSAGE = "its [[service]] table was removed from the binding files"
_NEEDS_RELOAD = "its table selects other devices; run `roost workload reload` to apply that"
_NEEDS_EDIT = "fix its table, or set a new `update.id` there to retry this version"
_OVERRIDDEN = "it runs the version of a later request; edit its table to replace that"


def sync_with_bindings(changes: ManagerChanges, event: BindingsRead) -> None:
    """Launch or update the services that binding files declare, and cancel removed ones.

    A service that a user cancelled stays cancelled when the manager restarts, but an explicit
    reload launches it again.
    """
    rules = event.bindings.services
    # Delay the message about a rejection, which would answer the reload without its results.
    state = current_workloads_state(changes)
    changes.put(WORKLOADS, SINGLETON_ID, replace(state, published_at=event.at) if rules else state)
    removed = _cancel_removed(changes, {rule.name for rule in rules}, event.at)
    results = [_apply(changes, rule, event) for rule in rules]
    results += [
        ServiceResult(name=name, result="stopped", message=REMOVED_MESSAGE) for name in removed
    ]
    state = replace(current_workloads_state(changes), services=tuple(results))
    changes.put(WORKLOADS, SINGLETON_ID, state)


def _apply(changes: ManagerChanges, rule: ServiceRule, event: BindingsRead) -> ServiceResult:
    """Launch or update one declared service, and return the result."""
    result = partial(ServiceResult, name=rule.name)
    before = changes.get(LAUNCH, f"{_TOPIC} {rule.name}")
    digest = sha256(rule.payload).hexdigest()
    is_same = before is not None and before.sha256 == digest
    service = None if has_task_ended(changes, rule.name) else changes.task(rule.name)
    if is_same and service is not None:
        return _unchanged_result(service, rule, digest)
    if event.reload_id is None:
        if is_same:
            return result(result="stopped")
        if service is not None and _was_refused_before_upgrade(changes, service, rule):
            return result(result="refused", message=_NEEDS_RELOAD)
    request = RequestReceived(event.at, _TOPIC, rule.payload)
    try:
        launch(changes, request, _TOPIC, rule.name, (rule.request,))
    except RejectedError as error:
        record_rejection(changes, error, f"service '{rule.name}' ({rule.where})", event.at)
        return result(result="refused", message=f"{rule.where}: {error}")
    return result(result="started" if service is None else "updating")


# Stored: 0.3.0
def _was_refused_before_upgrade(changes: ManagerChanges, service: Task, rule: ServiceRule) -> bool:
    """Return whether a table changes a service's devices, which earlier releases refused."""
    moves = placement_of(rule.request) != placement_of(service.request)
    return moves and not service.pinned and changes.get(DECLARATION, service.id) is None


def _unchanged_result(service: Task, rule: ServiceRule, digest: str) -> ServiceResult:
    """Describe a service whose table is unchanged, but which may run another version."""
    result = partial(ServiceResult, name=service.id)
    state = service.update.state if service.update else None
    if state is UpdateState.UPDATING:
        return result(result="updating")
    if service.launch is not None and service.launch.sha256 != digest:
        if service.launch.topic == _TOPIC or state is UpdateState.ROLLED_BACK:
            return result(result="rolled_back", message=_NEEDS_EDIT)
        # Stored: 0.3.0
        # Earlier releases recorded a mere restart as the service's launch.
        moved = placement_of(rule.request) != placement_of(service.request)
        if moved or not is_same_version(rule.request, unpinned(service.request)):
            return result(result="unchanged", message=_OVERRIDDEN)
    return result(result="unchanged")


def _cancel_removed(changes: ManagerChanges, names: Container[str], at: float) -> list[str]:
    """Cancel the services whose tables were removed, and return their names."""
    waiting: list[Task] = [entry.task for entry in changes.all(WAITING).values()]
    removed = []
    for task in (*changes.open_tasks(), *waiting):
        is_of_file = task.request.is_service and task.launch and task.launch.topic == _TOPIC
        if is_of_file and task.group is None and task.id not in names:
            cancel(changes, task, REMOVED_MESSAGE, at)
            changes.put(LAUNCH, f"{_TOPIC} {task.id}", None)  # It starts if its table returns.
            removed.append(task.id)
    return removed
