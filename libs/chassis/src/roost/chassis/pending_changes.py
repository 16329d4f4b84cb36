"""An accumulator for the changes a core makes while handling one event."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from roost.chassis.core import Decision, StateView
from roost.chassis.effects import Effect
from roost.chassis.wall_time import NO_STEPS, STATE_KEY, ClockSteps


class PendingChanges:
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

    def get(self, kind: str, id_: str) -> Any:
        """Return an entity, including pending changes, or None if it does not exist."""
        changed = self._puts.get(kind)
        if changed is not None and id_ in changed:
            return changed[id_]
        return self._view.get(kind, id_)

    def all(self, kind: str) -> Mapping[str, Any]:
        """Return all entities of a kind, including pending changes, oldest first."""
        changed = self._puts.get(kind)
        if not changed:
            return self._view.all(kind)
        merged = {**self._view.all(kind), **changed}
        return {id_: state for id_, state in merged.items() if state is not None}

    def put(self, kind: str, id_: str, state: Any | None) -> None:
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
