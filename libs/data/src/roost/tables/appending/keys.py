"""Recognizing repeated and corrected rows by a declared key (rule TABLE-032)."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from typing import Final

from roost.tables.appending.columns import Values, is_present
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import TableError
from roost.wire.name_lists import quote_names

_KEY_ADVICE: Final = "declare all columns that identify a row, each with --key"
_STORED_ADVICE: Final = (
    f"if they are duplicates, import all rows with --replace; otherwise {_KEY_ADVICE}"
)


def check_key(stored: StoredRows, key: Sequence[str], id_column: str) -> None:
    """Raise `TableError` if several stored rows have the same key."""
    counts, start = Counter[tuple[object, ...]](), 0
    for block in stored.blocks(stored.columns):
        stop = start + len(next(iter(block.values())))
        counts.update(_keys(block | {id_column: stored.people[start:stop]}, key))
        start = stop
    del counts[(None,) * len(key)]
    if repeats := counts.total() - len(counts):
        raise TableError(
            f"cannot use the key {quote_names(key)}: it repeats in {repeats:,} of the stored "
            f"rows; {_STORED_ADVICE}"
        )


def drop_repeats(
    stored: StoredRows, new: NewRows, key: Sequence[str], id_column: str
) -> dict[int, int]:
    """Drop the new rows that the table has; return the new row that corrects each stored row.

    New rows are numbered after the stored ones.

    Raises:
        TableError: If the key is missing in a new row, or is not unique.
    """
    values = new.values | ({id_column: new.people} if id_column else {})
    names = quote_names(key)
    rows: dict[tuple[object, ...], int] = {}
    is_kept = []
    for row, cells in enumerate(_keys(values, key)):
        if cells.count(None) == len(key):
            raise TableError(f"data row {row + 1} has no value in the key {names}; fill it in")
        first = rows.setdefault(cells, row)
        if first != row and not _is_equal(values, first, values, row):
            raise TableError(
                f"data rows {first + 1} and {row + 1} differ, but have the same {names}; "
                f"{_KEY_ADVICE}"
            )
        is_kept.append(first == row)
    matches: dict[int, int] = {}
    start = 0
    for block in stored.blocks(stored.columns):
        stop = start + len(next(iter(block.values())))
        block[id_column] = stored.people[start:stop]
        for offset, match in enumerate(map(rows.get, _keys(block, key))):
            if match is None:
                continue
            if match in matches:
                raise TableError(
                    f"several stored rows have the {names} of data row {match + 1}; "
                    f"{_STORED_ADVICE}"
                )
            matches[match] = start + offset
            is_kept[match] = not _is_equal(values, match, block, offset)
        start = stop
    new.repeated = is_kept[: len(is_kept) - new.restated].count(False)
    new.keep(is_kept)
    kept = enumerate(compress(range(len(is_kept)), is_kept), stored.rows)
    return {matches[row]: number for number, row in kept if row in matches}


def _keys(values: Mapping[str, Values], key: Sequence[str]) -> Iterator[tuple[object, ...]]:
    columns = ([cell if is_present(cell) else None for cell in values[name]] for name in key)
    return zip(*columns, strict=True)


def _is_equal(new: Mapping[str, Values], row: int, old: Mapping[str, Values], other: int) -> bool:
    pairs = ((values[row], old[name][other]) for name, values in new.items())
    return all(a == b or not (is_present(a) or is_present(b)) for a, b in pairs)
