"""Making room in a table for new categories, newly filled columns and more precise values."""

from __future__ import annotations

import math
from array import array
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain, compress, islice
from pathlib import Path

from roost.tables.appending.arrays import shortest_decimals, write_matrix, write_vector
from roost.tables.appending.columns import Entry, decode, encode, is_present, load_statistics
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.stored_rows import StoredRows, copy_schema
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.history import TableHistory
from roost.tables.importing.analysis_table import describe_for_analysis, is_changed_by_float32
from roost.tables.importing.identifier_detection import is_identifier
from roost.tables.inference.reader import ReadOptions
from roost.tables.npy_writer import pack_array
from roost.tables.parsing.columns import F32_MAX_INTEGER, Column
from roost.wire.name_lists import quote_names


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
        if name == stored.label or not (added := quote_names(entry["words"][known:])):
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


def widen_training_arrays(stored: StoredRows, new: NewRows, scratch: Path) -> None:
    """Rewrite the features or labels as float64 if float32 would merge recent and new values."""
    if not (stored.label and stored.analysis):  # Without that copy, the new values fit.
        return
    recent, precise = stored.analysis.last_block(), set[str]()
    for index, (name, entry) in enumerate(stored.columns.items()):
        if entry["kind"] in ("number", "date", "time"):
            column = Column(name, entry["kind"])
            column.update_statistics((*recent[index :: len(stored.columns)], *new.values[name]))
            if column.needs_float64:
                precise.add(name)
    if stored.labels.kind == "f" and stored.label in precise:
        labels = array("d", filter(is_present, stored.column(stored.label)))
        stored.labels = write_vector(scratch / "wide-labels", labels)
    inputs, old = stored.description["inputs"], stored.features
    if old.kind == "f" and any(entry["name"] in precise for entry in inputs):
        blocks = _exact_features(stored)
        stored.features = write_matrix(scratch / "wide-features", "d", old.width, blocks)


def _exact_features(stored: StoredRows) -> Iterator[list[array[float]]]:
    """Yield blocks of features by column, with their numbers taken from ``analysis.npy``."""
    inputs = stored.description["inputs"]
    numeric = {entry["name"] for entry in inputs if entry["kind"] != "words"}
    rounded, width = chain.from_iterable(stored.features.blocks()), len(inputs)
    for exact in stored.blocks({stored.label, *numeric}):
        labeled = [*map(is_present, exact[stored.label])]
        rows = array("d", islice(rounded, sum(labeled) * width))
        yield [
            array("d", compress(exact[entry["name"]], labeled))
            if entry["name"] in numeric
            else rows[index::width]
            for index, entry in enumerate(inputs)
        ]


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
    yield ImportNote(f"new features, which were empty until now: {quote_names(filled)}")
