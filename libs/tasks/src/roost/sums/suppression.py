"""Cell suppression: the small cells, and the complementary cells that protect them (SUM-063)."""

import heapq
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Final

_MIN_WITHHELD: Final = 2


def is_small(count: Decimal, minimum: int) -> bool:
    """Return whether a count is below the minimum. An empty cell describes nobody."""
    return count != 0 and count < minimum


def choose_withheld_cells(counts: Sequence[Decimal], minimum: int, columns: int | None) -> set[int]:
    """Return the indexes of the cells to withhold.

    Args:
        counts: The count of each cell.
        minimum: The smallest count that may be published.
        columns: The number of columns if the cells form a table, row by row.
    """
    withheld = {cell for cell, count in enumerate(counts) if is_small(count, minimum)}
    if columns is None or columns in (1, len(counts)):
        _complement_line(range(len(counts)), counts, minimum, withheld)
        return withheld
    table, size = _Table(counts, columns, withheld), 0
    while size < len(withheld):  # Each step can undo the other's guarantee.
        size = len(withheld)
        table.close_cycles()
        for line in table.lines:
            _complement_line(line, counts, minimum, withheld)
    return withheld


def _complement_line(
    line: range, counts: Sequence[Decimal], minimum: int, withheld: set[int]
) -> None:
    """Withhold further cells of a row or column until its total does not reveal a small one.

    The required count grows with the number of cells: five that add up to 5 would each be 1.
    """
    hidden = [counts[cell] for cell in line if cell in withheld]
    if not hidden:
        return
    cells, total = len(hidden), sum(hidden)
    visible = (cell for cell in line if cell not in withheld)
    for cell in sorted(visible, key=lambda cell: (counts[cell] == 0, counts[cell])):
        if cells >= _MIN_WITHHELD and total >= minimum + cells - 1:
            return
        withheld.add(cell)
        cells, total = cells + 1, total + counts[cell]


@dataclass
class _Table:
    """A table as a graph: its rows and columns are the nodes, and each cell joins two of them.

    The row and column totals determine a withheld cell unless it is on a cycle of withheld cells,
    along which an amount can be added and subtracted in turn without changing any total.
    """

    counts: Sequence[Decimal]
    columns: int
    withheld: set[int]

    def __post_init__(self) -> None:
        size, columns = len(self.counts), self.columns
        self._rows = size // columns
        self.lines = [
            *(range(first, first + columns) for first in range(0, size, columns)),
            *(range(first, size, columns) for first in range(columns)),
        ]
        # An empty cell cannot decrease, so it protects least and is chosen last.
        last_resort = 1 + sum(abs(float(count)) for count in self.counts)
        self._costs = [abs(float(count)) or last_resort for count in self.counts]
        self._groups = list(range(len(self.lines)))  # Nodes that cycles connect share a group.

    def close_cycles(self) -> None:
        """Put each withheld cell on a cycle, withholding the smallest cells that complete one."""
        for cell in sorted(self.withheld):
            row, column = self._nodes(cell)
            if self._groups[row] != self._groups[column]:
                path = list(self._cheapest_detour(cell))
                self.withheld.update(path)
                joined = {self._groups[node] for step in path for node in self._nodes(step)}
                group = min(joined)
                self._groups = [group if old in joined else old for old in self._groups]

    def _nodes(self, cell: int) -> tuple[int, int]:
        row, column = divmod(cell, self.columns)
        return row, self._rows + column

    def _cheapest_detour(self, avoided: int) -> Iterator[int]:
        """Yield the cells of the cheapest other path between a cell's row and column (Dijkstra)."""
        source, target = self._nodes(avoided)
        queue, best = [(0.0, source)], {source: 0.0}
        previous: dict[int, tuple[int, int]] = {}
        while (entry := heapq.heappop(queue))[1] != target:
            distance, node = entry
            for cell in self.lines[node] if distance == best[node] else ():
                other = sum(self._nodes(cell)) - node
                cost = distance + (0.0 if cell in self.withheld else self._costs[cell])
                if cell != avoided and (other not in best or cost < best[other]):
                    best[other], previous[other] = cost, (node, cell)
                    heapq.heappush(queue, (cost, other))
        while target != source:
            target, cell = previous[target]
            yield cell
