"""Selection of the proplets for a group task."""

from dataclasses import replace
from typing import Final

from roost.chassis.effects import SetTimer
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.secure_sums import too_few_devices_reason, with_sum_id
from roost.manager.core.placement.proplet import LINK, BrokerLink
from roost.manager.core.placement.ranking import rank_of
from roost.manager.core.states import SINGLETON_ID
from roost.manager.core.task.group import TooFewPropletsMatched
from roost.manager.core.task.model import Task, is_id_reusable, new_task
from roost.protocol.task.release import UPDATE as ROLLOUT
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import derive_id

SETTLE_S: Final = 3.0
"""The wait for retained presences after connecting; before that, `all` would miss proplets."""
TIMER: Final = "settle"
_RECHECK_S: Final = 1.0


def next_discovery_check(link: BrokerLink, at: float) -> float | None:
    """Return when to check again whether proplet discovery is complete, or None if it is."""
    if link.settled:
        return None
    until = (link.since if link.up else at) + SETTLE_S
    return until if until > at else at + _RECHECK_S


def finish_discovery(changes: ManagerChanges, heard_at: float) -> bool:
    """Mark proplet discovery complete if it is due, and return whether this call did so.

    Retained presences arrive after the reports and launches that were queued for the manager. On a
    slow disk these can take seconds to process, so elapsed time alone is not enough.
    """
    link = changes.link
    settles = link.up and not link.settled and heard_at >= link.since + SETTLE_S
    if settles:
        changes.put(LINK, SINGLETON_ID, replace(link, settled=True))
    return settles


def schedule_discovery_check(changes: ManagerChanges, at: float) -> None:
    """Schedule the next proplet discovery check, unless disconnected or discovery is complete."""
    if changes.link.up and not changes.link.settled:
        changes.emit(SetTimer(TIMER, at + _RECHECK_S, durable=False))


def is_reconciled(request: TaskRequest) -> bool:
    """Return whether a request is a service whose devices follow its declaration.

    A rollout of Roost itself is not: it must reach only the devices that it started with.
    """
    return request.is_service and request.task_id != ROLLOUT


def choose_proplets(
    changes: ManagerChanges, task: Task, at: float
) -> list[str] | TooFewPropletsMatched:
    """Return the ids of the proplets to run a group task on, or the reason that too few match."""
    request, wanted = task.request, task.request.proplets
    if isinstance(wanted, tuple):
        chosen = [*wanted]
    else:
        matching = changes.all_proplets(at).matching(request)
        online = [proplet for proplet in matching if proplet.takes_tasks and proplet.online(at)]
        chosen = [proplet.id for proplet in (matching if wanted == "all" else online)]
        if isinstance(wanted, int):
            online.sort(
                key=lambda proplet: (
                    bool(proplet.rests),
                    rank_of(proplet, changes.proplet_load(proplet.id)),
                )
            )
            chosen = [proplet.id for proplet in online[:wanted]]
            if len(chosen) < wanted:
                text = (
                    f"{wanted} proplets were requested, but only {len(online)} match and are online"
                )
                hints = changes.all_proplets(at).outdated_hints(request)
                return TooFewPropletsMatched(at, "; ".join([text, *hints]))
    if not chosen and not (wanted == "all" and is_reconciled(request)):
        return TooFewPropletsMatched(at, changes.all_proplets(at).explain_no_match(request))
    if (reason := too_few_devices_reason(changes, request, chosen)) is not None:
        return TooFewPropletsMatched(at, reason)
    taken = next((id_ for id_ in chosen if _is_taken(changes, derive_id(task.id, id_))), None)
    if taken is not None:
        return TooFewPropletsMatched(at, f"task '{derive_id(task.id, taken)}' already exists")
    return chosen


def _is_taken(changes: ManagerChanges, task_id: str) -> bool:
    task = changes.task(task_id)
    return task is not None and not is_id_reusable(task)


def new_member_task(group: Task, proplet: str, at: float) -> Task:
    """Create a group's member task for one proplet; it shares the group's deadline."""
    request: TaskRequest = group.request.model_copy(
        update={"task_id": derive_id(group.id, proplet), "proplet": proplet, "proplets": None}
    )
    return new_task(with_sum_id(request, group.id), group.launch, at, group)
