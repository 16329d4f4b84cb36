"""Encoding a table's rows as model inputs."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import filterfalse
from pathlib import Path
from typing import cast

from roost.tables.diagnostics import AmbiguousTableError, TableError
from roost.tables.files.row_source import Block
from roost.tables.inference.reader import (
    ReadOptions,
    TableFormat,
    apply_missing_markers,
    detect_format,
)
from roost.tables.parsing.categories import CategoryLookup, normalize_nfc
from roost.tables.parsing.columns import TYPE_FAMILIES, Column, ColumnKind, make_cell_parser
from roost.tables.parsing.numbers import is_missing, parse_number
from roost.tables.schemas.input_gaps import InputGaps
from roost.tables.schemas.record_encoding import find_category
from roost.tables.schemas.schema import InputColumn, Schema
from roost.wire.name_lists import quote_names


def encode_table(
    path: Path,
    schema: Schema,
    answers: ReadOptions,
    unknown: dict[str, str] | None = None,
    gaps: InputGaps | None = None,
) -> tuple[TableFormat, Iterator[tuple[Block, list[list[float]]]]]:
    """Read a table and encode its rows for a model.

    Args:
        path: The file.
        schema: The model's schema.
        answers: The user's options for reading the file.
        unknown: Receives, as rows are read, an example of an unknown category for each column.
        gaps: Receives, likewise, the cells that give no input, and lets an unreadable cell fail
            only its row. Without it, such a cell is an error.

    Returns:
        The detected format, and an iterator over blocks of a few thousand rows. Each item has the
        raw cells of all columns, and one list of values per network input.

    Raises:
        AmbiguousTableError: If part of the file is ambiguous.
        TableError: If the file is not a table, or lacks one of the model's input columns.
        OSError: If the file cannot be read.
    """
    numbers = frozenset(feature.name for feature in schema.inputs if feature.kind != "words")
    known = {feature.name for feature in schema.inputs}.union(
        *(feature.words for feature in schema.inputs)
    )
    form = detect_format(path, answers, thorough=True, only=numbers, known=known)
    names = [form.name(index) for index in range(len(form.columns))]
    lacking = [c.name for c in schema.inputs if c.name not in names and not c.is_optional]
    if lacking or not any(feature.name in names for feature in schema.inputs):
        wanted = ", ".join(lacking or (feature.name for feature in schema.inputs))
        lacks_exposure = schema.exposure is not None and schema.exposure.name in lacking
        raise TableError(
            f"{path.name} has no column {wanted}; it has {', '.join(filter(None, names))}"
            + ". To predict rates, add the exposure column with 1 in every row" * lacks_exposure
        )
    has_stray_cells = gaps is not None and any(q.is_about_cells for q in form.questions)
    if has_stray_cells:
        lenient = replace(answers, others_missing=True)
        form = detect_format(path, lenient, thorough=True, only=numbers, known=known)
        for column in form.columns:
            column.others_missing |= column.kind in ("number", "time")
    if questions := tuple(q for q in form.questions if gaps is None or not q.is_about_cells):
        raise AmbiguousTableError(path.name, questions)
    may_fail_rows, gaps = gaps is not None, gaps or InputGaps()
    taken: list[tuple[InputColumn, int | None]] = []
    for feature in schema.inputs:
        at = names.index(feature.name) if feature.name in names else None
        if at is not None:
            _check_column(form, at, feature, may_fail_rows=may_fail_rows)
            if difference := _describe_other_coding(form, at, feature, answers):
                gaps.ignore(feature, difference)
                at = None
            elif feature.is_optional and feature.unit and not form.columns[at].unit:
                gaps.assume_unit(feature)
        taken.append((feature, at))
    return form, _encode_blocks(form, answers, taken, {} if unknown is None else unknown, gaps)


def _describe_other_coding(
    form: TableFormat, at: int, wanted: InputColumn, answers: ReadOptions
) -> str:
    """Describe a column that training treats as empty (TABLE-091), or return an empty string."""
    if not wanted.is_optional:
        return ""
    if wanted.kind != "words":
        unit = "" if wanted.unit else form.columns[at].unit
        return unit and f"is in {unit}, but the model's column has no unit"
    if not wanted.yes_no:
        return ""
    cells: set[str] = set()
    for block in form.source.iter_row_blocks(form.layout):
        cells.update(apply_missing_markers(block, form.layout.names, answers)[at])
    present = {cell.strip() for cell in cells if not is_missing(cell)}
    values = {parse_number(cell, form.decimal or ".") for cell in present}
    if None in values or values <= {0, 1} or not present.isdisjoint(wanted.words):
        return ""
    return f"has numbers other than 0 and 1, but the model takes {quote_names(wanted.words)}"


def _check_column(form: TableFormat, at: int, wanted: InputColumn, *, may_fail_rows: bool) -> None:
    """Check a column's type and unit against the model's input."""
    column, file = form.columns[at], form.source.path.name
    if wanted.kind == "yes/no" and column.ambiguous_cell.isalpha():  # only t, or only f
        column.kind = "yes/no"
    actual, expected = TYPE_FAMILIES.get(column.kind, ""), TYPE_FAMILIES[wanted.kind]
    fits = actual in ("", expected) or wanted.kind == "words"
    if not (fits or (may_fail_rows and actual == "words" and _read_as_type(form, at, wanted))):
        raise TableError(
            f"{file} has {actual} in column {column.name!r}, where the model takes {expected}"
        )
    if may_fail_rows and column.kind == wanted.kind == "date":
        column.others_missing = True  # A date such as 31 February is not read.
    if column.unit and wanted.unit and column.unit != wanted.unit:
        message = f"{file} has column {column.name!r} in {column.unit}"
        raise TableError(f"{message}, the model takes it in {wanted.unit}")


def _read_as_type(form: TableFormat, at: int, wanted: InputColumn) -> bool:
    """Give a column of words the input's type, and return whether half of its cells have it."""
    column = form.columns[at]
    column.kind, column.others_missing = cast("ColumnKind", wanted.kind), True
    parse, readable, present = make_cell_parser(column, form.decimal, form.dates), 0, 0
    for block in form.source.iter_row_blocks(form.layout):
        cells = [*filterfalse(is_missing, block[at])]
        readable += sum(not math.isnan(value) for value in parse(cells) or ())
        present += len(cells)
    return 2 * readable >= present


def _encode_blocks(
    form: TableFormat,
    answers: ReadOptions,
    columns: Sequence[tuple[InputColumn, int | None]],
    unknown: dict[str, str],
    gaps: InputGaps,
) -> Iterator[tuple[Block, list[list[float]]]]:
    """Encode each input from the column at its index, which is None if the table lacks it."""
    for block in form.source.iter_row_blocks(form.layout):
        table = apply_missing_markers(block, form.layout.names, answers)
        inputs: list[list[float]] = []
        for wanted, at in columns:
            cells = [""] * len(block[0]) if at is None else table[at]
            if wanted.kind == "words":
                inputs += _encode_categories(wanted, cells, unknown, gaps)
                continue
            column = Column(wanted.name) if at is None else form.columns[at]
            if column.others_missing and not answers.others_missing:
                gaps.observe_unreadable(wanted, _find_unreadable(column, form, cells))
            inputs.append(_scale_numbers(wanted, column, form, cells, gaps))
        yield block, inputs


def _find_unreadable(column: Column, form: TableFormat, cells: Sequence[str]) -> dict[int, str]:
    """Return the cells that are neither missing nor of the column's type, by their index."""
    parse = make_cell_parser(replace(column, missing_markers=frozenset()), form.decimal, form.dates)
    return {
        row: cell
        for row, (cell, value) in enumerate(zip(cells, parse(cells) or (), strict=True))
        if math.isnan(value) and not is_missing(cell, column.kept_markers)
    }


def _encode_categories(
    wanted: InputColumn, cells: Sequence[str], unknown: dict[str, str], gaps: InputGaps
) -> list[list[float]]:
    """Encode a categorical column: one-hot, or for trees as indexes."""
    known = CategoryLookup(wanted.words, wanted.yes_no)
    code_by_cell = {cell: find_category(wanted, known, cell) for cell in {*cells}}
    new = (cell.strip() for cell, code in sorted(code_by_cell.items()) if code is None)
    if (word := next(filterfalse(is_missing, new), None)) is not None:
        unknown.setdefault(wanted.name, normalize_nfc(word))
    codes = [code_by_cell[cell] for cell in cells]
    gaps.observe(wanted, cells, [code is None for code in codes])
    if wanted.is_raw:
        return [[math.nan if code is None else float(code) for code in codes]]
    return [[float(code == row_code) for row_code in codes] for code in range(len(wanted.words))]


def _scale_numbers(
    wanted: InputColumn, column: Column, form: TableFormat, cells: Sequence[str], gaps: InputGaps
) -> list[float]:
    values = make_cell_parser(column, form.decimal, form.dates)(cells)
    if values is None:
        raise TableError(f"{form.source.path.name} changed while it was being read")
    if wanted.is_exposure:
        gaps.observe_negative(wanted, [row for row, value in enumerate(values) if value < 0])
    gaps.observe(wanted, cells, [*map(math.isnan, values)])
    if wanted.is_raw:
        return list(values)
    return [0.0 if math.isnan(v) else (v - wanted.mean) / wanted.scale for v in values]
