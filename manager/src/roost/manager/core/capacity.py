"""Which proplets have room for another task, by how many they run and by their free memory.

Nothing of this is stored.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final, Protocol

from roost.manager.core import ranking
from roost.manager.core.placement_reasons import wanted_by
from roost.manager.core.proplet import Proplet
from roost.manager.core.states import FITTING, LOAD, PROPLET, SLOW
from roost.manager.core.task import Task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

MANY: Final = 64
FELT_EVERY_S: Final = 10.0
"""So often devices say how much memory they have."""


class States(ranking.Entities, Protocol):
    """The same, with tasks and proplets."""

    def tasks_at(self, place: str) -> Iterable[Task]:
        """Return the open tasks that are at a proplet or wait for it alone."""

    def proplet(self, proplet_id: str) -> Proplet | None:
        """Return what is known of a proplet."""


def load(states: States, proplet_id: str) -> int:
    """Return how many tasks are at a proplet."""
    return states.get(LOAD, proplet_id) or 0


def count(states: States, proplet_id: str, change: int) -> None:
    """Count a task that came to a proplet, or left it."""
    states.put(LOAD, proplet_id, load(states, proplet_id) + change or None)
    look_at(states, proplet_id)


def look_at(states: States, proplet_id: str) -> None:
    """Follow what is known of a proplet."""
    proplet, tasks, rank = states.proplet(proplet_id), load(states, proplet_id), None
    takes = proplet is not None and proplet.takes_tasks and not (proplet.silent or proplet.rests)
    if proplet is not None and takes and tasks < proplet.slots:
        rank = ranking.rank_of(proplet, tasks)
    ranking.follow(states, proplet_id, rank)


def follow_slow(states: States, before: Task | None, task: Task) -> None:
    """Count a task while it is long in preparation."""
    places = [None if each is None else _slow_at(each) for each in (before, task)]
    if places[0] != places[1]:
        for place, change in zip(places, (-1, 1), strict=True):
            if place is not None:
                states.put(SLOW, place, (states.get(SLOW, place) or 0) + change or None)


def _slow_at(task: Task) -> str | None:
    waits = task.preparing and task.status is TaskStatus.DISPATCHED
    return f"{task.proplet} {task.image}" if waits else None


def may_begin(states: States, proplet: Proplet, request: TaskRequest) -> bool:
    """Tell whether a task is likely to get its image on a proplet that has room for it.

    Not if as many others as run there at once wait for that: a device that cannot reach a registry
    always has room, and would get every task.
    """
    place = f"{proplet.id} {proplet.pick(request.images)}"
    return (states.get(SLOW, place) or 0) < proplet.slots


def slow_to_get(states: States, images: Collection[str]) -> list[str]:
    """Return the proplets on which tasks are long without one of these images."""
    places = (place.partition(" ") for place in states.all(SLOW))
    return sorted({proplet_id for proplet_id, _, image in places if image in images})


def choose(
    states: States, request: TaskRequest, tried: Collection[str | None], at: float
) -> Proplet | None:
    """Return the online proplet of the best rank that has room for a task, if there is one.

    One on which the task was before comes last.
    """
    spare: Proplet | None = None
    for proplet in _fitting(states, request):
        if not proplet.online(at):  # it is found again when it speaks
            states.put(PROPLET, proplet.id, replace(proplet, silent=True))
        elif may_begin(states, proplet, request) and _has_memory(proplet, request, states.tasks_at):
            if proplet.id not in tried:
                return proplet
            spare = spare or proplet
    return spare


def _fitting(states: States, request: TaskRequest) -> Iterator[Proplet]:
    """Yield the proplets with room that have what a task wants, best first; some may come again.

    Where many must be passed over, those that fit are noted. The next such task passes over no
    more than there are of these, and then looks at them alone.
    """
    wanted, passed = repr(wanted_by(request)), 0
    noted: tuple[str, ...] | None = states.get(FITTING, wanted)
    for proplet_id in _with_hardware(states, request):
        proplet: Proplet = states.get(PROPLET, proplet_id)
        if proplet.fits(request):
            yield proplet
            continue
        passed += 1
        if noted is None and passed >= MANY:
            noted = _note_fitting(states, wanted, request)
        if noted is not None and passed >= len(noted):
            yield from (states.get(PROPLET, each) for each in ranking.in_order(states, noted))
            return


def _with_hardware(states: States, request: TaskRequest) -> Iterator[str]:
    for rank in ranking.ranks(states):
        if -rank.minus_cores >= (request.cores or 0) and (rank.gpu or not request.gpu):
            yield from ranking.of_rank(states, rank)


def _note_fitting(states: States, wanted: str, request: TaskRequest) -> tuple[str, ...]:
    if len(states.all(FITTING)) >= MANY:
        forget_fitting(states)
    found = tuple(id_ for id_, each in states.all(PROPLET).items() if each.fits(request))
    states.put(FITTING, wanted, found)
    return found


def forget_fitting(states: States) -> None:
    """Drop what was noted of who fits: a proplet has told something new."""
    for wanted in states.all(FITTING):
        states.put(FITTING, wanted, None)


def free_mb(proplet: Proplet, tasks: Iterable[Task]) -> int:
    """Return the memory that a device has left for one more task; 0 if it never said.

    Args:
        proplet: The device's.
        tasks: Those that it has. What the newest ones take is not in its telemetry yet.
    """
    promised = sum(
        task.request.memory_free_mb or 0 for task in tasks if task.since >= proplet.felt_at
    )
    return max(0, (proplet.memory_free_mb or 0) - promised)


def _has_memory(
    proplet: Proplet, request: TaskRequest, tasks_at: Callable[[str], Iterable[Task]]
) -> bool:
    """Tell whether a device has the free memory that a task wishes."""
    wanted = request.memory_free_mb
    return wanted is None or free_mb(proplet, tasks_at(proplet.id)) >= wanted
