"""Detection of inputs far outside the range that a model knows (DICT-042)."""

from collections import Counter
from collections.abc import Mapping, Sequence
from math import copysign, isinf, isnan
from typing import Any, Final

from roost.tables.public_columns import COLUMNS_KEY, DataDictionary, PublicColumns
from roost.tables.schemas.input_gaps import format_input
from roost.tables.schemas.schema import InputColumn, Schema
from roost.wire.notes import Note

MAX_DEVIATIONS: Final = 10


class RangeCheck:
    """A counter of the encoded values that are outside their input's limits."""

    def __init__(
        self, schema: Schema, metadata: Mapping[str, Any], dictionary: DataDictionary | None
    ) -> None:
        """Take the limits from the model's scaling and sample, and from a dictionary's ranges."""
        text = metadata.get(COLUMNS_KEY)
        sample = {c.name: c.bounds for c in PublicColumns.from_json(text).features} if text else {}
        declared = {c.name: c.bounds for c in dictionary.columns} if dictionary else {}
        self._limits: list[tuple[int, InputColumn, float, float]] = []
        position = 0
        for column in schema.inputs:
            if column.kind in ("number", "date"):
                limits = _scaled(column, declared.get(column.name)) or (
                    -MAX_DEVIATIONS, MAX_DEVIATIONS, *_scaled(column, sample.get(column.name)),
                )  # fmt: skip
                # A missing value is encoded as 0.
                self._limits.append((position, column, min(0, *limits), max(0, *limits)))
            position += column.width
        self._rows, self._counts = 0, Counter[InputColumn]()
        self._first: dict[InputColumn, tuple[int, float]] = {}

    def observe(self, inputs: Sequence[Sequence[float]]) -> None:
        """Check the next rows, given one list of values per network input."""
        for position, column, low, high in self._limits:
            values = inputs[position]
            if column.is_raw:
                values = [0.0 if isnan(v) else (v - column.mean) / column.scale for v in values]
            if values and (min(values) < low or max(values) > high):
                rows = [row for row, value in enumerate(values) if not low <= value <= high]
                self._counts[column] += len(rows)
                self._first.setdefault(column, (self._rows + rows[0] + 1, values[rows[0]]))
        self._rows += len(inputs[0])

    def notes(self) -> list[Note]:
        """Return a warning for each column that had such values."""
        notes = []
        for column, (row, scaled) in self._first.items():
            where = f" in row {row} ({self._counts[column]} of {self._rows} rows are affected)"
            notes.append(
                Note.warning(
                    f"{column.name!r} is {format_input(column, scaled)}"
                    f"{where if self._rows > 1 else ''}, outside the range that the model knows "
                    f"(around {format_input(column, 0)}); check the unit and missing-value codes"
                )
            )
        return notes


def _scaled(column: InputColumn, bounds: tuple[float, float] | None) -> tuple[float, ...]:
    """Scale a range. An open end is replaced with the default limit."""
    if bounds is None:
        return ()
    ends = ((bound - column.mean) / column.scale for bound in bounds)
    return tuple(copysign(MAX_DEVIATIONS, end) if isinf(end) else end for end in ends)
