"""What belongs to what: tasks of a device or a round, rounds of an experiment, and their cost."""

from collections import Counter
from collections.abc import Collection
from typing import Final

from roost.client.lines import Line, Lines
from roost.client.reserve import whole_of
from roost.protocol.round.reserve import round_of_launch
from roost.wire.ids import DERIVED_SEPARATOR

_NOTHING: Final[frozenset[str]] = frozenset()


class Belonging:
    """Finds the lines of one kind by what they belong to, without going through all of them."""

    def __init__(self) -> None:
        """Begin with none."""
        self._parts: dict[str, set[str]] = {}
        self._at: dict[str, Lines] = {}
        self._ran: Counter[str] = Counter()
        self._cpu_ms: Counter[str] = Counter()

    def parts(self, whole: str) -> Collection[str]:
        """Return the ids that are derived from this one."""
        return self._parts.get(whole, _NOTHING)

    def at(self, proplet: str) -> Lines:
        """Return the tasks of a device."""
        return self._at.get(proplet) or Lines()

    def spent(self, first: str) -> tuple[int, float]:
        """Return how many ended tasks have an id that begins so, and their processor seconds."""
        return self._ran[first], self._cpu_ms[first] / 1000

    def replace(self, before: Line | None, line: Line | None) -> None:
        """Take a line in for the one before; None: there was none, or there is none any more."""
        if before is not None:
            self._remove(before)
        if line is not None:
            self._add(line)

    def _add(self, line: Line) -> None:
        self._parts.setdefault(_whole(line), set()).add(line.id)
        if line.proplet is not None:
            self._at.setdefault(line.proplet, Lines()).put(line)
        self._count(line, 1)

    def _remove(self, line: Line) -> None:
        """Drop whatever that leaves empty, too."""
        self._parts[_whole(line)].remove(line.id)
        if not self._parts[_whole(line)]:
            del self._parts[_whole(line)]
        if line.proplet is not None:
            self._at[line.proplet].remove(line.id)
            if not self._at[line.proplet]:
                del self._at[line.proplet]
        self._count(line, -1)

    def _count(self, line: Line, sign: int) -> None:
        if line.cpu_s is None:
            return
        first = round_of_launch(line.id.partition(DERIVED_SEPARATOR)[0])
        self._ran[first] += sign
        self._cpu_ms[first] += sign * round(line.cpu_s * 1000)  # whole numbers do not drift
        if not self._ran[first]:
            del self._ran[first], self._cpu_ms[first]


def _whole(line: Line) -> str:
    return whole_of(line.id)
