"""A first look at a table: its columns, what is in doubt, and which column may be the label."""

import re
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.tables.columns import Column
from roost.tables.findings import OpenQuestions, Question
from roost.tables.folder import Imported, import_table
from roost.tables.identifiers import is_id_header
from roost.tables.label import Predict
from roost.tables.reading import Answers, Form, checked_form
from roost.tables.row_numbers import about_rows
from roost.tables.text import composed
from roost.tables.workbook import as_text

#: What people call the column that is to be predicted, the surest first.
_LABELS: Final = (
    "label", "target", "class", "outcome", "result", "diagnosis", "species", "survived",
    "klasse", "ergebnis", "classe", "clase",
)  # fmt: skip
_REMARKS: Final = re.compile(r"(remark|comment|note|bemerkung|kommentar|notiz)(s|e|en)?")


@dataclass(frozen=True, slots=True)
class Look:
    """What a table would become.

    Attributes:
        columns: All of them, in the file's order; nothing is counted in these.
        candidates: Names of those that can be the label.
        label: The one that was named, or else the likeliest; None: there is none, or no names yet.
        questions: What its owner must answer first.
        imported: What an import gives; None while there are questions, or no label.
    """

    columns: tuple[Column, ...] = ()
    candidates: tuple[str, ...] = ()
    label: str | None = None
    questions: tuple[Question, ...] = ()
    imported: Imported | None = None


def look_at(
    path: Path, answers: Answers, *, predict: Predict | None = None, keep_totals: bool = False
) -> Look:
    """Read a table as `import_table` does, and keep nothing; `answers` may name the label.

    Raises:
        TableProblem: the file is no table, or has nothing to learn from.
        OSError: it cannot be read.
    """
    answers = replace(answers, label=composed(answers.label.strip()))
    try:
        with as_text(path, answers.sheet) as text:
            form = checked_form(text, answers)
            candidates = _candidates(form, answers)
    except OpenQuestions as asked:
        return Look(questions=asked.questions)
    # Naming a label would answer whether the first line has names.
    label = answers.label or (None if form.layout.doubtful else _likeliest(form, candidates))
    look = Look(form.columns, candidates, label, form.questions)
    if label is None or form.questions:
        return look
    try:
        with TemporaryDirectory(prefix="roost-look-") as folder:
            into = Path(folder, "data")
            done = import_table(
                path, into, label, answers, predict=predict, keep_totals=keep_totals
            )
    except OpenQuestions as asked:
        return replace(look, questions=asked.questions)
    return replace(look, imported=done)


def _candidates(form: Form, answers: Answers) -> tuple[str, ...]:
    return tuple(
        column.name
        for at, column in enumerate(form.columns)
        if column.name and column.kind not in ("text", "empty")
        if column.name not in answers.leave_out and not about_rows(form, at)
    )


def _likeliest(form: Form, names: tuple[str, ...]) -> str | None:
    """Return the column that is called like a label, or else the last likely one."""
    plain = {name.casefold(): name for name in names}
    moments = {each.name for each in form.columns if each.kind in ("date", "time")}

    def is_likely(name: str) -> bool:
        return not (name in moments or is_id_header(name) or _REMARKS.fullmatch(name.casefold()))

    last = max(reversed(names), key=is_likely, default=None)
    return next((plain[each] for each in _LABELS if each in plain), last)
