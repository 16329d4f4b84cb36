"""Reading a table for inference as the site's import would (DICT-041)."""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.report import Mismatch, NonconformingTableError, SkippedRows
from roost.tables.dictionary.table_schema import coding_digest
from roost.tables.dictionary.units import IDENTITY
from roost.tables.inference.reader import ReadOptions, TableFormat, detect_layout
from roost.tables.inference.table_source import TableInput
from roost.tables.input_ranges import RangeCheck
from roost.tables.mapped_table import MappedTable, open_mapped_table, stored_dictionary
from roost.tables.mappings.stored_mapping import ColumnMapping, TableMapping, load_mapping
from roost.tables.mappings.stored_options import expect_headings, open_with_mapping
from roost.tables.model_dictionary import read_model_dictionary
from roost.tables.public_columns import DataDictionary, PublicColumn
from roost.tables.schemas.input_gaps import InputGaps, UnreadableRows
from roost.tables.schemas.schema import Schema
from roost.tables.schemas.table_encoding import encode_table
from roost.wire.name_lists import abbreviate_names, quote_names
from roost.wire.notes import Note, NoteLike


@dataclass(frozen=True)
class PredictionInput:
    """A table that is encoded for a model.

    Attributes:
        form: The format of the table as it was given.
        blocks: Its rows in blocks, each with one list of values per network input. All inputs of a
            row that cannot be predicted are NaN, or infinite for trees, which accept NaN.
        notes: The findings, which are complete after the last block.
    """

    form: TableFormat
    blocks: Iterator[list[list[float]]]
    notes: list[NoteLike]


@contextmanager
def open_prediction_input(
    table: TableInput,
    schema: Schema,
    metadata: Mapping[str, Any],
    options: ReadOptions,
    mapping: TableMapping,
    unknown: dict[str, str],
) -> Iterator[PredictionInput]:
    """Open a table under a site's mapping, which may be empty, and the model's dictionary.

    `unknown` receives an example of an unknown category for each column that has one.

    Raises:
        TableError: If the table lacks an input, or does not conform to the dictionary.
    """
    carried, names = read_model_dictionary(metadata), {column.name for column in schema.inputs}
    dictionary = stored_dictionary(mapping) or carried
    gaps, skipped = InputGaps(_complete_columns(schema, carried)), SkippedRows()
    ranges = RangeCheck(schema, metadata, dictionary)
    with ExitStack() as stack:
        if dictionary is None and not mapping.reference:
            types = {column.name: column.kind for column in schema.inputs}
            options = expect_headings(options, names | mapping.headings)
            source = stack.enter_context(
                open_with_mapping(table, mapping, options, model_types=types)
            )
            form, encoded = encode_table(source.path, schema, source.options, unknown, gaps)
            notes: list[NoteLike] = [*source.notes(form)]
        else:
            mapped = stack.enter_context(_convert(table, schema, options, mapping, dictionary))
            _, encoded = encode_table(
                mapped.form.source.path, schema, mapped.options, unknown, gaps
            )
            skipped = mapped.skipped
            form, notes = mapped.source_form, [*mapped.notes, *mapped.proposals]

        def blocks() -> Iterator[list[list[float]]]:
            start, no_prediction = 0, math.inf if schema.inputs[0].is_raw else math.nan
            for _, inputs in encoded:
                ranges.observe(inputs)
                rows = range(start, start := start + len(inputs[0]))
                failures = (gaps.failed, skipped.lines, skipped.unreadable)
                for row in {row for failed in failures if failed for row in rows if row in failed}:
                    for values in inputs:
                        values[row - rows.start] = no_prediction
                yield inputs
            notes.extend([*ranges.notes(), *gaps.notes(skipped.values)])
            if skipped.lines:
                notes.append(_describe_skipped(skipped, has_mapping=dictionary is not carried))
            if skipped.unreadable:
                notes.append(_describe_unreadable([*skipped.unreadable.values()]))
            effect = "counts as missing" if schema.inputs[0].is_raw else "matches no category"
            notes.extend(
                f"the model does not know {word!r} in column {column!r}; it {effect}"
                for column, word in unknown.items()
                if column not in gaps.strict
            )

        yield PredictionInput(form, blocks(), notes)


def _describe_skipped(skipped: SkippedRows, *, has_mapping: bool) -> Note:
    """Warn of the rows that a dataset's dictionary, or else the model's own copy, rejected."""
    subject = "the dataset's dictionary" if has_mapping else "the model"
    return Note.warning(
        f"no prediction for {skipped.describe(subject)}; correct the file, or "
        f"{'import the dataset and ' if has_mapping else ''}train a new model with a version of "
        "the dictionary that has the category "
        "(`roost model init --dictionary NAME --label COLUMN --model NEW`)"
    )


def _describe_unreadable(cells: Sequence[Mismatch]) -> UnreadableRows:
    """Warn of the rows with a cell that does not conform to the dictionary."""
    shown = [f"line {c.line}: {c.value!r} in {c.column!r} {c.problem}" for c in cells]
    return UnreadableRows.warning(
        f"no prediction for {len(cells):,} row{'s' * (len(cells) > 1)} "
        f"({abbreviate_names(shown)}); correct the file"
    )


def _complete_columns(schema: Schema, dictionary: DataDictionary | None) -> set[str]:
    """Return the inputs that lack no category for being rare, so that any other one is new."""
    levels = {c.name: set(c.levels) for c in dictionary.columns} if dictionary else {}
    return {c.name for c in schema.inputs if c.required or set(c.words) == levels.get(c.name)}


@contextmanager
def _convert(
    table: TableInput,
    schema: Schema,
    options: ReadOptions,
    mapping: TableMapping,
    dictionary: DataDictionary | None,
) -> Iterator[MappedTable]:
    if dictionary is None:
        raise TableError(
            f"the dataset does not contain its dictionary ({mapping.reference}); import it again, "
            "or use --no-mapping for a table with the model's own units and categories"
        )
    units = {column.name: column.unit for column in dictionary.columns}
    for column in schema.inputs:
        if column.name not in units:
            raise TableError(f"the dataset has no column {column.name!r}, which the model needs")
        if column.unit and units[column.name] not in ("", column.unit):
            raise TableError(
                f"the dataset has {column.name!r} in {units[column.name]}, but the model takes it "
                f"in {column.unit}"
            )
    if not mapping.reference:
        mapping = replace(mapping, columns={c.name: _harmonized(c) for c in dictionary.columns})
    # A model accepts outliers, gaps and fractions that the study's import would refuse.
    relaxed = (replace(c, bounds=None, required=False, integer=False) for c in dictionary.columns)
    try:
        with open_mapped_table(
            table,
            mapping,
            options,
            columns=[column.name for column in schema.inputs],
            dictionary=replace(dictionary, columns=tuple(relaxed)),
            answers=MappingAnswers(skip_unknown=True),
        ) as mapped:
            yield mapped
    except NonconformingTableError as error:
        details = str(error).partition("\n")[2]
        raise TableError(
            "the table does not fit the model's dictionary. Correct it, or store these answers "
            f"with `roost data import` and select that dataset with --dataset:\n{details}"
        ) from error


def _harmonized(column: PublicColumn) -> ColumnMapping:
    """Return the rules of a column whose numbers have the model's unit, unless they state one."""
    return ColumnMapping(column.name, coding_digest(column), conversions={"": IDENTITY})


def find_dataset(
    data: Path, table: Path, schema: Schema, options: ReadOptions, model: str, notes: list[NoteLike]
) -> Path | None:
    """Return the dataset in `data` whose mapping yields a model's inputs from a table, if any.

    A dataset with the model's name takes precedence.

    Raises:
        TableError: If several datasets with different rules qualify, or one fits only in part.
    """
    inputs, rules = {column.name for column in schema.inputs}, dict[str, str]()
    doubt = ""
    for folder in sorted(path for path in data.glob("[!.]*") if path.is_dir()):
        mapping = load_mapping(folder)
        if mapping.reference and inputs <= mapping.columns.keys():
            headings = {mapping.columns[name].source for name in inputs}
        elif inputs <= mapping.types.keys():
            headings = inputs
        else:
            continue
        present = _read_headings(table, mapping, options)
        if headings <= present:
            values = [mapping.options.get(key) for key in ("missing", "dates", "century")]
            rules[folder.name] = repr((values, list(map(mapping.columns.get, sorted(inputs)))))
        elif converted := sorted(_converted_headings(mapping) & headings & present):
            doubt = (
                f"the dataset {folder.name!r} converts {quote_names(converted)}, but {table.name} "
                f"lacks its column {quote_names(sorted(headings - present))}; add --dataset "
                f"{folder.name} for the device's units and codes, or else --no-mapping"
            )
        else:
            notes.append(f"the mapping of {folder.name!r} is not used: it has other headings")
    if doubt and not rules:
        raise TableError(doubt)
    if model not in rules and len(set(rules.values())) > 1:
        raise TableError(
            f"{table.name} fits the datasets {quote_names(list(rules))}, which are read "
            "differently; select one with --dataset, or use --no-mapping"
        )
    return data / (model if model in rules else next(iter(rules))) if rules else None


def _converted_headings(mapping: TableMapping) -> set[str]:
    """Return the headings whose values the mapping changes."""
    return {
        rules.source
        for rules in mapping.columns.values()
        if rules.recodes or any(tuple(pair) != IDENTITY for pair in rules.conversions.values())
    }


def _read_headings(table: Path, mapping: TableMapping, options: ReadOptions) -> set[str]:
    options = expect_headings(options, mapping.headings)
    with suppress(TableError), open_with_mapping(table, mapping, options) as source:
        return set(detect_layout(source.path, source.options, mapping.headings).names)
    return set()
