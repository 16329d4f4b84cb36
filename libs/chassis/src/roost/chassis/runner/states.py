"""The in-memory entity states and timers that a core works with."""

import heapq
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from typing import Any, Final

from roost.chassis.core import Key

_SPARE: Final = 64
_MAX_ENTRIES_PER_TIMER: Final = 1.125
"""The heap is rebuilt when the entries of cleared timers have grown it by this factor."""
_ON_DISK: Final = object()
"""The placeholder for a dormant entity, whose state is only in the store."""


def _nothing(_key: Key) -> None:
    """Return None for every key, as the default when there is no store."""


class _LazyStates(Mapping[str, Any]):
    """The entities of one kind, which are loaded one at a time when they are accessed."""

    def __init__(self, ids: Collection[str], load: Callable[[str], Any]) -> None:
        self._ids, self._load = ids, load

    def __getitem__(self, id_: str) -> Any:
        if id_ not in self._ids:
            raise KeyError(id_)
        return self._load(id_)

    def __iter__(self) -> Iterator[str]:
        return iter(self._ids)

    def __len__(self) -> int:
        return len(self._ids)


class EntityStates:
    """The states of a service's entities: in memory, or read from the store on demand."""

    def __init__(
        self,
        cold: Collection[str] = (),
        look_up: Callable[[Key], Any] = _nothing,
        dormant: Mapping[str, Callable[[Any], bool]] | None = None,
    ) -> None:
        """Start with no entities.

        Args:
            cold: Kinds that are not kept in memory.
            look_up: Reads the committed state of a cold or dormant entity from the store.
            dormant: For some kinds, a predicate for the states that are not kept in memory.
        """
        self._kinds: dict[str, dict[str, Any]] = {}
        self._cold, self._look_up, self._dormant = cold, look_up, dormant or {}
        self._uncommitted: dict[Key, Any] = {}

    def get(self, kind: str, id_: str, /) -> Any:
        """Return the state of one entity, or None."""
        if kind not in self._cold:
            state = self._kinds.get(kind, {}).get(id_)
            if state is not _ON_DISK:
                return state
        key = (kind, id_)
        return self._uncommitted[key] if key in self._uncommitted else self._look_up(key)

    def in_memory(self, key: Key) -> Any:
        """Return the state of one entity, or None if it does not exist or is only on disk."""
        state = self._kinds.get(key[0], {}).get(key[1])
        return None if state is _ON_DISK else state

    def all(self, kind: str, /) -> Mapping[str, Any]:
        """Return all entities of a kind by id, oldest first."""
        assert kind not in self._cold, f"'{kind}' is not kept in memory"
        entities = self._kinds.get(kind, {})
        if kind in self._dormant:
            return _LazyStates(entities, partial(self.get, kind))
        return entities

    def put(self, key: Key, state: Any) -> None:
        """Set or, with None, delete one entity."""
        kind, id_ = key
        if kind in self._cold:
            self._uncommitted[key] = state
            return
        entities = self._kinds.setdefault(kind, {})
        if state is None:
            entities.pop(id_, None)
        elif kind in self._dormant and self._dormant[kind](state):
            entities[id_], self._uncommitted[key] = _ON_DISK, state
        else:
            entities[id_] = state

    def committed(self) -> None:
        """Drop the in-memory copies of disk-only entities after they are committed to the store."""
        self._uncommitted.clear()


class Timers:
    """A set of timers, each with a key and a due time in Unix seconds."""

    def __init__(self, timers: Mapping[str, float]) -> None:
        """Initialize from a mapping of keys to due times."""
        self._at = dict(timers)
        self._heap: list[tuple[float, str]] = []
        self._renew()

    def set(self, key: str, at: float) -> None:
        """Set or reschedule a timer."""
        self._at[key] = at
        heapq.heappush(self._heap, (at, key))
        if len(self._heap) > _MAX_ENTRIES_PER_TIMER * len(self._at) + _SPARE:
            self._renew()

    def clear(self, key: str) -> bool:
        """Remove a timer, and return whether it existed."""
        return self._at.pop(key, None) is not None

    def take(self, key: str, at: float) -> bool:
        """Remove a timer if its due time is still ``at``, and return whether it was removed."""
        if self._at.get(key) != at:
            return False
        del self._at[key]
        return True

    @property
    def due_at(self) -> float | None:
        """The due time of the next timer, or None if there are no timers."""
        while self._heap and not self._holds(*self._heap[0]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def due(self, now: float, limit: int) -> list[tuple[float, str]]:
        """Pop up to ``limit`` due timers as (time, key), earliest first. Pass each to ``take``."""
        entries: list[tuple[float, str]] = []
        while self._heap and self._heap[0][0] <= now and len(entries) < limit:
            entry = heapq.heappop(self._heap)
            if self._holds(*entry) and entry not in entries[-1:]:
                entries.append(entry)
        return entries

    def _holds(self, at: float, key: str) -> bool:
        return self._at.get(key) == at

    def _renew(self) -> None:
        """Rebuild the heap without the stale entries of cleared and rescheduled timers."""
        self._heap = [(at, key) for key, at in self._at.items()]
        heapq.heapify(self._heap)
