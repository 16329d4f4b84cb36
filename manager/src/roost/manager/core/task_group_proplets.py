"""Which proplets a task for several runs on."""

from dataclasses import replace
from typing import Final

from roost.chassis.effects import SetTimer
from roost.manager.core.changes import Changes
from roost.manager.core.proplet import Link
from roost.manager.core.ranking import rank_of
from roost.manager.core.states import LINK, THE
from roost.manager.core.sums import part_of, too_few
from roost.manager.core.task import Task, is_free, new_task
from roost.manager.core.task_group import Unmatched
from roost.protocol.task.request import TaskRequest
from roost.wire.ids import derive

SETTLE_S: Final = 3.0
"""After a connect the broker tells of proplets one by one; before, `all` would be some."""
TIMER: Final = "settle"
_LISTEN_S: Final = 1.0


def settles_until(link: Link, at: float) -> float | None:
    """Return when all proplets may have been heard of; None: they have been."""
    if link.settled:
        return None
    until = (link.since if link.up else at) + SETTLE_S
    return until if until > at else at + _LISTEN_S


def settle(changes: Changes, heard_at: float) -> bool:
    """Note that the broker has told of all proplets, if so much was taken in by now, and say so.

    What it tells comes behind reports and launches that waited for this manager. On a slow disk
    they may be taken in seconds later, so that time alone says nothing.
    """
    link = changes.link
    settles = link.up and not link.settled and heard_at >= link.since + SETTLE_S
    if settles:
        changes.put(LINK, THE, replace(link, settled=True))
    return settles


def look(changes: Changes, at: float) -> None:
    """Come back until the broker has told of all proplets."""
    if changes.link.up and not changes.link.settled:
        changes.emit(SetTimer(TIMER, at + _LISTEN_S, durable=False))


def choose(changes: Changes, task: Task, at: float) -> list[str] | Unmatched:
    """Return the proplets that a task for several shall run on, or why there are none."""
    request, wanted = task.request, task.request.proplets
    if isinstance(wanted, tuple):
        chosen = [*wanted]
    else:
        matching = changes.all_proplets(at).matching(request)
        now = [each for each in matching if each.takes_tasks and each.online(at)]
        chosen = [each.id for each in (matching if wanted == "all" else now)]
        if isinstance(wanted, int):
            now.sort(key=lambda each: (bool(each.rests), rank_of(each, changes.load(each.id))))
            chosen = [each.id for each in now[:wanted]]
            if len(chosen) < wanted:
                text = f"{wanted} proplets are wanted, and only {len(now)} match and are online"
                return Unmatched(at, text)
    if not chosen:
        return Unmatched(at, changes.all_proplets(at).why_none(request))
    if (why := too_few(changes, request, chosen)) is not None:
        return Unmatched(at, why)
    taken = next((id_ for id_ in chosen if _is_taken(changes, derive(task.id, id_))), None)
    if taken is not None:
        return Unmatched(at, f"there is a task '{derive(task.id, taken)}' already")
    return chosen


def _is_taken(changes: Changes, task_id: str) -> bool:
    task = changes.task(task_id)
    return task is not None and not is_free(task)


def member(group: Task, proplet: str, at: float) -> Task:
    """Return the task for one of a group's proplets; its time has run since the group's launch."""
    request: TaskRequest = group.request.model_copy(
        update={"task_id": derive(group.id, proplet), "proplet": proplet, "proplets": None}
    )
    return new_task(part_of(request, group.id), group.launch, at, group)
