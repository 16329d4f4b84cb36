"""Recognizing an earlier file by its rows, where its digest is unknown or differs (TABLE-033).

If an import stored no digest, the first append records `rows:COUNT:DIGEST` of the table's rows.
An append that skips rows records `partial:INDEX,INDEX:rows:COUNT:DIGEST` of the others.
"""

from array import array
from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import blake2b
from itertools import chain, islice
from typing import Final

from roost.tables.appending.columns import Values, is_present
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows

_PREFIX: Final = "rows:"
_PARTIAL: Final = "partial:"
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


def digest_partial_file(new: NewRows, skipped: Collection[int]) -> str:
    """Return the history's entry for a file's rows, given the indexes of the skipped ones."""
    return f"{_PARTIAL}{','.join(map(str, skipped))}:{_digest(_rows(new.values), len(new))}"


def is_edited_copy(new: NewRows, skipped: Collection[int], digests: Iterable[str]) -> bool:
    """Return whether a file is a partly stored one whose skipped rows were corrected or deleted."""
    for entry in (entry for entry in digests if entry.startswith(_PARTIAL)):
        _, listed, digest = entry.split(":", 2)
        earlier, count = set(map(int, listed.split(","))), int(digest.split(":")[1])
        if count <= len(new) <= count + len(earlier):
            indexes = (i for i in range(len(new) + len(skipped)) if i not in skipped)
            rows = zip(indexes, _rows(new.values), strict=False)
            others = (row for index, row in rows if index not in earlier)
            if digest in (_digest(others, count), _digest(_rows(new.values), count)):
                return True
    return False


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
