"""Checks that keep a bad reading out of a table (TABLE-041)."""

import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Self

from roost.tables.appending.stored_rows import StoredRows
from roost.tables.collecting.inbox import MAX_READING_BYTES
from roost.tables.diagnostics import TableError
from roost.tables.files.json_rows import flatten_record
from roost.tables.parsing.categories import normalized_spelling_key
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.dates import parse_date_as_epoch_days, parse_time_as_hours
from roost.tables.parsing.numbers import is_missing, parse_number

Reading = dict[str, Any]
Ranges = Mapping[str, tuple[float, float]]

_NUMBER: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?", re.ASCII)
_MAX_CLASSES: Final = 10
_MAX_FACTOR: Final = 1e6
"""The factor above a column's typical size at which a value would ruin its scaling."""


def parse_reading(payload: bytes) -> Reading:
    """Parse a message as a flat row, or raise `TableError`."""
    if len(payload) > MAX_READING_BYTES:
        raise TableError(f"the message exceeds {MAX_READING_BYTES} bytes")
    try:
        value = json.loads(payload.decode("utf-8-sig"), parse_constant=lambda _: None)
        reading = dict(flatten_record(value))
        json.dumps(reading, ensure_ascii=False, allow_nan=False).encode()
    except (ValueError, AttributeError, RecursionError):
        raise TableError("the message is not a JSON object in UTF-8") from None
    return reading


def class_key(label: object) -> str:
    """Return the same text for all spellings of a class."""
    key = normalized_spelling_key(str(label))
    number = YES_NO.get(key, parse_number(key, "."))
    return key if number is None else repr(number)


def _as_number(value: object, unit: str = "") -> float | None:
    """Parse a number like a served model does: without separators, and only in its own unit."""
    text = str(value).strip().removesuffix(unit).strip()
    return float(text) if _NUMBER.fullmatch(text) else None


def _kind_of(value: object) -> str:
    if isinstance(value, bool):
        return "yes/no"
    if isinstance(value, str) and parse_date_as_epoch_days(value, None) is not None:
        return "date"
    if isinstance(value, str) and parse_time_as_hours(value) is not None:
        return "time"
    return "words" if _as_number(value) is None else "number"


@dataclass(frozen=True)
class ExpectedColumns:
    """The columns that each reading must have.

    Attributes:
        kinds: The type of each column; empty if a dictionary checks the readings instead.
        label: The column that must not be null; empty for none.
        sizes: The typical absolute value of numeric columns.
        classes: The `class_key` of each stored class; None unless the label has classes.
        units: The units of the columns that have one.
        is_new: Whether the table does not exist yet.
    """

    kinds: Mapping[str, str] = field(default_factory=dict)
    label: str = ""
    sizes: Mapping[str, float] = field(default_factory=dict)
    classes: Collection[str] | None = None
    units: Mapping[str, str] = field(default_factory=dict)
    is_new: bool = False

    @classmethod
    def of_table(cls, stored: StoredRows, id_column: str) -> Self:
        """Describe a stored table."""
        output = stored.description.get("output", {})
        sizes = {
            entry["name"]: math.sqrt(entry["squares"] / entry["count"])
            for entry in (*stored.description.get("inputs", ()), output)
            if entry.get("count") and "squares" in entry
        }
        kinds = {name: entry["kind"] for name, entry in stored.columns.items()}
        classes = {*map(class_key, output["classes"])} if "classes" in output else None
        units = {name: entry["unit"] for name, entry in stored.columns.items() if "unit" in entry}
        kinds |= {id_column: "text"} if id_column else {}
        return cls(kinds, stored.label, sizes, classes, units)

    @classmethod
    def of_majority(
        cls, readings: Collection[Reading], label: str, predict: str | None, skip: Collection[str]
    ) -> Self:
        """Describe a new table by the columns and types that most labeled readings have."""
        labeled = [reading for reading in readings if reading.get(label) is not None]
        columns, kinds, sizes = defaultdict[str, list[Any]](list), {label: "empty"}, {}
        for name, value in (item for reading in labeled for item in reading.items()):
            if not isinstance(value, list):
                columns[name].append(value)
        for name, values in columns.items():
            if 2 * len(values) > len(labeled) and (name == label or name not in skip):
                votes = Counter(_kind_of(value) for value in values if not is_missing(str(value)))
                kinds[name] = max(votes, key=votes.__getitem__, default="empty")
                if numbers := sorted(abs(n) for n in map(_as_number, values) if n is not None):
                    sizes[name] = numbers[len(numbers) * 9 // 10]
        common = Counter(map(class_key, columns[label])).most_common(_MAX_CLASSES)
        are_few = sum(count for _, count in common) >= 0.9 * len(columns[label])
        has_classes = predict == "classes" if predict else are_few or kinds[label] != "number"
        return cls(kinds, label, sizes, () if has_classes else None, is_new=True)

    def check(self, reading: Reading, ranges: Ranges) -> None:
        """Raise `TableError` if a reading does not fit."""
        if self.label and reading.get(self.label) in (None, ""):
            raise TableError(f"the reading lacks the label {self.label!r}")
        for name, kind in self.kinds.items():
            if name not in reading:
                raise TableError(f"the reading lacks {name!r}; send null for a missing value")
            if not is_missing(str(reading[name])):
                self._check_value(name, kind, reading[name])
        for name, (low, high) in ranges.items():
            number = _as_number(reading.get(name), self.units.get(name, ""))
            if number is not None and not low <= number <= high:
                raise TableError(f"{name!r} must be from {low:g} to {high:g}, got {number:g}")

    def _check_value(self, name: str, kind: str, value: object) -> None:
        number = _as_number(value, self.units.get(name, "")) if kind == "number" else 0.0
        # An append checks the other types, but a new table would adapt to a bad value.
        is_odd = self.is_new and kind in ("yes/no", "date", "time") and _kind_of(value) != kind
        if isinstance(value, list) or number is None or is_odd:
            raise TableError(f"{name!r} must have the type {kind}, got {value!r:.40}")
        if abs(number) > _MAX_FACTOR * max(1.0, self.sizes.get(name, math.inf)):
            raise TableError(f"{name!r} is {number:g}, over a million times its usual size")
