"""Importing a table into a private data folder, for training and for statistics.

`roost.tables.folder` lists the files.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, overload

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.folder import has_person_ids, staging_directory
from roost.tables.history import install_with_history
from roost.tables.importing.imported_table import ImportedTable, StoredTable
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.table_writer import TableWriter
from roost.tables.inference.reader import (
    MISSING_ID_POLICIES,
    ReadOptions,
    TableFormat,
    detect_layout,
    read_table,
)
from roost.tables.inference.table_source import TableInput
from roost.tables.mappings.changes import change_notes, find_conflicts, inherited_notes
from roost.tables.mappings.stored_mapping import load_for_import, mapping_file
from roost.tables.mappings.stored_options import (
    is_same_table,
    match_headings,
    open_with_mapping,
    record_mapping,
)
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.parsing.numbers import NONE

__all__ = ["ImportedTable", "StoredTable", "import_table", "normalize_options"]

ID_DROPPED: Final = ImportNote.warning(
    "the replaced table had an id, but this one has none, so thresholds and epsilon now "
    "protect single rows instead of people. To keep that protection, import it again with --id"
)


@overload
def import_table(
    path: TableInput,
    folder: Path,
    label: str,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,
    predict: PredictionType | None = None,
    keep_totals: bool = False,
    reset_mapping: bool = False,
) -> ImportedTable: ...


@overload
def import_table(
    path: TableInput,
    folder: Path,
    label: None = None,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,
    predict: PredictionType | None = None,
    keep_totals: bool = False,
    reset_mapping: bool = False,
) -> StoredTable: ...


def import_table(
    path: TableInput,
    folder: Path,
    label: str | None = None,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,  # noqa: A002 - like --id
    predict: PredictionType | None = None,
    keep_totals: bool = False,
    reset_mapping: bool = False,
) -> StoredTable:
    """Import a file's rows as private data into a folder, replacing any table already there.

    The folder's stored mapping supplies the types, roles and options that are not specified.

    Args:
        path: The file, or a DataFrame.
        folder: The destination folder.
        label: The name of the column to predict. Without one, the table can only be analyzed.
        answers: The user's options for reading the file.
        id: The name of the column that identifies each row's person; None uses `answers.id`.
        predict: Whether the label holds classes or a number; None decides by its values.
        keep_totals: Whether to keep a last row that is the sum of the others.
        reset_mapping: Whether to ignore how the replaced table was read.

    Raises:
        AmbiguousTableError: If part of the file is ambiguous.
        TableError: If the file is not a table, or has nothing to train on or analyze.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    for option, name in (("--label", label), ("--id", id)):
        if name is not None and not name.strip():
            file = path.name if isinstance(path, Path) else "the table"
            raise TableError(f"{option} must name a column of {file}, got {name!r}")
    answers = answers or ReadOptions()
    given = replace(answers, label=label or "", id=id or answers.id)
    stored, previous = load_for_import(folder, reset=reset_mapping)
    applicable = stored.without_dictionary()
    with open_with_mapping(path, applicable, given) as source, staging_directory(folder) as staging:
        names = detect_layout(source.path, source.options).names
        options = normalize_options(match_headings(source.options, names))
        options = source.options = _keep_none(options, set(names) - applicable.types.keys())
        if unknown := sorted(options.reset_types.difference(names)):
            raise TableError(f"--reset-type: {source.path.name} has no column {unknown[0]!r}")
        if predict is not None and not options.label:
            raise TableError(f"--predict {predict} needs --label COLUMN")
        saved = stored.options if is_same_table(stored, names) else {}
        keep_totals = keep_totals or bool(saved.get("keep_totals"))
        with closing(TableWriter(Path(staging), options, keep_totals=keep_totals)) as writer:
            form = read_table(source.path, options, writer)
            table = writer.finish(predict or stored_prediction_type(saved, form, options.label))
        declared = stored.types.keys() - options.leave_out - options.words - options.reset_types
        if stored.is_edited and (conflict := next(find_conflicts(stored, form, declared), None)):
            raise TableError(
                f"{source.path.name}: {conflict}; correct the file or {mapping_file(folder)}, or "
                "name the column with --reset-type"
            )
        mapping = record_mapping(
            source, form, predict=prediction_type(table), keep_totals=keep_totals
        )
        mapping.types |= dict.fromkeys(writer.identifiers, "text")
        for role in ("leave_out", "analysis_only"):  # An absent column may return in a later file.
            mapping.options[role] += sorted(
                {*(applicable.options.get(role) or ())}.difference(names, mapping.options[role])
            )
        mapping.columns, mapping.left_out = stored.columns, stored.left_out
        notes = (
            *source.notes(form),
            *table.notes,
            *inherited_notes(given, options, folder),
            *change_notes(previous, mapping, form, table.left_out),
            *([ID_DROPPED] if has_person_ids(folder) and not options.id else []),
        )
        table = replace(table, notes=notes, lines=source.account(form))
        mapping.append = stored.append if is_same_table(stored, names) else {}
        mapping.save(mapping_file(folder), Path(staging))
        install_with_history(Path(staging), folder, table.snapshot, writer.start_history(path))
    return table


def _keep_none(options: ReadOptions, new_columns: set[str]) -> ReadOptions:
    """Read `none` as a category in the new columns, unless the owner declares it missing."""
    names = (n for n in new_columns if NONE not in map(str.lower, options.missing_markers(n)))
    return replace(options, keep_none=frozenset(names) - {"", options.id})


def prediction_type(table: StoredTable) -> PredictionType | None:
    """Return whether a table's label holds classes or a number; None if it has no label."""
    if not isinstance(table, ImportedTable):
        return None
    return "classes" if table.label.classes else "number"


def stored_prediction_type(
    saved: dict[str, Any], form: TableFormat, label: str
) -> PredictionType | None:
    """Return the problem type among stored options, if they have the same, non-text label."""
    predict: PredictionType | None = saved.get("predict") if saved.get("label") == label else None
    has_words = any(column.name == label and column.kind == "words" for column in form.columns)
    return None if has_words and predict == "number" else predict


def normalize_options(answers: ReadOptions) -> ReadOptions:
    """Spell column names as they are read from a file, and have the id column read as plain text.

    Raises:
        TableError: If the treatment of missing ids is unknown, or there is no id column for it.
    """
    label, id_ = (normalize_nfc(name.strip()) for name in (answers.label, answers.id))
    if answers.missing_ids not in (None, *MISSING_ID_POLICIES):
        choices = " or ".join(MISSING_ID_POLICIES)
        raise TableError(f"--missing-ids must be {choices}, got {answers.missing_ids!r}")
    if answers.missing_ids and not id_:
        raise TableError(f"--missing-ids {answers.missing_ids} needs --id COLUMN")
    as_text = frozenset({id_} - {""})
    return replace(
        answers,
        label=label,
        id=id_,
        words=answers.words | as_text,
        leave_out=answers.leave_out | as_text,
        analysis_only=frozenset(normalize_nfc(name.strip()) for name in answers.analysis_only),
    )
