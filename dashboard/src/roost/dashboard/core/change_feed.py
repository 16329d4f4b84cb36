"""A change feed that reports which entities have changed since a client last read it."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from roost.client.state.read_model import EntityChange

MAX_ENTRIES: Final = 20_000


@dataclass(frozen=True, slots=True)
class ChangeBatch:
    """The entities that changed after a given sequence number of the change feed.

    Attributes:
        last: The sequence number to pass in the next call.
        changes: Each changed entity once, with and ordered by the number of its latest change.
            None if the feed does not cover the given number.
    """

    last: int
    changes: tuple[tuple[int, EntityChange], ...] | None


class ChangeFeed:
    """A log of each entity's most recent change, numbered so that clients can resume reading.

    Clients receive an entity's current state, so its earlier changes are discarded.
    """

    def __init__(self, longest: int = MAX_ENTRIES) -> None:
        """Create a feed that tracks at most `longest` entities."""
        self._max_entries = longest
        self._numbers: dict[EntityChange, int] = {}
        self._last_evicted = 0
        self.last = 0

    def add(self, changes: Iterable[EntityChange]) -> None:
        """Record changes, giving each the next sequence number."""
        for change in changes:
            self.last += 1
            self._numbers.pop(change, None)
            self._numbers[change] = self.last
        while len(self._numbers) > self._max_entries:
            oldest = next(iter(self._numbers))
            self._last_evicted = self._numbers.pop(oldest)

    def reset(self) -> None:
        """Make every client reload its data."""
        self.last += 1
        self._last_evicted = self.last

    def changes_since(self, number: int) -> ChangeBatch:
        """Return the entities that changed after the given sequence number."""
        if not self._last_evicted <= number <= self.last:
            return ChangeBatch(self.last, None)
        newer = []
        for change, sequence in reversed(self._numbers.items()):
            if sequence <= number:
                break
            newer.append((sequence, change))
        return ChangeBatch(self.last, tuple(reversed(newer)))
