"""An accumulator for the changes a core makes while handling one event."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any, Generic, TypeVar

from roost.chassis.core import Decision, StateView
from roost.chassis.effects import Effect
from roost.chassis.wall_time import NO_STEPS, STATE_KEY, ClockSteps

_State = TypeVar("_State")


class Kind(str, Generic[_State]):
    """The stored name of a kind of entity, which also gives the type of its states."""

    __slots__ = ()


class TypedChanges:
    """The pending states and effects of one event, layered over the current states.

    Reads see earlier writes.
    """

    def __init__(self, view: StateView) -> None:
        """Start with no changes on top of ``view``."""
        self._view = view
        self._puts: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self._effects: list[Effect] = []

    @property
    def clock_steps(self) -> ClockSteps:
        """The conversion from event times to the wall-clock times that users see."""
        return self._view.get(*STATE_KEY) or NO_STEPS

    def get(self, kind: Kind[_State], id_: str) -> _State | None:
        """Return an entity, including pending changes, or None if it does not exist."""
        changed = self._puts.get(kind)
        state: _State | None = (
            changed[id_] if changed is not None and id_ in changed else self._view.get(kind, id_)
        )
        return state

    def require(self, kind: Kind[_State], id_: str) -> _State:
        """Return an entity that must exist, including pending changes.

        Raises:
            KeyError: If it does not exist, which is a bug in the core.
        """
        state = self.get(kind, id_)
        if state is None:
            raise KeyError(f"no {kind} with the id {id_!r}")
        return state

    def all(self, kind: Kind[_State]) -> Mapping[str, _State]:
        """Return all entities of a kind, including pending changes, oldest first."""
        changed = self._puts.get(kind)
        if not changed:
            return self._view.all(kind)
        merged = {**self._view.all(kind), **changed}
        return {id_: state for id_, state in merged.items() if state is not None}

    def put(self, kind: Kind[_State], id_: str, state: _State | None) -> None:
        """Set an entity or, with None, delete it."""
        self._puts[kind][id_] = state

    def emit(self, *effects: Effect) -> None:
        """Add effects to those that will result from the event being handled."""
        self._effects.extend(effects)

    def decision(self) -> Decision:
        """Return the accumulated state changes and effects as a `Decision`."""
        puts = {
            (kind, id_): state
            for kind, states in self._puts.items()
            for id_, state in states.items()
        }
        return Decision(puts, tuple(self._effects))
