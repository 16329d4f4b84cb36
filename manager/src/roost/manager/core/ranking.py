"""The proplets that have room, best first, without a look at each of them.

Those of one rank stand in a list in which each names its neighbours. There are as many ranks as
kinds of hardware, strains and loads, however large the fleet is. Nothing of this is stored.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, Protocol

from roost.manager.core.proplet import Proplet
from roost.manager.core.states import RANK, RANKED


class Entities(Protocol):
    """What a decision sees and changes."""

    def get(self, kind: str, id_: str) -> Any:
        """Return the state of one entity, or None."""

    def put(self, kind: str, id_: str, state: Any) -> None:
        """Change or, with None, delete one entity."""

    def all(self, kind: str) -> Mapping[str, Any]:
        """Return all entities of a kind by id."""


class Rank(NamedTuple):
    """The smaller, the sooner a proplet is chosen.

    Attributes:
        strain: What battery, heat and free memory say against it.
        tasks: How many it runs.
        minus_cores: Its cores, negative.
        minus_memory: Binary digits of its memory, negative: a few MB more are no other rank.
        gpu: Whether it has one; then it is kept for tasks that need it.
    """

    strain: int
    tasks: int
    minus_cores: int
    minus_memory: int
    gpu: bool


@dataclass(frozen=True, slots=True)
class _Ends:
    rank: Rank
    first: str
    last: str


@dataclass(frozen=True, slots=True)
class _Place:
    rank: Rank
    before: str | None = None
    after: str | None = None


def rank_of(proplet: Proplet, tasks: int) -> Rank:
    """Return the rank of a proplet that runs so many tasks."""
    card = proplet.presence
    if card is None:
        return Rank(int(proplet.strain), tasks, 0, 0, gpu=False)
    memory_mb = 0 if card.resources is None else card.resources.memory_mb
    return Rank(int(proplet.strain), tasks, -card.cores, -memory_mb.bit_length(), card.has_gpu)


def follow(states: Entities, proplet_id: str, rank: Rank | None) -> None:
    """Put a proplet behind the others of its rank, if that is a new one; None: it has no room."""
    place: _Place | None = states.get(RANKED, proplet_id)
    if (None if place is None else place.rank) == rank:
        return
    if place is not None:
        _leave(states, proplet_id, place)
    if rank is not None:
        _enter(states, proplet_id, rank)


def ranks(states: Entities) -> list[Rank]:
    """Return those that some proplet has, best first."""
    return sorted(ends.rank for ends in states.all(RANK).values())


def of_rank(states: Entities, rank: Rank) -> Iterator[str]:
    """Yield who has a rank, who has had it longest first; each may leave when it is yielded."""
    proplet_id: str | None = states.get(RANK, _id(rank)).first
    while proplet_id is not None:
        after = states.get(RANKED, proplet_id).after
        yield proplet_id
        proplet_id = after


def in_order(states: Entities, proplet_ids: Iterable[str]) -> list[str]:
    """Return those of these that have room, best first."""
    places = ((states.get(RANKED, each), each) for each in proplet_ids)
    return [each for _, each in sorted((place.rank, each) for place, each in places if place)]


def _id(rank: Rank) -> str:
    return repr(tuple(rank))


def _enter(states: Entities, proplet_id: str, rank: Rank) -> None:
    ends: _Ends | None = states.get(RANK, _id(rank))
    if ends is not None:
        states.put(RANKED, ends.last, replace(states.get(RANKED, ends.last), after=proplet_id))
    states.put(RANKED, proplet_id, _Place(rank, before=None if ends is None else ends.last))
    states.put(RANK, _id(rank), _Ends(rank, proplet_id if ends is None else ends.first, proplet_id))


def _leave(states: Entities, proplet_id: str, place: _Place) -> None:
    ends: _Ends = states.get(RANK, _id(place.rank))
    before, after = place.before, place.after
    states.put(RANKED, proplet_id, None)
    if before is not None:
        states.put(RANKED, before, replace(states.get(RANKED, before), after=after))
    if after is not None:
        states.put(RANKED, after, replace(states.get(RANKED, after), before=before))
    first = after if before is None else ends.first
    last = before if after is None else ends.last
    left = None if first is None or last is None else _Ends(place.rank, first, last)
    states.put(RANK, _id(place.rank), left)
