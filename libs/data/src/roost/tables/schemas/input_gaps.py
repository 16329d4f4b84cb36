"""The rows that a model cannot predict, and the inputs that are blank in every row (DICT-044)."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import date, timedelta
from typing import Final

from roost.tables.parsing.columns import TYPE_FAMILIES
from roost.tables.parsing.numbers import is_missing, strip_inequality_sign, strip_trailing_flag
from roost.tables.schemas.schema import InputColumn
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note

_SHOWN: Final = 8
_EPOCH: Final = date(1970, 1, 1)


class UnreadableRows(Note):
    """A warning about rows with an unreadable cell, after which a command exits with an error."""

    __slots__ = ()


class InputGaps:
    """A record of the cells that give a model no input.

    Attributes:
        strict: The columns in which an unknown category fails its row.
        failed: The index of each row without a prediction.
    """

    def __init__(self, strict: Collection[str] = ()) -> None:
        self.strict = strict
        self.failed: set[int] = set()
        self._rows = defaultdict[InputColumn, int](int)
        self._filled: set[str] = set()
        self._problems = defaultdict[str, list[int]](list)
        self._unreadable = defaultdict[InputColumn, dict[int, str]](dict)
        self._negative = defaultdict[str, list[int]](list)
        self._warnings: list[Note] = []

    def ignore(self, column: InputColumn, difference: str) -> None:
        """Record that a column counts as empty. `difference` is a predicate, such as "is in lb"."""
        self._filled.add(column.name)
        self._warnings.append(
            Note.warning(
                f"{column.name!r} {difference}, so it counts as empty, as in training; "
                "to use it, convert the column"
            )
        )

    def assume_unit(self, column: InputColumn) -> None:
        """Record that a column on which the sites differed has no unit in the table."""
        self._warnings.append(
            Note.warning(
                f"{column.name!r} has no unit, so the model takes it in {column.unit}; if it "
                "has another unit, convert the column"
            )
        )

    def observe_unreadable(self, column: InputColumn, cells: Mapping[int, str]) -> None:
        """Fail the rows of some cells, by their index among those that `observe` gets next."""
        for index, cell in cells.items():
            row = self._rows[column] + index
            self._unreadable[column][row + 1] = cell.strip()[:80]
            self.failed.add(row)

    def observe_negative(self, column: InputColumn, indexes: Collection[int]) -> None:
        """Fail the rows with a negative exposure, by their index as in `observe_unreadable`."""
        for row in (self._rows[column] + index for index in indexes):
            self._negative[column.name].append(row + 1)
            self.failed.add(row)

    def observe(self, column: InputColumn, cells: Sequence[str], is_gap: Sequence[bool]) -> None:
        """Record a column's next cells, and whether each is missing or an unknown category."""
        name, start = column.name, self._rows[column]
        self._rows[column] += len(cells)
        is_categorical = column.kind == "words"
        if not all(is_gap) or (is_categorical and not all(map(is_missing, cells))):
            self._filled.add(name)
        if not (column.required or name in self.strict):
            return
        for row, (cell, gap) in enumerate(zip(cells, is_gap, strict=True), start):
            is_unknown = gap and is_categorical and not is_missing(cell)
            if is_unknown or (gap and column.required):
                shown = repr(cell.strip()[:80])
                problem = f"does not know {shown} in" if is_unknown else "needs a value in"
                self._problems[f"the model {problem} {name!r}"].append(row + 1)
                self.failed.add(row)

    def notes(self, filled: Collection[str] = ()) -> Iterator[Note]:
        """Yield a warning for each cause of failed rows, and each blank column but `filled`."""
        yield from self._warnings
        for column, cells in self._unreadable.items():
            values = abbreviate_names([*map(repr, dict.fromkeys(cells.values()))], _SHOWN)
            expected = "yes or no" if column.kind == "yes/no" else TYPE_FAMILIES[column.kind]
            yield UnreadableRows.warning(
                f"{_describe_rows(cells)}, because {column.name!r} has {values} where the model "
                f"takes {expected}; correct the file, {_suggest_reading(cells.values())}or read "
                "such a cell as missing with "
                f"--missing {next(iter(cells.values()))!r}"
            )
        for name, rows in self._negative.items():
            yield Note.warning(f"{_describe_rows(rows)}, because the exposure {name!r} is negative")
        for problem, rows in list(self._problems.items())[: 2 * _SHOWN]:
            fix = "" if "needs a value" in problem else "; train a new model that has this category"
            yield Note.warning(f"{_describe_rows(rows)}, because {problem}{fix}")
        for column in self._rows:
            if column.name not in {*self._filled, *filled} and not column.required:
                fill = "no category" if column.kind == "words" else format_input(column, 0)
                effect = "treats it as missing" if column.is_raw else f"assumes {fill}"
                yield Note.warning(f"{column.name!r} is blank in every row; the model {effect}")


def _suggest_reading(cells: Collection[str]) -> str:
    """Return the options that read bounds and flagged numbers, as clauses that end in a comma."""
    has_bounds = any(strip_inequality_sign(cell) != cell for cell in cells)
    has_flags = any(strip_trailing_flag(cell) != cell for cell in cells)
    return (
        "read a bound as its number with --limits value, " * has_bounds
        + "ignore a number's flag with --drop-marks, " * has_flags
    )


def _describe_rows(rows: Collection[int]) -> str:
    plural, shown = "s" * (len(rows) > 1), abbreviate_names([*map(str, rows)], _SHOWN)
    return f"no prediction for {len(rows):,} row{plural} (row{plural} {shown})"


def format_input(column: InputColumn, scaled: float) -> str:
    """Format an encoded number or date in its column's own unit."""
    value = scaled * column.scale + column.mean
    if column.kind == "date":
        return str(_EPOCH + timedelta(days=value + 1e-6))
    return f"{value:g} {column.unit}".strip()
