"""A core with its states as the runner keeps them."""

from dataclasses import dataclass, field
from typing import Any

from roost.chassis.core import Decision


@dataclass
class World:
    """A core's state store. Effects are returned, not performed."""

    core: Any
    kinds: dict[str, dict[str, Any]] = field(default_factory=dict)

    def get(self, kind: str, id_: str, /) -> Any:
        """Return the state of one entity, or None."""
        return self.kinds.get(kind, {}).get(id_)

    def all(self, kind: str, /) -> dict[str, Any]:
        """Return all entities of a kind."""
        return self.kinds.get(kind, {})

    def do(self, event: Any) -> Decision:
        """Handle an event and store the state changes."""
        decision: Decision = self.core.handle(event, self)
        for (kind, id_), state in decision.puts.items():
            assert kind in {*self.core.kinds, *self.core.volatile}, "nobody would store it"
            if state is None:
                self.kinds.setdefault(kind, {}).pop(id_, None)
            else:
                self.kinds.setdefault(kind, {})[id_] = state
        return decision

    def drop_volatile_state(self) -> None:
        """Discard volatile state, as a killed process does."""
        for kind in self.core.volatile:
            self.kinds.pop(kind, None)
