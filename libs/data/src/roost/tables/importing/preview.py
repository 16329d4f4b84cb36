"""Previewing a table: its columns, its ambiguities, and the likely label."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError
from roost.tables.importing.identifier_detection import is_id_header
from roost.tables.importing.importer import StoredTable, import_table, normalize_options
from roost.tables.importing.label_column import PredictionType
from roost.tables.importing.row_index import reason_to_drop_as_index
from roost.tables.inference.reader import ReadOptions, TableFormat, verify_format
from roost.tables.inference.table_source import open_table
from roost.tables.parsing.columns import Column

_LABELS: Final = (
    "label", "target", "class", "outcome", "result", "diagnosis", "species", "survived",
    "klasse", "ergebnis", "classe", "clase",
)  # fmt: skip
"""Common names for a label column, most reliable first."""
_REMARKS: Final = re.compile(r"(remark|comment|note|bemerkung|kommentar|notiz)(s|e|en)?")


@dataclass(frozen=True, slots=True)
class TablePreview:
    """A preview of a table's import.

    Attributes:
        columns: All columns in file order, without statistics.
        candidates: The names of the columns that could be the label.
        label: The requested label or else the likeliest; None if there is no candidate, the
            header is still in doubt, or the table is to have no label.
        questions: The ambiguities that the owner must resolve first.
        imported: The result of a trial import; None if there are questions, or no column can be
            the label.
    """

    columns: tuple[Column, ...] = ()
    candidates: tuple[str, ...] = ()
    label: str | None = None
    questions: tuple[AmbiguityQuestion, ...] = ()
    imported: StoredTable | None = None


def preview_table(
    path: Path,
    answers: ReadOptions,
    *,
    predict: PredictionType | None = None,
    keep_totals: bool = False,
    suggest_label: bool = True,
) -> TablePreview:
    """Do a dry run of `import_table`, storing nothing. `answers` may name the label.

    If it names none, the likeliest is used or, without `suggest_label`, none.

    Raises:
        TableError: If the file is not a table, or has nothing to train on.
        OSError: If the file cannot be read.
    """
    answers = normalize_options(answers)
    try:
        with open_table(path, answers) as source:
            form = verify_format(source.path, answers)
            candidates = _candidates(form, answers)
    except AmbiguousTableError as error:
        return TablePreview(questions=error.questions)
    # Choosing a label would implicitly decide that the first line is a header.
    usable = [c for c in form.columns if c.name in candidates and not form.layout.doubtful]
    label = answers.label or (likeliest_label(usable) if suggest_label else None)
    preview = TablePreview(form.columns, candidates, label, form.questions)
    if form.questions or (label is None and suggest_label):
        return preview
    try:
        with TemporaryDirectory(prefix="roost-look-") as folder:
            into = Path(folder, "data")
            imported = import_table(
                path, into, label, answers, predict=predict, keep_totals=keep_totals
            )
    except AmbiguousTableError as error:
        return replace(preview, questions=error.questions)
    return replace(preview, imported=imported)


def _candidates(form: TableFormat, answers: ReadOptions) -> tuple[str, ...]:
    return tuple(
        column.name
        for at, column in enumerate(form.columns)
        if column.name and column.kind not in ("text", "empty")
        if column.name not in answers.leave_out | answers.analysis_only
        if not reason_to_drop_as_index(form, at)
    )


def likeliest_label(columns: Sequence[Column]) -> str | None:
    """Return the column with a typical label name, or else the last plausible column."""
    names = [column.name for column in columns]
    plain = {name.casefold(): name for name in names}
    temporal = {column.name for column in columns if column.kind in ("date", "time")}

    def is_likely(name: str) -> bool:
        return not (name in temporal or is_id_header(name) or _REMARKS.fullmatch(name.casefold()))

    last = max(reversed(names), key=is_likely, default=None)
    return next((plain[name] for name in _LABELS if name in plain), last)
