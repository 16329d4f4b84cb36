"""Recognizing the file of a table whose import stored no digest of it (rule TABLE-033).

The first append records `rows:COUNT:DIGEST` of the table's rows in its place.
"""

from array import array
from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from itertools import chain, islice
from typing import Final

from roost.tables.appending.columns import Values, is_present
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows

_PREFIX: Final = "rows:"
_FLOAT32_INTEGERS: Final = 2**24


def digest_stored_rows(stored: StoredRows) -> str:
    """Return the history's entry for all rows of a table."""
    return _digest(chain.from_iterable(map(_rows, stored.blocks(stored.columns))), stored.rows)


def count_original_rows(new: NewRows, digests: Iterable[str]) -> int:
    """Return the number of original rows if the new rows start with all of them, else 0."""
    for entry in digests:
        count = int(entry.split(":")[1]) if entry.startswith(_PREFIX) else 0
        if 0 < count <= len(new) and _digest(_rows(new.values), count) == entry:
            return count
    return 0


def _rows(values: Mapping[str, Values]) -> Iterator[tuple[object, ...]]:
    return zip(*(map(_normalize, values[name]) for name in sorted(values)), strict=True)


def _normalize(cell: float | str) -> object:
    if not is_present(cell):
        return None
    if not isinstance(cell, int | float):
        return cell
    # A table's precision can change when it grows. Large values, such as times, stay exact.
    return array("f", [cell])[0] + 0.0 if abs(cell) < _FLOAT32_INTEGERS else float(cell)


def _digest(rows: Iterable[tuple[object, ...]], count: int) -> str:
    """Digest the first `count` rows regardless of their order, which an import may change."""
    hashes = (blake2b(repr(row).encode(), digest_size=16).digest() for row in islice(rows, count))
    return f"{_PREFIX}{count}:{sum(map(int.from_bytes, hashes)):x}"
