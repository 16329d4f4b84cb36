"""Importing an export so that it conforms to a study's data dictionary."""

from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import cast

from roost.tables.diagnostics import AmbiguousTableError, ImportNote, TableError
from roost.tables.dictionary.mapping import MappingAnswers, TableMapping, mapping_file
from roost.tables.dictionary.report import ConformanceReport, NonconformingTableError
from roost.tables.dictionary.table_mapper import TableMapper
from roost.tables.dictionary.table_schema import columns_digest
from roost.tables.files.csv_conversion import open_as_text
from roost.tables.files.layout_detection import Layout
from roost.tables.files.row_source import RowSource
from roost.tables.folder import TAG, has_person_ids, install_table, staging_directory
from roost.tables.importing.imported_table import StoredTable
from roost.tables.importing.importer import ID_DROPPED, normalize_options
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.quality_checks import joined_line_notes
from roost.tables.importing.table_writer import TableWriter
from roost.tables.inference.reader import ReadOptions, TableFormat, detect_format, feed_rows
from roost.tables.parsing.columns import Column, ColumnKind
from roost.tables.parsing.numbers import KEEPABLE_MARKERS
from roost.tables.public_columns import DataDictionary


def conformance_tag(dictionary: DataDictionary) -> str:
    """Return the text that a device announces for a conforming table: `trial@0 (DIGEST)`."""
    return f"{dictionary.reference or 'file'} ({columns_digest(*dictionary.columns)})"


def import_with_dictionary(
    path: Path,
    folder: Path,
    dictionary: DataDictionary,
    answers: MappingAnswers,
    options: ReadOptions,
    *,
    confirm: Callable[[ConformanceReport], None],
    predict: PredictionType | None = None,
    keep_totals: bool = False,
) -> StoredTable:
    """Check an export, convert it, and store it and its mapping, replacing any earlier table.

    Args:
        path: The export.
        folder: The destination folder.
        dictionary: The study's dictionary.
        answers: The owner's answers about columns, codes and units.
        options: The options for reading the file. The label is a column of the dictionary.
        confirm: Gets the proposals before anything is stored, and raises to cancel the import.
        predict: Whether the label holds classes or a number; None decides by its values.
        keep_totals: Whether to keep a last row that is the sum of the others.

    Raises:
        NonconformingTableError: If there are mismatches or open questions.
        TableError: If the file is not a table, or an answer is invalid.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    notes: list[ImportNote] = []
    stored = TableMapping.load(mapping_file(folder))
    with open_as_text(path, options.sheet, notes) as text, staging_directory(folder) as directory:
        staging, converted = Path(directory), Path(directory, "converted", path.name)
        converted.parent.mkdir()
        known = [word for column in dictionary.columns for word in (column.name, *column.levels)]
        form = detect_format(text, options, thorough=True, only=frozenset(), known=known)
        if form.questions:
            raise AmbiguousTableError(path.name, form.questions)
        notes += joined_line_notes(form, path)
        mapper = TableMapper(form, dictionary, stored, answers, options)
        mapper.write(converted)
        if mapper.report.questions or mapper.report.mismatches:
            raise NonconformingTableError(path.name, mapper.report)
        declared, reading = _declared_format(converted, mapper, options)
        with closing(TableWriter(staging, reading, keep_totals=keep_totals)) as writer:
            if not feed_rows(declared, reading, writer):
                raise TableError(f"{path.name} changed while it was being read")
            table = writer.finish(predict)
        notes += [ID_DROPPED] if has_person_ids(folder) and not reading.id else []
        (staging / TAG).write_text(conformance_tag(dictionary), encoding="utf-8")
        confirm(mapper.report)
        mapper.mapping.save(mapping_file(folder), staging)
        install_table(staging, folder)
    unused = (form.name(at) for at in range(len(form.columns)) if at not in mapper.mappers)
    left_out = dict.fromkeys(unused, "it is not mapped to a column of the dictionary")
    left_out |= dict.fromkeys(mapper.mapping.left_out, "as requested")
    return replace(table, left_out=left_out | table.left_out, notes=(*notes, *table.notes))


def _declared_format(
    path: Path, mapper: TableMapper, options: ReadOptions
) -> tuple[TableFormat, ReadOptions]:
    """Describe the converted file by the dictionary, so that no type is inferred from the data."""
    columns = tuple(
        Column(
            column.name,
            cast("ColumnKind", column.kind),
            column.unit,
            kept_markers=KEEPABLE_MARKERS & {level.lower() for level in column.levels},
        )
        for column in (column_mapper.column for column_mapper in mapper.mappers.values())
    )
    layout = Layout(",", tuple(c.name for c in columns), ("",) * len(columns), skipped=0)
    reading = ReadOptions(
        encoding="utf-8",
        label=options.label,
        id=mapper.mapping.id,
        missing_ids=options.missing_ids,
        analysis_only=options.analysis_only,
        words=frozenset(column.name for column in columns if column.kind == "words"),
    )
    form = TableFormat(RowSource(path, "utf-8"), layout, ".", None, columns, (), sampled=False)
    return form, normalize_options(reading)
