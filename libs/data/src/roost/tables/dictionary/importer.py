"""Importing an export so that it conforms to a study's data dictionary."""

from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final, cast

from roost.tables.diagnostics import AmbiguousTableError, ImportNote, TableError
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.report import ConformanceReport, NonconformingTableError
from roost.tables.dictionary.table_mapper import TableMapper
from roost.tables.dictionary.table_schema import (
    ELIGIBILITY_KEY,
    dictionary_digest,
    format_table_schema,
)
from roost.tables.dictionary.visits import EarlierVisits
from roost.tables.files.layout_detection import Layout
from roost.tables.files.row_source import LineAccount, RowSource
from roost.tables.folder import TAG, has_person_ids, staging_directory
from roost.tables.history import install_with_history
from roost.tables.importing.imported_table import StoredTable
from roost.tables.importing.importer import (
    ID_DROPPED,
    normalize_options,
    prediction_type,
    stored_prediction_type,
)
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.table_writer import TableWriter
from roost.tables.inference.reader import ReadOptions, TableFormat, detect_format, feed_rows
from roost.tables.inference.table_source import TableInput, TableSource, verbatim_options
from roost.tables.mappings.changes import change_notes, inherited_notes
from roost.tables.mappings.stored_mapping import TableMapping, load_for_import, mapping_file
from roost.tables.mappings.stored_options import match_headings, open_with_mapping, record_options
from roost.tables.parsing.columns import Column, ColumnKind
from roost.tables.parsing.numbers import KEEPABLE_MARKERS
from roost.tables.public_columns import DataDictionary, declared_classes

_COLUMN_OPTIONS: Final = (
    "dates", "missing", "not_missing", "others_missing", "drop_marks", "limits", "words",
    "exact_words", "leave_out",
)  # fmt: skip
"""The options that the dictionary and the rules of its columns replace in a mapping."""


def conformance_tag(dictionary: DataDictionary) -> str:
    """Return the text that a device announces for a conforming table: `trial@0 (DIGEST)`."""
    return f"{dictionary.reference or 'file'} ({dictionary_digest(dictionary)})"


def import_with_dictionary(
    path: TableInput,
    folder: Path,
    dictionary: DataDictionary,
    answers: MappingAnswers,
    options: ReadOptions,
    *,
    confirm: Callable[[ConformanceReport], None],
    predict: PredictionType | None = None,
    keep_totals: bool = False,
    reset_mapping: bool = False,
) -> StoredTable:
    """Check an export, convert it, and store it and its mapping, replacing any earlier table.

    Args:
        path: The export.
        folder: The destination folder.
        dictionary: The study's dictionary.
        answers: The owner's answers about columns, codes and units.
        options: The options for reading the file. The label is a column of the dictionary.
        confirm: Gets the proposals before anything is stored, and raises to cancel the import.
        predict: Whether the label holds classes or a number. None keeps the stored choice, or
            else decides by its values and, if they leave doubt, by the dictionary.
        keep_totals: Whether to keep a last row that is the sum of the others.
        reset_mapping: Whether to ignore how the replaced table was read.

    Raises:
        NonconformingTableError: If there are mismatches or open questions.
        TableError: If the file is not a table, or an answer is invalid.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    stored, previous = load_for_import(folder, reset=reset_mapping)
    names = [column.name for column in dictionary.columns]
    roles = match_headings(options, names)
    options = replace(options, label=roles.label, analysis_only=roles.analysis_only)
    keep_totals = keep_totals or bool(stored.options.get("keep_totals"))
    with open_with_mapping(path, stored, options) as source, staging_directory(folder) as directory:
        staging = Path(directory)
        used = source.options  # A stored role may belong to a column that the dictionary lacks.
        source.options = replace(
            used,
            label=used.label if used.label in names else options.label,
            analysis_only=options.analysis_only | used.analysis_only.intersection(names),
        )
        form, mapper, converted = convert_export(source, dictionary, stored, answers, staging)
        if not stored.reference:  # Its roles name the file's columns, not the dictionary's.
            columns = mapper.mapping.columns.items()
            renamed = {name for name, rules in columns if rules.source in used.analysis_only}
            analyzed = source.options.analysis_only | (renamed - {source.options.label})
            source.options = replace(source.options, analysis_only=analyzed)
        lines = _review_eligibility(mapper.report, dictionary, previous, source.account(form))
        declared, reading = declared_format(converted, mapper, source.options)
        label_type = _declared_prediction_type(dictionary, reading.label)
        chosen = predict or stored_prediction_type(stored.options, declared, reading.label)
        with closing(TableWriter(staging, reading, keep_totals=keep_totals)) as writer:
            if not feed_rows(declared, reading, writer):
                raise TableError(f"{source.path.name} changed while it was being read")
            # A few whole numbers, such as 0 and 1, stay classes, as in earlier releases.
            finished = writer.finish(chosen, is_declared_number=label_type == "number")
            table = replace(finished, lines=lines)
        mapping = mapper.mapping
        mapping.reference = dictionary.reference or "file"
        mapping.dictionary = format_table_schema(dictionary)
        recorded = record_options(
            source, form, predict=prediction_type(table), keep_totals=keep_totals
        )
        mapping.options = {key: recorded[key] for key in recorded if key not in _COLUMN_OPTIONS}
        mapped = {*mapping.columns, *(rules.source for rules in mapping.columns.values())}
        unmapped = set(stored.options.get("analysis_only") or ()) - mapped  # These may return.
        mapping.options["analysis_only"] = sorted({*mapping.options["analysis_only"], *unmapped})
        notes = [
            *source.notes(form),
            *mapper.report.notes,
            *inherited_notes(options, source.options, folder),
            *change_notes(previous, mapping, declared),
        ]
        if not predict and label_type not in (None, used_type := prediction_type(table)):
            text = (
                f"the table predicts {reading.label!r} as {used_type}, but a model "
                f"from the dictionary predicts it as {label_type}"
            )
            notes.append(ImportNote.warning(text, f"--replace --predict {label_type}"))
        notes += [ID_DROPPED] if has_person_ids(folder) and not reading.id else []
        (staging / TAG).write_text(conformance_tag(dictionary), encoding="utf-8")
        confirm(mapper.report)
        mapping.append = stored.append
        mapping.save(mapping_file(folder), staging)
        install_with_history(staging, folder, table.snapshot, writer.start_history(path))
    unused = (form.name(at) for at in range(len(form.columns)) if at not in mapper.mappers)
    left_out = dict.fromkeys(unused, "it is not mapped to a column of the dictionary")
    left_out |= dict.fromkeys(mapper.mapping.left_out, "as requested")
    return replace(table, left_out=left_out | table.left_out, notes=(*notes, *table.notes))


def _declared_prediction_type(dictionary: DataDictionary, label: str) -> PredictionType | None:
    """Return the problem type of a model from the dictionary; None if it has no such model."""
    column = next((column for column in dictionary.columns if column.name == label), None)
    if column is None:
        return None
    if declared_classes(column):
        return "classes"
    return None if column.kind in ("words", "text") else "number"


def _review_eligibility(
    report: ConformanceReport, study: DataDictionary, previous: TableMapping, lines: LineAccount
) -> LineAccount:
    """Propose criteria that the owner has not confirmed, and account for the excluded rows."""
    if study.eligibility != previous.dictionary.get(ELIGIBILITY_KEY, ""):
        proposal = report.eligibility or "eligibility: import all rows"
        if previous.headings:
            proposal += (
                "; comparing results before and after this change can reveal the affected rows"
            )
        report.proposals.append(proposal)
    if not report.ineligible:
        return lines
    if report.ineligible == lines.used:
        raise TableError(f"{report.eligibility}; check the file's units and codes")
    skipped = lines.skipped | {"ineligible": report.ineligible}
    return replace(lines, used=lines.used - report.ineligible, skipped=skipped)


def convert_export(
    source: TableSource,
    dictionary: DataDictionary,
    stored: TableMapping,
    answers: MappingAnswers,
    staging: Path,
    *,
    needed: Collection[str] | None = None,
    earlier: EarlierVisits | None = None,
) -> tuple[TableFormat, TableMapper, Path]:
    """Convert an export; return its format, its mapper and the converted file below `staging`.

    Raises:
        TableError: If the export is ambiguous or does not conform.
    """
    name, options = source.path.name, source.options
    converted = staging / "converted" / name
    converted.parent.mkdir()
    known = [word for column in dictionary.columns for word in (column.name, *column.levels)]
    form = detect_format(source.path, options, thorough=True, only=frozenset(), known=known)
    if form.questions:
        raise AmbiguousTableError(name, form.questions)
    mapper = TableMapper(form, dictionary, stored, answers, options, needed=needed)
    mapper.write(converted, earlier)
    if mapper.report.questions or mapper.report.mismatches:
        raise NonconformingTableError(name, mapper.report)
    return form, mapper, converted


def declared_format(
    path: Path, mapper: TableMapper, options: ReadOptions
) -> tuple[TableFormat, ReadOptions]:
    """Describe the converted file by the dictionary, so that no type is inferred from the data."""
    columns = tuple(
        Column(
            column.name,
            cast("ColumnKind", column.kind),
            column.unit,
            is_declared=True,
            is_public=True,
            kept_markers=KEEPABLE_MARKERS & {level.lower() for level in column.levels},
        )
        for column in (column_mapper.column for column_mapper in mapper.mappers.values())
    )
    layout = Layout(
        ",", tuple(c.name for c in columns), ("",) * len(columns), skipped=1, verbatim=True
    )
    reading = ReadOptions(
        types={column.name: column.kind for column in columns},
        not_missing=frozenset(f"{c.name}={text}" for c in columns for text in c.kept_markers),
        label=options.label,
        id=mapper.mapping.id,
        missing_ids=options.missing_ids,
        analysis_only=options.analysis_only
        | (mapper.untyped - {options.label} if options.label else set()),
        words=frozenset(column.name for column in columns if column.kind == "words"),
    )
    form = TableFormat(RowSource(path, "utf-8"), layout, ".", None, columns, (), sampled=False)
    return form, normalize_options(verbatim_options(reading))
