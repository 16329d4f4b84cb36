"""The cells into which a model's conditions divide the rows, and their threshold (STAT-087).

A term that is nonzero for one person would put that person's values into the model's sums. The
first sum of a fit therefore also counts every cell, and is withheld if a cell is small.
"""

import itertools
import json
from collections.abc import Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Any, Final, TypeAlias

from roost.protocol.task.secure_sum.sum_thresholds import CellRule
from roost.stats.errors import FitError
from roost.stats.moments import MOMENTS_SECTION, Moments, require_no_overflow
from roost.stats.regressions.design import Term
from roost.stats.study import Block, Study, Total, presence_terms
from roost.stats.totals import Cell, Section

_Condition: TypeAlias = Mapping[str, Any]
_Query: TypeAlias = Mapping[str, Any]
_WIDTH: Final = MOMENTS_SECTION.width
_OPPOSITES: Final = (
    ("==", "!="),
    ("<", ">="),
    (">", "<="),
    ("in", "not in"),
    ("missing", "present"),
)
_NEGATIONS: Final = dict([*_OPPOSITES, *(pair[::-1] for pair in _OPPOSITES)])
_SCALE: Final = 0.9999
"""Puts an indicator's sum just above its count, where rounding cannot lower its units digit."""
_TWO_VALUES: Final = 2
_MAX_TERMS: Final = 256
"""The most terms that the guest accepts in one query."""


class ModelCells:
    """The indicators of a model's cells, including the reference cells that it has no term for."""

    def __init__(self, study: Study, terms: Sequence[Term]) -> None:
        """Find the cells of each combination of columns on which terms have conditions."""
        self._study, self._terms = study, [term.to_query() for term in terms]
        tables: dict[tuple[str, ...], list[dict[str, _Condition]]] = {}
        self._names: dict[tuple[str, ...], list[str]] = {}
        for term in terms:
            if conditions := {_axis_key(c): c for c in _list_conditions(study, term)}:
                key = tuple(sorted(conditions))
                tables.setdefault(key, []).append(conditions)
                self._names.setdefault(key, []).append(term.name)
        self._cells = {key: list(_cross(key, used)) for key, used in tables.items()}

    def sum_moments(self, **keys: Any) -> tuple[Total, list[list[Moments]]]:
        """Return the terms' total, and their moments in each block; none if they are withheld.

        Raises:
            FitError: If a cell is small in a model that is too large to withhold one block.
        """
        cells = [cell for table in self._cells.values() for cell in table]
        if len(cells) + len(self._terms) > _MAX_TERMS:
            if rare := next(filter(None, self.find_rare_terms(**keys).values()), None):
                raise self.explain(rare)
            cells = []
        query = {"op": "moments", "terms": [*cells, *self._terms], "complete": True, **keys}
        # Of the digits of an indicator's sums, only the one that is its count can be small.
        width = _WIDTH * len(query["terms"])
        section = Section(1, width, CellRule.MERGE, counts=max(1, _WIDTH * len(cells)))
        total = require_no_overflow(self._study.sum(query, [section]))
        return total, [list(_split(block, len(cells))) for block in total.blocks]

    def find_rare_terms(self, **keys: Any) -> dict[int, list[str]]:
        """Return the terms that have a small cell, by block. Blocks with few rows have none."""
        complete, rare = presence_terms(self._terms), dict[int, list[str]]()
        for batch in self._batch_tables(max(1, _MAX_TERMS - len(complete))):
            sizes = [_WIDTH * len(cells) for _, cells in batch]
            sections = [Section(1, size, CellRule.MERGE, counts=size) for size in sizes]
            terms = [*(cell for _, cells in batch for cell in cells), *complete]
            query = {"op": "moments", "terms": terms, "complete": True, **keys}
            total = self._study.sum(query, [*sections, *[MOMENTS_SECTION] * len(complete)])
            for block in total.blocks:
                has_rows = not complete or block.sections[-1][0].values is not None
                for (key, _), (cell,) in zip(batch, block.sections, strict=False):
                    if has_rows and cell.values is None:
                        rare.setdefault(block.index, []).extend(self._names[key])
        return {index: list(dict.fromkeys(names)) for index, names in rare.items()}

    def explain(self, names: Sequence[str]) -> FitError:
        """Return the error for terms of which at least one has a small cell."""
        problem = (
            f"{' or '.join(names)} singles out fewer than {self._study.options.min_count} rows; "
            "remove it, combine rare categories, or lower --min-count"
        )
        return FitError(problem, reason="too_few_rows", terms=list(names))

    def _batch_tables(self, room: int) -> Iterator[list[tuple[tuple[str, ...], list[_Query]]]]:
        """Split the cells into queries of at most `room`, each cell with the key of its table."""
        cells = [(key, cell) for key, table in self._cells.items() for cell in table]
        for start in range(0, len(cells), room):
            parts = itertools.groupby(cells[start : start + room], key=itemgetter(0))
            yield [(key, [cell for _, cell in part]) for key, part in parts]


def _list_conditions(study: Study, term: Term) -> Iterator[_Condition]:
    """Yield a term's conditions. A numeric column with two values, such as a flag, acts as one."""
    for factor in term.factors:
        column = study.columns.get(factor["column"])
        if "op" in factor:
            yield factor
        elif column is not None and 0 < len(column.levels or ()) <= _TWO_VALUES:
            yield {"column": column.name, "op": "==", "value": (column.levels or ())[0]}


def _axis_key(condition: _Condition) -> str:
    """Identify an axis. The categories of one column exclude each other, so they share one."""
    return json.dumps(condition["column"] if condition["op"] == "==" else condition, sort_keys=True)


def _cross(keys: Sequence[str], used: Sequence[Mapping[str, _Condition]]) -> Iterator[_Query]:
    axes = []
    for key in keys:
        first, *others = {json.dumps(term[key]): term[key] for term in used}.values()
        rest = {**first, "op": _NEGATIONS[first["op"]]}
        if others:
            values = [condition["value"] for condition in (first, *others)]
            rest = {"column": first["column"], "op": "not in", "values": values}
        axes.append([first, *others, rest])
    return ({"factors": list(cell), "scale": _SCALE} for cell in itertools.product(*axes))


def _split(block: Block, skipped: int) -> Iterator[Moments]:
    ((cell,),) = block.sections
    values = cell.values or ()
    for start in range(_WIDTH * skipped, len(values), _WIDTH):
        moments = Moments.from_cell(Cell(0, 0, values[start : start + _WIDTH]))
        assert moments is not None
        yield moments
