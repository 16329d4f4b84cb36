"""An index of the proplets that have a free slot, ordered best first.

Proplets of equal rank form a doubly linked list. The number of ranks depends on the variety of
hardware, strain and load, not on the size of the fleet. None of this state is persisted.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from roost.chassis.pending_changes import Kind, TypedChanges
from roost.manager.core.placement.proplet import Proplet

RANK: Final[Kind["RankEnds"]] = Kind("rank")
"""The lists of equally ranked proplets that have a free slot."""
RANKED: Final[Kind["RankPosition"]] = Kind("ranked")
"""Each proplet's position in its rank's list."""


class PlacementRank(NamedTuple):
    """The sort key for placement; proplets with a smaller rank are chosen first.

    Attributes:
        strain: The pressure from battery, heat and low memory.
        tasks: The number of tasks that it runs.
        minus_cores: Its core count, negated.
        minus_memory: The bit length of its memory in MB, negated, so that similar sizes tie.
        gpu: Whether it has a GPU, which is saved for tasks that need one.
    """

    strain: int
    tasks: int
    minus_cores: int
    minus_memory: int
    gpu: bool


@dataclass(frozen=True, slots=True)
class RankEnds:
    """The first and last proplet in the list of one rank."""

    rank: PlacementRank
    first: str
    last: str


@dataclass(frozen=True, slots=True)
class RankPosition:
    """A proplet's neighbours in the list of its rank."""

    rank: PlacementRank
    before: str | None = None
    after: str | None = None


def rank_of(proplet: Proplet, tasks: int) -> PlacementRank:
    """Return a proplet's sort key for task placement when it runs the given number of tasks."""
    presence = proplet.presence
    if presence is None:
        return PlacementRank(int(proplet.strain), tasks, 0, 0, gpu=False)
    memory_mb = 0 if presence.resources is None else presence.resources.memory_mb
    return PlacementRank(
        int(proplet.strain), tasks, -presence.cores, -memory_mb.bit_length(), presence.has_gpu
    )


def set_rank(states: TypedChanges, proplet_id: str, rank: PlacementRank | None) -> None:
    """Put a proplet last among those of its new placement rank, or remove it if that is None."""
    node = states.get(RANKED, proplet_id)
    if (None if node is None else node.rank) == rank:
        return
    if node is not None:
        _leave(states, proplet_id, node)
    if rank is not None:
        _enter(states, proplet_id, rank)


def occupied_ranks(states: TypedChanges) -> list[PlacementRank]:
    """Return the placement ranks that have at least one proplet, best first."""
    return sorted(ends.rank for ends in states.all(RANK).values())


def proplets_with_rank(states: TypedChanges, rank: PlacementRank) -> Iterator[str]:
    """Yield the ids of the proplets with a given placement rank, longest-ranked first.

    A yielded proplet may safely be removed.
    """
    proplet_id: str | None = states.require(RANK, _id(rank)).first
    while proplet_id is not None:
        after = states.require(RANKED, proplet_id).after
        yield proplet_id
        proplet_id = after


def sort_by_rank(states: TypedChanges, proplet_ids: Iterable[str]) -> list[str]:
    """Return the given proplets that have a free slot, best first."""
    nodes = ((states.get(RANKED, id_), id_) for id_ in proplet_ids)
    return [id_ for _, id_ in sorted((node.rank, id_) for node, id_ in nodes if node)]


def _id(rank: PlacementRank) -> str:
    return repr(tuple(rank))


def _enter(states: TypedChanges, proplet_id: str, rank: PlacementRank) -> None:
    ends = states.get(RANK, _id(rank))
    if ends is not None:
        states.put(RANKED, ends.last, replace(states.require(RANKED, ends.last), after=proplet_id))
    states.put(RANKED, proplet_id, RankPosition(rank, before=None if ends is None else ends.last))
    states.put(
        RANK, _id(rank), RankEnds(rank, proplet_id if ends is None else ends.first, proplet_id)
    )


def _leave(states: TypedChanges, proplet_id: str, place: RankPosition) -> None:
    ends = states.require(RANK, _id(place.rank))
    before, after = place.before, place.after
    states.put(RANKED, proplet_id, None)
    if before is not None:
        states.put(RANKED, before, replace(states.require(RANKED, before), after=after))
    if after is not None:
        states.put(RANKED, after, replace(states.require(RANKED, after), before=before))
    first = after if before is None else ends.first
    last = before if after is None else ends.last
    remaining = None if first is None or last is None else RankEnds(place.rank, first, last)
    states.put(RANK, _id(place.rank), remaining)
