"""Importing a table into a private data folder, for training and for statistics.

`roost.tables.folder` lists the files.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Final, overload

from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.files.csv_conversion import open_as_text
from roost.tables.folder import has_person_ids, install_table, staging_directory
from roost.tables.importing.imported_table import ImportedTable, StoredTable
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.quality_checks import joined_line_notes
from roost.tables.importing.table_writer import TableWriter
from roost.tables.inference.reader import MISSING_ID_POLICIES, ReadOptions, read_table
from roost.tables.parsing.categories import normalize_nfc

__all__ = ["ImportedTable", "StoredTable", "import_table", "normalize_options"]

ID_DROPPED: Final = ImportNote(
    "warning: the replaced table had an id, but this one has none, so thresholds and epsilon now "
    "protect single rows instead of people. To keep that protection, import it again with --id"
)


@overload
def import_table(
    path: Path,
    folder: Path,
    label: str,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,
    predict: PredictionType | None = None,
    keep_totals: bool = False,
) -> ImportedTable: ...


@overload
def import_table(
    path: Path,
    folder: Path,
    label: None = None,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,
    predict: PredictionType | None = None,
    keep_totals: bool = False,
) -> StoredTable: ...


def import_table(
    path: Path,
    folder: Path,
    label: str | None = None,
    answers: ReadOptions | None = None,
    *,
    id: str | None = None,  # noqa: A002 - like --id
    predict: PredictionType | None = None,
    keep_totals: bool = False,
) -> StoredTable:
    """Import a file's rows as private data into a folder, replacing any table already there.

    Args:
        path: The file.
        folder: The destination folder.
        label: The name of the column to predict. Without one, the table can only be analyzed.
        answers: The user's options for reading the file.
        id: The name of the column that identifies each row's person; None uses `answers.id`.
        predict: Whether the label holds classes or a number; None decides by its values.
        keep_totals: Whether to keep a last row that is the sum of the others.

    Raises:
        AmbiguousTableError: If part of the file is ambiguous.
        TableError: If the file is not a table, or has nothing to train on or analyze.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    for option, name in (("--label", label), ("--id", id)):
        if name is not None and not name.strip():
            raise TableError(f"{option} must name a column of {path.name}, got {name!r}")
    if predict is not None and label is None:
        raise TableError(f"--predict {predict} needs --label COLUMN")
    answers = answers or ReadOptions()
    answers = normalize_options(replace(answers, label=label or "", id=id or answers.id))
    file_notes: list[ImportNote] = []
    id_notes = [ID_DROPPED] if has_person_ids(folder) and not answers.id else []
    with (
        open_as_text(path, answers.sheet, file_notes) as text,
        staging_directory(folder) as staging,
    ):
        with closing(TableWriter(Path(staging), answers, keep_totals=keep_totals)) as writer:
            file_notes += joined_line_notes(read_table(text, answers, writer), path)
            imported = writer.finish(predict)
        install_table(Path(staging), folder)
    return replace(imported, notes=(*file_notes, *imported.notes, *id_notes))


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
