"""Making room in a table for new categories, newly filled columns and more precise values."""

import math
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from roost.tables.appending.arrays import shortest_decimals, write_matrix
from roost.tables.appending.columns import Entry, decode, encode, is_present, load_statistics
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows, copy_schema
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.history import TableHistory
from roost.tables.importing.analysis_table import describe_for_analysis, is_changed_by_float32
from roost.tables.importing.identifier_detection import is_identifier
from roost.tables.inference.reader import ReadOptions
from roost.tables.npy_writer import pack_array
from roost.tables.parsing.columns import F32_MAX_INTEGER
from roost.tables.stored_checks import format_names


def add_categories(stored: StoredRows, new: NewRows, options: ReadOptions) -> Iterator[ImportNote]:
    """Give empty columns their type, spell categories as the table does, and report new ones.

    Raises:
        TableError: If a column turns out to identify people.
    """
    for name, column in new.columns.items():
        entry = stored.columns[name]
        if entry["kind"] == "empty" and column.count:
            entry |= describe_for_analysis(replace(column, name=name, words={}))
        if entry["kind"] != "words":
            continue
        known = len(entry["words"])
        new.values[name] = decode(entry, encode(entry, new.values[name], exact=options.exact_words))
        if name == stored.label or not (added := format_names(entry["words"][known:])):
            continue
        count = column.count + (stored.rows if known else 0)
        whole = replace(column, words=dict.fromkeys(entry["words"], 1), count=count)
        if name not in options.words and is_identifier(whole):
            raise TableError(
                f"column {name!r} now looks like names or other identifiers, which could leave "
                f"the device with a model; keep it with --words {name!r}, or import all rows with "
                f"--replace --leave-out {name!r}"
            )
        yield ImportNote(f"new categories in {name!r}: {added}")


def match_precision(stored: StoredRows, new: NewRows, history: TableHistory, scratch: Path) -> None:
    """Round new values like the stored ones, and add ``analysis.npy`` if TABLE-006 requires it."""
    if not stored.label:
        return
    table = stored.description
    entries = {entry["name"]: entry for entry in (*table["inputs"], table["output"])}
    rounded = history.rounded if stored.analysis else stored.float32_columns()
    history.rounded = [name for name in rounded if _fits_float32(entries[name], new)]
    if not stored.analysis and (
        history.rounded != rounded
        or not all(map(is_present, new.values[stored.label]))
        or any(stored.columns[name]["kind"] != "empty" for name in table.get("empty", ()))
    ):
        blocks = (
            [
                shortest_decimals(values)
                if name in rounded
                else encode(stored.columns[name], values, exact=True)
                for name, values in block.items()
            ]
            for block in stored.blocks(stored.columns)
        )
        stored.analysis = write_matrix(scratch / "analysis", "d", len(stored.columns), blocks)
    for name in history.rounded:
        values = new.values[name]
        new.values[name] = shortest_decimals(values) if stored.analysis else pack_array("f", values)


def _fits_float32(entry: Entry, new: NewRows) -> bool:
    column = load_statistics(entry)
    column.update_statistics(tuple(new.values[entry["name"]]))
    is_large = max(-column.minimum, column.maximum) > F32_MAX_INTEGER
    return not (is_large or column.needs_float64 or is_changed_by_float32(column))


def add_features(
    stored: StoredRows, new: NewRows, options: ReadOptions, scratch: Path
) -> Iterator[ImportNote]:
    """Make features of the empty columns that now have a value in a labeled row."""
    table = stored.description
    filled = [
        name
        for name in table.get("empty", ())
        if name in stored.columns and name not in options.analysis_only
        if any(
            is_present(value) and is_present(label)
            for value, label in zip(new.values[name], new.values[stored.label], strict=True)
        )
    ]
    if not filled:
        return
    old, width = stored.features, stored.features.width
    blocks = (
        [*(block[at::width] for at in range(width))]
        + [pack_array("d", [math.nan]) * (len(block) // width)] * len(filled)
        for block in old.blocks()
    )
    stored.features = write_matrix(scratch / "features", old.kind, width + len(filled), blocks)
    for name in filled:
        entry = copy_schema(stored.columns[name] | {"words": []})
        table["inputs"].append(entry | {"count": 0, "missing": old.rows})
        table["empty"].remove(name)
    yield ImportNote(f"new features, which were empty until now: {format_names(filled)}")
