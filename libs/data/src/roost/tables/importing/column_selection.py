"""Choosing the columns of a table that are stored for training and for analysis."""

from __future__ import annotations

from array import array
from collections import Counter
from dataclasses import replace

from roost.tables.diagnostics import TableError
from roost.tables.importing.identifier_detection import is_identifier
from roost.tables.importing.label_column import reject_text_label
from roost.tables.importing.row_index import may_be_index, reason_to_drop_as_index
from roost.tables.inference.reader import ReadOptions, TableFormat
from roost.tables.parsing.columns import MAX_CATEGORIES, Column


class ColumnSelection:
    """The role of each column, decided from the first rows and revised after the last.

    Columns are identified by their positions in the file.

    Attributes:
        label: The column to predict, if any.
        id: The column that names each row's person, if any.
        features: The columns for training, or for analysis if there is no label.
        analysis_only: The columns that the user excluded from training only.
        analyzed: All columns for analysis.
        personal: The columns that were dropped because they identify people.
        indexes: The values so far of each possible row index, with the verdict from its first rows.
        left_out: The reason for each dropped column, by name.
        empty: The names of the columns that no labeled row has a value in.
    """

    def __init__(self, answers: ReadOptions) -> None:
        self._answers = answers
        self._sampled: bool | None = None

    def select(self, form: TableFormat) -> None:
        """Assign the roles before the table is read, applying what earlier reads have found.

        Raises:
            TableError: If a named column is unknown or unsuitable, or no column is usable.
        """
        if self._sampled != form.sampled:
            self._verdicts: dict[int, str] = {}
            """Why a column is left out, judged from all rows; empty if it is kept."""
            self._all_missing: set[int] = set()
            self.personal: set[int] = set()
        self._form, self._sampled = form, form.sampled
        self._find_named_columns()
        self.left_out: dict[str, str] = {}
        self.empty: list[str] = []
        self.indexes: dict[int, tuple[array[float], str]] = {}
        self.features: list[int] = []
        self.analysis_only: list[int] = []
        self.analyzed = [at for at in range(len(form.columns)) if self._assign_role(at)]
        if not self.features:
            raise TableError(self._explain_no_features())

    def revise(self) -> bool:
        """Decide from all rows which columns to drop, and return whether the decision changed."""
        changed = False
        for at, (values, preliminary) in self.indexes.items():
            self._verdicts[at] = reason_to_drop_as_index(self._form, at, values)
            if bool(self._verdicts[at]) != bool(preliminary):
                changed = True
        for at in (*self.features, *self.analysis_only):
            column = self._form.columns[at]
            if not column.count:
                self._all_missing.add(at)
                changed = True
            elif reason := self._reason_to_drop_as_identifier(column):
                self.personal.add(at)
                self._verdicts[at] = reason
                changed = True
        return changed

    def identifies_people(self, column: Column) -> bool:
        """Return whether the categories that occur in a column keep it out of analyses."""
        present = replace(column, words={word: n for word, n in column.words.items() if n})
        is_label = column.name == self._answers.label
        return not is_label and bool(self._reason_to_drop_as_identifier(present))

    def _reason_to_drop_as_identifier(self, column: Column) -> str:
        if not is_identifier(column) or column.name in self._answers.words:
            return ""
        return (
            f"its {len(column.words)} distinct values in {column.count} rows look like "
            "names or other identifiers, which could leave the device with the model "
            f"(--words {column.name!r} keeps it)"
        )

    def _find_named_columns(self) -> None:
        form, answers = self._form, self._answers
        file = form.source.path.name
        names = [column.name for column in form.columns]
        unused = {"", *answers.leave_out - {answers.label, answers.id}}
        for name, count in Counter(names).items():
            if count > 1 and name not in unused:
                raise TableError(
                    f"{file}: duplicate column {name!r}; rename one, or use --leave-out {name!r}"
                )
        roles = [(answers.label, "the label"), (answers.id, "--id")]
        roles += [(name, "--analysis-only") for name in sorted(answers.analysis_only)]
        taken: dict[str, str] = {}
        for name, role in roles:
            if not name:
                continue
            if name not in names:
                available = ", ".join(filter(None, names))
                raise TableError(f"{file} has no column {name!r} for {role}; it has {available}")
            if taken.setdefault(name, role) != role:
                raise TableError(f"{file}: column {name!r} cannot be both {taken[name]} and {role}")
        self.label = names.index(answers.label) if answers.label else None
        self.id = names.index(answers.id) if answers.id else None
        if self.label is not None and form.columns[self.label].kind == "text":
            cells = next(form.source.iter_row_blocks(form.layout))[self.label]
            reject_text_label(form.columns[self.label], cells, file)

    def _assign_role(self, at: int) -> bool:
        """Record a column's role or the reason to drop it; return whether analyses get it."""
        form, column = self._form, self._form.columns[at]
        name = column.name or f"column {at + 1}, which has no name,"
        if at == self.label:
            return True
        is_analysis_only = self.label is not None and name in self._answers.analysis_only
        if at == self.id:
            self.left_out[name] = "it is the id, which groups the rows and is not stored"
        elif {column.name, form.name(at)} & self._answers.leave_out:
            self.left_out[name] = "as requested"
        elif column.kind == "empty" or at in self._all_missing:
            if column.name:
                where = "" if column.kind == "empty" else " in all labeled rows"
                self.left_out[name] = f"it is empty{where}"
                self.empty.append(name)
                return True
        elif column.kind == "text" and column.inferred_kind:
            self.left_out[name] = (
                f"it held identifiers or free text in an earlier import (--words {name!r} keeps it)"
            )
        elif column.kind == "text":
            self.left_out[name] = (
                f"it has more than {MAX_CATEGORIES:,} distinct values, like an identifier or free "
                "text, and free text is not supported as a feature"
            )
        elif reason := self._verdict(at):
            self.left_out[name] = reason
        else:
            column.name = form.name(at)
            (self.analysis_only if is_analysis_only else self.features).append(at)
            return True
        return False

    def _verdict(self, at: int) -> str:
        """Return why a column is left out as an identifier or a row index; empty if it is not."""
        if at in self._verdicts:
            return self._verdicts[at]
        verdict = reason_to_drop_as_index(self._form, at)
        if may_be_index(self._form, at):
            self.indexes[at] = array("d"), verdict
        return verdict

    def _explain_no_features(self) -> str:
        file = self._form.source.path.name
        reasons = "".join(f"; {name} is left out: {why}" for name, why in self.left_out.items())
        if self.label is None:
            return f"{file} has no usable column{reasons}"
        reasons += "".join(
            f"; {self._form.name(at)} is only for analysis" for at in self.analysis_only
        )
        other = "usable column besides" if reasons else "other column than"
        return f"{file} has no {other} the label {self._answers.label!r} to learn from{reasons}"
