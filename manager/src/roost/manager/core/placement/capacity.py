"""Tracking of which proplets can take another task, based on load and free memory.

None of this state is persisted.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.manager.core.placement import ranking
from roost.manager.core.placement.proplet import PROPLET, Proplet
from roost.manager.core.placement.wait_reasons import task_requirements
from roost.manager.core.states import COMPONENT, LOAD, MATCH_CACHE, SLOW, TASK, TASKS_BY_PROPLET
from roost.manager.core.task.model import Task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

SCAN_LIMIT: Final = 64
TELEMETRY_INTERVAL_S: Final = 10.0
"""The interval at which devices report their free memory."""


def tasks_at(states: TypedChanges, place: str) -> list[Task]:
    """Return the open tasks that are assigned to a proplet or queued for it alone."""
    return [states.require(TASK, id_) for id_ in states.get(TASKS_BY_PROPLET, place) or ()]


def used_slots(states: TypedChanges, proplet_id: str) -> int:
    """Return the number of a proplet's run slots that are in use."""
    return states.get(LOAD, proplet_id) or 0


def adjust_load(states: TypedChanges, proplet_id: str, change: int) -> None:
    """Adjust a proplet's count of used task slots, and update its placement rank."""
    states.put(LOAD, proplet_id, used_slots(states, proplet_id) + change or None)
    update_rank(states, proplet_id)


def update_rank(states: TypedChanges, proplet_id: str) -> None:
    """Recompute a proplet's placement rank, or remove it from the ranking if it has no room."""
    proplet, tasks, rank = states.get(PROPLET, proplet_id), used_slots(states, proplet_id), None
    is_available = (
        proplet is not None and proplet.takes_tasks and not (proplet.silent or proplet.rests)
    )
    if proplet is not None and is_available and tasks < proplet.slots:
        rank = ranking.rank_of(proplet, tasks)
    ranking.set_rank(states, proplet_id, rank)


def update_slow_fetch_counts(states: TypedChanges, before: Task | None, task: Task) -> None:
    """Update, per proplet and image, the count of tasks that are slow to fetch their image."""
    keys = [None if version is None else _slow_at(version) for version in (before, task)]
    if keys[0] != keys[1]:
        for key, change in zip(keys, (-1, 1), strict=True):
            if key is not None:
                states.put(SLOW, key, (states.get(SLOW, key) or 0) + change or None)


def _slow_at(task: Task) -> str | None:
    is_preparing = task.preparing and task.status is TaskStatus.DISPATCHED
    return f"{task.proplet} {task.image}" if is_preparing else None


def can_fetch_image(states: TypedChanges, proplet: Proplet, request: TaskRequest) -> bool:
    """Return whether a proplet is likely to obtain a task's image.

    False if as many tasks as it has slots are already waiting for that image. Without this check, a
    device that cannot reach the registry would always look idle and attract every task.
    """
    key = f"{proplet.id} {proplet.pick_image(request.images, states.all(COMPONENT))}"
    return (states.get(SLOW, key) or 0) < proplet.slots


def proplets_slow_to_fetch(states: TypedChanges, images: Collection[str]) -> list[str]:
    """Return the ids of the proplets on which tasks are slow to obtain one of these images."""
    keys = (key.partition(" ") for key in states.all(SLOW))
    return sorted({proplet_id for proplet_id, _, image in keys if image in images})


def choose_proplet(
    states: TypedChanges, request: TaskRequest, tried: Collection[str | None], at: float
) -> Proplet | None:
    """Return the best-ranked online proplet with capacity for a task, or None.

    Proplets in ``tried`` are chosen only as a last resort.
    """
    fallback: Proplet | None = None
    for proplet in _matching_proplets(states, request):
        if not proplet.online(at):  # its next message ranks it again
            states.put(PROPLET, proplet.id, replace(proplet, silent=True))
        elif can_fetch_image(states, proplet, request) and _has_memory(
            proplet, request, partial(tasks_at, states)
        ):
            if proplet.id not in tried:
                return proplet
            fallback = fallback or proplet
    return fallback


def _matching_proplets(states: TypedChanges, request: TaskRequest) -> Iterator[Proplet]:
    """Yield the suitable proplets that have a free slot, best first, possibly with repeats.

    If many must be skipped, the ids of the suitable ones are cached. Later searches skip at most as
    many proplets as the cache holds, then consider only the cached ones.
    """
    cache_key, skipped = repr(task_requirements(request)), 0
    cached_ids = states.get(MATCH_CACHE, cache_key)
    components = states.all(COMPONENT)
    for proplet_id in _with_hardware(states, request):
        proplet = states.require(PROPLET, proplet_id)
        if proplet.meets_requirements(request, components):
            yield proplet
            continue
        skipped += 1
        if cached_ids is None and skipped >= SCAN_LIMIT:
            cached_ids = _cache_matches(states, cache_key, request)
        if cached_ids is not None and skipped >= len(cached_ids):
            yield from (
                states.require(PROPLET, id_) for id_ in ranking.sort_by_rank(states, cached_ids)
            )
            return


def _with_hardware(states: TypedChanges, request: TaskRequest) -> Iterator[str]:
    for rank in ranking.occupied_ranks(states):
        if -rank.minus_cores >= (request.cores or 0) and (rank.gpu or not request.gpu):
            yield from ranking.proplets_with_rank(states, rank)


def _cache_matches(states: TypedChanges, wanted: str, request: TaskRequest) -> tuple[str, ...]:
    if len(states.all(MATCH_CACHE)) >= SCAN_LIMIT:
        clear_match_cache(states)
    components = states.all(COMPONENT)
    fitting_ids = tuple(
        id_
        for id_, proplet in states.all(PROPLET).items()
        if proplet.meets_requirements(request, components)
    )
    states.put(MATCH_CACHE, wanted, fitting_ids)
    return fitting_ids


def clear_match_cache(states: TypedChanges) -> None:
    """Clear the cache of suitable proplets, after a proplet or an image's format changes."""
    for cache_key in states.all(MATCH_CACHE):
        states.put(MATCH_CACHE, cache_key, None)


def free_memory_mb(proplet: Proplet, tasks: Iterable[Task]) -> int:
    """Return a device's memory available for another task, in MB; 0 if it never reported any.

    Args:
        proplet: The device's proplet.
        tasks: Its tasks. Memory requested by those newer than its telemetry is subtracted.
    """
    reserved_mb = sum(
        task.request.memory_free_mb or 0 for task in tasks if task.since >= proplet.telemetry_at
    )
    return max(0, (proplet.memory_free_mb or 0) - reserved_mb)


def _has_memory(
    proplet: Proplet, request: TaskRequest, tasks_at: Callable[[str], Iterable[Task]]
) -> bool:
    """Return whether a device has the free memory that a task requests."""
    required_mb = request.memory_free_mb
    return required_mb is None or free_memory_mb(proplet, tasks_at(proplet.id)) >= required_mb
