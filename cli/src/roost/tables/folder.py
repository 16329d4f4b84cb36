"""A table as a folder of private data: what training programs read.

================ ==================================================================================
``x.npy``        the features, a row for each sample: float32, or float64 where that would make
                 one of different values. ``features.npy`` instead if some are words or missing:
                 programs that know no ``table.json`` would misread them
``y.npy``        the classes, as they are numbered in the table. ``label.npy`` instead if they are
                 words, or if a number is to be predicted
``table.json``   names, kinds, words and units of the columns, and the sums that scale them
================ ==================================================================================
"""

from __future__ import annotations

import json
import math
import os
import sys
from array import array
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from roost.tables.columns import MOST_WORDS, Column
from roost.tables.findings import Note, TableProblem
from roost.tables.identifiers import RepeatFinder, identifies, may_group_rows
from roost.tables.label import Label, Predict, refuse_text, understand
from roost.tables.notes import notes_of
from roost.tables.npy import ArrayFile, packed
from roost.tables.reading import Answers, Form, ReadAgain, Wanted, read
from roost.tables.row_numbers import about_rows, may_be_index
from roost.tables.text import composed
from roost.tables.workbook import as_text

__all__ = ["Imported", "import_table"]

#: What a table's folder may hold. The labels come last: without them nothing is learned, so an
#: import that was cut off is never taken for a whole one.
_FILES: Final = ("x.npy", "features.npy", "table.json", "y.npy", "label.npy")
_F32_MOST: Final = 3.4028234663852886e38
_EXACT: Final = 1e-6
_ENOUGH_TO_SUM: Final = 3
#: Rows that are turned at a time, from columns into what the file has.
_PIECE: Final = 500


@dataclass(frozen=True, slots=True)
class Imported:
    """What became of a table.

    Attributes:
        rows: How many samples there are.
        features: The columns that are learned from.
        label: What is predicted.
        left_out: Columns that are not taken, each with the reason.
        empty: Those of them in which no row has a value. A model of others may take them.
        notes: What else is worth telling.
    """

    rows: int
    features: tuple[Column, ...]
    label: Label
    left_out: dict[str, str]
    empty: tuple[str, ...]
    notes: tuple[Note, ...]

    def description(self) -> dict[str, Any]:
        """Return the content of ``table.json``."""
        return {
            "v": 1,
            "rows": self.rows,
            "inputs": [_described(column) for column in self.features],
            "output": self.label.description(),
            **({"empty": self.empty} if self.empty else {}),
        }


def _described(column: Column) -> dict[str, Any]:
    told: dict[str, Any] = {"name": column.name, "kind": column.kind}
    if column.unit:
        told["unit"] = column.unit
    if column.kind == "words":
        told["words"] = [column.same.get(word, word) for word in column.words]
        if column.exact:
            told["exact"] = True
    else:
        told |= column.sums()
    return told | {"count": column.count, "missing": column.missing}


def import_table(
    path: Path,
    folder: Path,
    label: str,
    answers: Answers | None = None,
    *,
    predict: Predict | None = None,
    keep_totals: bool = False,
) -> Imported:
    """Make the rows of a file the private data in a folder, replacing a table that is there.

    Args:
        path: The file.
        folder: Where the data goes.
        label: Name of the column that is to be predicted.
        answers: What a person said about the file.
        predict: Whether the label is one of some classes or a number; None: by its values.
        keep_totals: Whether a last row that is the sum of the others is data.

    Raises:
        OpenQuestions: something can be read in more than one way.
        TableProblem: the file is no table, or has nothing to learn from.
        OSError: the file cannot be read, or the folder not written.
    """
    label = composed(label.strip())  # as the names in the file are read
    answers = replace(answers or Answers(), label=label)
    about_file: list[Note] = []
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (
        as_text(path, answers.sheet, about_file) as text,
        TemporaryDirectory(prefix=".import-", dir=folder.parent) as made,
    ):
        writer = _Writer(Path(made), label, answers, keep_totals=keep_totals)
        with closing(writer):
            read(text, answers, writer)
            done = writer.finish(predict)
        folder.mkdir(exist_ok=True)
        new = [name for name in _FILES if (Path(made) / name).exists()]
        for name in new:
            _sync(Path(made) / name)
        for name in reversed(_FILES):
            (folder / name).unlink(missing_ok=True)
        for name in new:
            (Path(made) / name).replace(folder / name)
        _sync(folder)
        _sync(folder.parent)
    return replace(done, notes=(*about_file, *done.notes))


def _sync(path: Path) -> None:
    """Wait until a file, or a folder's list of files, survives the loss of power."""
    if sys.platform == "win32":  # where nobody can open a folder
        return
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


class _Writer:
    """Puts the features into a file as they come; of the labels it keeps a number each."""

    def __init__(self, folder: Path, wanted: str, answers: Answers, *, keep_totals: bool) -> None:
        self.folder, self.wanted, self.answers = folder, wanted, answers
        self.keep_totals = keep_totals
        self.kind = "f"
        self._form: Form | None = None
        self.file = ArrayFile(folder / "features.npy", self.kind, 1)

    def close(self) -> None:
        """Close the file, also where it is not finished."""
        self.file.close()

    def begin(self, form: Form) -> None:
        if self._form is None or self._form.sampled != form.sampled:
            #: Why a column is left out, by its index, judged from all rows; empty if it is kept.
            self._verdicts: dict[int, str] = {}
            self._all_missing: set[int] = set()
            self._personal: set[int] = set()
        self._form = form
        self.path = form.source.path
        self.encoding = "" if self.answers.encoding else form.source.encoding
        self.left_out: dict[str, str] = {}
        self.empty: list[str] = []
        self.notes: list[Note] = []
        self.label = _find(form, self.wanted)
        if self.label.kind == "text":
            at = form.columns.index(self.label)
            refuse_text(self.label, next(form.source.blocks(form.layout))[at], self.path.name)
        #: The values of each possible row index, with the verdict from its first rows.
        self._indexes: dict[int, tuple[array[float], str]] = {}
        places = [at for at, c in enumerate(form.columns) if self._learns(form, at, c)]
        if not places:
            reasons = "".join(f"; {name} is left out: {why}" for name, why in self.left_out.items())
            other = "usable" if reasons else "other"
            than = "besides" if reasons else "than"
            raise TableProblem(
                f"{self.path.name} has no {other} column {than} the label {self.wanted!r} to learn "
                f"from{reasons}"
            )
        self._places = [*places, next(at for at, c in enumerate(form.columns) if c is self.label)]
        self.columns = [form.columns[at] for at in self._places]
        self.features = self.columns[:-1]
        self._repeats = {
            at: RepeatFinder(form.name(at))
            for at, column in enumerate(form.columns)
            if column is not self.label and (at in self._personal or may_group_rows(form, at))
        }
        self._wanted: dict[int, Wanted] = {id(form.columns[at]): "keys" for at in self._repeats}
        for at in (*self._places, *self._indexes):
            self._wanted[id(form.columns[at])] = "values"
        self.labels = array("d")
        self.unlabelled = 0
        self._held: list[float] | None = None
        self.close()
        self.file = ArrayFile(self.folder / "features.npy", self.kind, len(self.features))

    def _learns(self, form: Form, at: int, column: Column) -> bool:
        name = column.name or f"column {at + 1}, which has no name,"
        if column is self.label:
            return False
        if {column.name, form.name(at)} & self.answers.leave_out:
            self.left_out[name] = "as asked for"
        elif column.kind == "empty" or at in self._all_missing:
            if column.name:
                where = "" if column.kind == "empty" else " in all labeled rows"
                self.left_out[name] = f"it is empty{where}"
                self.empty.append(name)
        elif column.kind == "text":
            self.left_out[name] = (
                f"it has more than {MOST_WORDS:,} distinct values, like an identifier or free "
                "text, and free text is not supported as a feature"
            )
        elif what := self._verdict(form, at):
            self.left_out[name] = what
        else:
            column.name = form.name(at)
            return True
        return False

    def _verdict(self, form: Form, at: int) -> str:
        """Return why a column is left out as an identifier or a row index; empty if it is not."""
        if at in self._verdicts:
            return self._verdicts[at]
        verdict = about_rows(form, at)
        if may_be_index(form, at):
            self._indexes[at] = array("d"), verdict
        return verdict

    def wants(self, column: Column) -> Wanted:
        return self._wanted.get(id(column))

    def take(self, columns: Sequence[array[float]]) -> None:
        """Write all rows but the last one: whether that one is a sum shows when all are there."""
        for at, (index, _) in self._indexes.items():
            index.extend(columns[at])
        for at, finder in self._repeats.items():
            labelled = (not math.isnan(label) for label in columns[self._places[-1]])
            finder.see(compress(columns[at], labelled))
        values = [columns[at] for at in self._places]
        if self._held is not None:
            for held, each in zip(self._held, values, strict=True):
                each.insert(0, held)
        self._held = [each.pop() for each in values]
        self._write(values)

    def _write(self, values: Sequence[array[float]]) -> None:
        if any(map(math.isnan, values[-1])):
            labelled = [not math.isnan(label) for label in values[-1]]
            self.unlabelled += labelled.count(False)
            for each in values:
                each[:] = array("d", compress(each, labelled))
        rows: list[array[float]] = []
        for column, each in zip(self.columns, values, strict=True):
            numbers = tuple(each)
            column.take(numbers)
            rows.append(packed(self.kind, numbers))
        if self.kind == "f" and any(column.fine for column in self.features):
            self.kind = "d"  # different values would be one as float32
            raise ReadAgain
        self.labels.extend(values[-1])
        width = len(self.features)
        for at in range(0, len(values[-1]), _PIECE):
            flat = array(self.kind, [0.0]) * (width * len(values[-1][at : at + _PIECE]))
            for place, each in enumerate(rows[:-1]):
                flat[place::width] = each[at : at + _PIECE]
            self.file.write(flat)

    def end(self) -> None:
        """Write the last row, and start again if all rows show that other columns must go."""
        assert self._held is not None, "a file without rows is refused before"
        if not self.keep_totals and self._is_total(self._held):
            row = ", ".join(f"{value:g}" for value in self._held)
            told = f"the last row ({row}) is the sum of those above it, and left out"
            self.notes.append(Note(told, "--keep-totals"))
        else:
            self._write([array("d", [value]) for value in self._held])
        self._forget_new_words()
        if not self.labels:
            raise TableProblem(f"{self.path.name}: no row has a {self.wanted!r}")
        if self._revise_columns():
            raise ReadAgain

    def finish(self, predict: Predict | None) -> Imported:
        if not self.answers.exact_words:
            self._unite_words()
        if self.unlabelled:
            rows = "1 row" if self.unlabelled == 1 else f"{self.unlabelled} rows"
            self.notes.append(Note(f"left out: {rows} without a {self.wanted!r}"))
        for column in self.columns:
            if max(-column.least, column.most) > _F32_MOST:
                raise TableProblem(
                    f"{self.path.name}, column {column.name!r}: a number is too large"
                )
        self.file.close()
        self.notes += notes_of(self.features, self.label, self.encoding)
        self.notes += [finder.note() for finder in self._repeats.values() if finder.found][:1]
        label = understand(self.label, self.labels, predict, self.path.name)
        if len(label.classes) == 1 and self.unlabelled:
            told = f"each row that has a {self.wanted!r} says {next(iter(label.classes))!r}"
            self.notes.append(Note(f"{told}: if an empty cell means no, write that there"))
        plain = all(c.kind != "words" and not c.missing for c in self.features)
        if plain:
            self.file.path.rename(self.folder / "x.npy")
        label.write(self.folder, self.labels)
        done = Imported(
            len(self.labels),
            tuple(self.features),
            label,
            self.left_out,
            tuple(self.empty),
            tuple(self.notes),
        )
        text = json.dumps(done.description(), ensure_ascii=False, indent=1, allow_nan=False)
        (self.folder / "table.json").write_text(text, encoding="utf-8")
        return done

    def _revise_columns(self) -> bool:
        """Judge the columns by all rows; return whether that changes which are left out."""
        assert self._form is not None, "begin() comes first"
        changed = False
        for at, (values, preliminary) in self._indexes.items():
            self._verdicts[at] = about_rows(self._form, at, values)
            if bool(self._verdicts[at]) != bool(preliminary):
                changed = True
        for at, column in zip(self._places, self.features, strict=False):
            if not column.count:
                self._all_missing.add(at)
                changed = True
            elif identifies(column) and column.name not in self.answers.words:
                self._personal.add(at)
                self._verdicts[at] = (
                    f"its {len(column.words)} words in {column.count} rows look like names or "
                    "other identifiers, which could leave the device with the model "
                    f"(--words {column.name!r} keeps it)"
                )
                changed = True
        return changed

    def _is_total(self, row: Sequence[float]) -> bool:
        """Tell whether a row is the sum of all rows before it, in two columns at least."""
        if len(self.labels) < _ENOUGH_TO_SUM:
            return False
        pairs = [
            (column.total, value)
            for column, value in zip(self.columns, row, strict=True)
            if column.kind == "number" and not (math.isnan(value) or value == column.total == 0)
        ]
        return len(pairs) > 1 and all(math.isclose(a, b, rel_tol=_EXACT) for a, b in pairs)

    def _unite_words(self) -> None:
        """Make one of words that differ in writing alone; a feature's keep their places."""
        for column in self.columns:
            column.unite_words()
        places = {word: float(place) for place, word in enumerate(self.label.words)}
        moved = {places[word]: places[most] for word, most in self.label.same.items()}
        if moved:
            self.labels = array("d", (moved.get(label, label) for label in self.labels))

    def _forget_new_words(self) -> None:
        """Drop the last words if only left out rows had them. Those before keep their places."""
        for column in self.columns:
            while column.words and not next(reversed(column.words.values())):
                column.words.popitem()


def _find(form: Form, label: str) -> Column:
    names = [column.name for column in form.columns]
    path = form.source.path
    twice = next((name for name, times in Counter(names).items() if name and times > 1), None)
    if twice is not None:
        raise TableProblem(f"{path.name}: column {twice!r} is there twice")
    if label not in names:
        have = ", ".join(filter(None, names))
        raise TableProblem(f"{path.name} has no column {label!r} for the label; it has {have}")
    return form.columns[names.index(label)]
