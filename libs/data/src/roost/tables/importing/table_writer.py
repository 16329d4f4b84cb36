"""Writing a table's parsed rows to the files of a data folder."""

from __future__ import annotations

import math
from array import array
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from itertools import compress, filterfalse
from pathlib import Path
from typing import Any, Final

from roost.tables import folder as files
from roost.tables.diagnostics import ImportNote, TableError
from roost.tables.history import TableHistory, digest_file
from roost.tables.importing.analysis_table import (
    RowSpool,
    describe_for_analysis,
    is_changed_by_float32,
)
from roost.tables.importing.column_selection import ColumnSelection
from roost.tables.importing.holdout_check import holdout_notes
from roost.tables.importing.identifier_detection import RepeatedIdDetector, may_be_group_id
from roost.tables.importing.imported_table import ImportedTable, StoredTable
from roost.tables.importing.label_column import (
    LabelColumn,
    PredictionType,
    describe_amounts_as_classes,
    infer_label,
    looks_like_amounts,
)
from roost.tables.importing.person_ids import PersonIds, grouping_order, write_subjects
from roost.tables.importing.quality_checks import marker_notes, quality_notes
from roost.tables.inference.reader import ColumnNeed, ReadOptions, RestartRead, TableFormat
from roost.tables.npy_writer import NpyWriter, pack_array
from roost.tables.parsing.columns import Column

_F32_MAX: Final = 3.4028234663852886e38
_EXACT: Final = 1e-6
_MIN_ROWS_FOR_TOTALS: Final = 3
_VERSION_WITH_PEOPLE: Final = 2
"""Guests that would treat each row as a person reject this version of ``table.json``."""


class TableWriter:
    """Streams the rows to files, and keeps the labels and people in memory as numbers.

    Args:
        folder: An empty folder.
        answers: The user's options.
        keep_totals: Whether to keep a last row that is the sum of the others.
    """

    def __init__(self, folder: Path, answers: ReadOptions, *, keep_totals: bool) -> None:
        self._folder, self._answers, self._keep_totals = folder, answers, keep_totals
        self._roles = ColumnSelection(answers)
        self._kind = "f"
        self._open_files = ExitStack()

    @property
    def identifiers(self) -> list[str]:
        """The names of the columns that were dropped because they identify people."""
        return [self._form.name(at) for at in self._roles.personal]

    def start_history(self, source: object) -> TableHistory:
        """Return the history of the finished table, given the file or DataFrame that was read."""
        history = TableHistory(digests=[*filter(None, [digest_file(source)])])
        history.has_totals = self._has_totals
        history.people = self._ids.hash_with(history)
        return history

    def close(self) -> None:
        """Close the files, even if they are incomplete."""
        self._open_files.close()

    def begin(self, form: TableFormat) -> None:
        """Start or restart with no rows."""
        roles = self._roles
        roles.select(form)
        self._form, self._name = form, form.source.path.name
        self._features = [form.columns[at] for at in roles.features]
        self._label = None if roles.label is None else form.columns[roles.label]
        self._trained = roles.features if roles.label is None else [*roles.features, roles.label]
        self._columns = [form.columns[at] for at in self._trained]
        self._stored = roles.analyzed if roles.id is None else [*roles.analyzed, roles.id]
        self._repeats = {
            at: RepeatedIdDetector(form.name(at))
            for at in range(len(form.columns))
            if roles.id is None and at != roles.label
            if may_be_group_id(form, at, is_dropped=at in roles.personal)
        }
        self._ids = PersonIds(self._answers.id, self._answers.missing_ids)
        needs: dict[int, ColumnNeed] = dict.fromkeys(self._repeats, "keys")
        needs |= dict.fromkeys((*roles.analyzed, *roles.indexes), "values")
        if roles.id is not None:
            needs[roles.id] = self._ids.read
        self._needs = {id(form.columns[at]): need for at, need in needs.items()}
        self._notes: list[ImportNote] = []
        self._rows = 0
        """The number of labeled rows, or of all rows if there is no label."""
        self._labels = array("d")
        self._labeled_people, self._all_people = array("I"), array("I")
        self._skipped_totals = dict.fromkeys(self._trained, 0.0)
        self._held: dict[int, float] = {}
        self.close()
        self._file = NpyWriter(self._folder / files.FEATURES, self._kind, len(self._features))
        self._open_files.enter_context(closing(self._file))
        self._spool = RowSpool(self._folder / "spool", [form.columns[at] for at in roles.analyzed])
        self._open_files.enter_context(closing(self._spool))

    def wants(self, column: Column) -> ColumnNeed:
        """Return what is needed from a column."""
        return self._needs.get(id(column))

    def take(self, columns: Sequence[array[float]]) -> None:
        """Write a batch of rows, holding back the last in case it is the table's totals row."""
        for at, (index, _) in self._roles.indexes.items():
            index.extend(columns[at])
        for at, finder in self._repeats.items():
            labels = columns[at if self._roles.label is None else self._roles.label]
            finder.observe(compress(columns[at], (not math.isnan(label) for label in labels)))
        batch = {at: columns[at] for at in self._stored}
        for at, value in self._held.items():
            batch[at].insert(0, value)
        self._held = {at: values.pop() for at, values in batch.items()}
        self._write(batch)

    def _write(self, batch: Mapping[int, array[float]]) -> None:
        roles = self._roles
        if roles.id is not None:
            self._ids.resolve_missing(batch[roles.id])
            self._skip_rows_without(roles.id, batch)
            self._all_people.extend(map(int, batch[roles.id]))
        self._spool.append([batch[at] for at in roles.analyzed])
        for at in roles.analysis_only:
            self._form.columns[at].update_statistics(tuple(batch[at]))
        if roles.label is not None:
            self._skip_rows_without(roles.label, batch)
        self._rows += len(batch[roles.features[0]])
        packed: list[array[float]] = []
        for at, column in zip(self._trained, self._columns, strict=True):
            numbers = tuple(batch[at])
            column.update_statistics(numbers)
            if roles.label not in (None, at):
                packed.append(pack_array(self._kind, numbers))
        if roles.label is None:
            return
        if self._kind == "f" and any(column.needs_float64 for column in self._features):
            self._kind = "d"  # float32 would merge distinct values.
            raise RestartRead
        self._file.write_columns(packed)
        self._labels.extend(batch[roles.label])
        if roles.id is not None:
            self._labeled_people.extend(map(int, batch[roles.id]))

    def _skip_rows_without(self, required: int, batch: Mapping[int, array[float]]) -> None:
        """Remove the rows in which a column's value is missing from a batch."""
        if not any(map(math.isnan, batch[required])):
            return
        is_missing = [*map(math.isnan, batch[required])]
        is_kept = [not missing for missing in is_missing]
        for at in self._skipped_totals:
            self._skipped_totals[at] += sum(
                filterfalse(math.isnan, compress(batch[at], is_missing))
            )
        for values in batch.values():
            values[:] = array("d", compress(values, is_kept))

    def end(self) -> None:
        """Write the held-back last row, and restart reading if the dropped columns changed."""
        self._has_totals = not self._keep_totals and self._is_totals_row(self._held)
        if self._has_totals:
            row = ", ".join(f"{self._held[at]:g}" for at in self._trained)
            message = f"the last row ({row}) is left out because it is the sum of the rows above"
            self._notes.append(ImportNote(message, "--keep-totals"))
        else:
            self._write({at: array("d", [value]) for at, value in self._held.items()})
        if self._answers.id and self._ids.is_empty:
            self._ids.check(self._name)
        self._spool.detach_columns()
        # Drop trailing categories that only skipped rows had. The others keep their codes.
        for column in self._columns:
            while column.words and not next(reversed(column.words.values())):
                column.words.popitem()
        if not self._rows:
            raise TableError(f"{self._name}: no row has a value for {self._answers.label!r}")
        if self._roles.revise():
            raise RestartRead

    def _is_totals_row(self, row: Mapping[int, float]) -> bool:
        """Return whether a row sums the labeled rows or all rows, in at least two columns."""
        if self._rows < _MIN_ROWS_FOR_TOTALS:
            return False
        for skipped in ({}, self._skipped_totals):
            pairs = [
                (total, row[at])
                for at, column in zip(self._trained, self._columns, strict=True)
                if column.kind == "number" and not math.isnan(row[at])
                if (total := column.total + skipped.get(at, 0)) or row[at]
            ]
            if len(pairs) > 1 and all(math.isclose(a, b, rel_tol=_EXACT) for a, b in pairs):
                return True
        return False

    def finish(
        self, predict: PredictionType | None, *, is_declared_number: bool = False
    ) -> StoredTable:
        """Complete the folder after the last row.

        Args:
            predict: Whether the label holds classes or a number; None decides by its values.
            is_declared_number: Whether a dictionary settles doubtful values as a number.

        Raises:
            AmbiguousTableError: If ids are missing, or the label could be classes or a number.
            TableError: If a column is unsuitable.
        """
        has_id = self._roles.id is not None
        if has_id:
            self._ids.check(self._name)
        if not self._answers.exact_words:
            self._merge_spellings()
        for column in self._columns:
            if max(-column.minimum, column.maximum) > _F32_MAX:
                raise TableError(f"{self._name}, column {column.name!r}: a number is too large")
        self._file.close()
        label = None
        if self._label is not None:
            is_amount = is_declared_number and looks_like_amounts(self._label, self._labels)
            predict = predict or ("number" if is_amount else None)
            label = infer_label(self._label, self._labels, predict, self._name)
        if label and predict is None and label.column.kind == "number":
            finding = describe_amounts_as_classes(label.column.name, label.classes)
            advice = (
                "import again with --replace --predict number (--predict classes confirms them)"
            )
            self._notes += [ImportNote.warning(f"{finding}, {advice}")] if finding else []
        self._notes += self._findings(label)
        people = self._write_training_arrays(label)
        columns = None
        if self._needs_analysis_copy(label):
            columns = self._write_analysis_copy()
            if has_id:
                people = write_subjects(self._folder / files.ANALYSIS_SUBJECTS, self._all_people)
        fields: dict[str, Any] = {
            "rows": self._rows,
            "features": tuple(self._features),
            "left_out": self._roles.left_out,
            "empty": tuple(self._roles.empty),
            "notes": tuple(self._notes),
            "analysis_only": tuple(self._form.columns[at] for at in self._roles.analysis_only),
            "analysis_rows": self._spool.rows,
            "people": people,
            "snapshot": files.write_analysis_metadata(
                self._folder, self._spool.rows, people, columns
            ),
        }
        if label is None:
            return StoredTable(**fields)
        imported = ImportedTable(**fields, label=label)
        version = {"v": _VERSION_WITH_PEOPLE} if has_id else {}
        files.write_json(self._folder / files.DESCRIPTION, imported.description() | version)
        return imported

    def _findings(self, label: LabelColumn | None) -> Iterator[ImportNote]:
        name, unlabeled = self._answers.label, self._spool.rows - self._rows
        if unlabeled:
            rows = "1 row" if unlabeled == 1 else f"{unlabeled} rows"
            yield ImportNote(f"left out: {rows} without a {name!r}; only analyses use such rows")
        encoding = "" if self._answers.encoding else self._form.source.encoding
        only_analyzed = [self._form.columns[at] for at in self._roles.analysis_only]
        yield from marker_notes(self._form.columns[at] for at in self._roles.analyzed)
        yield from quality_notes(self._features, self._label, encoding, only_analyzed)
        yield from [finder.note() for finder in self._repeats.values() if finder.found][:1]
        yield from self._ids.notes()
        if label:
            yield from holdout_notes(label, self._labels, self._labeled_people)
        if label and len(label.classes) == 1 and unlabeled:
            message = f"every labeled row has {name!r} = {next(iter(label.classes))!r}"
            yield ImportNote(f"{message}: if an empty cell means no, fill it in")

    def _merge_spellings(self) -> None:
        """Merge the spelling variants of categories. Features keep their numeric codes."""
        for at in (*self._trained, *self._roles.analysis_only):
            self._form.columns[at].merge_spellings()
        if self._label is None:
            return
        codes = {word: float(code) for code, word in enumerate(self._label.words)}
        moved = {
            codes[word]: codes[canonical]
            for word, canonical in self._label.canonical_spellings.items()
        }
        if moved:
            self._labels = array("d", (moved.get(label, label) for label in self._labels))

    def _write_training_arrays(self, label: LabelColumn | None) -> int | None:
        """Write the arrays of the labeled rows; return the number of their people, if known."""
        if label is None:
            self._file.path.unlink()
            return None
        labels, people = self._labels, None
        if self._roles.id is not None:
            if order := grouping_order(self._labeled_people):
                self._file.reorder(order)
                labels = array("d", map(labels.__getitem__, order))
            people = write_subjects(self._folder / files.SUBJECTS, self._labeled_people)
        elif all(column.kind != "words" and not column.missing for column in self._features):
            self._file.path.rename(self._folder / files.PLAIN_FEATURES)
        label.write(self._folder, labels)
        return people

    def _needs_analysis_copy(self, label: LabelColumn | None) -> bool:
        """Return whether the training files lack rows, columns, types or precision."""
        if label is None or self._roles.analysis_only or self._spool.rows > self._rows:
            return True
        rounded = [*self._features] if self._kind == "f" else []
        if not (label.classes or label.column.needs_float64):
            rounded.append(label.column)
        return label.column.kind in ("date", "time") or any(map(is_changed_by_float32, rounded))

    def _write_analysis_copy(self) -> list[dict[str, Any]]:
        """Write ``analysis.npy``, and return the descriptions of its columns."""
        spool = self._spool
        spool.count_categories()
        # Rows without a label can reveal an identifier that the labeled rows did not.
        excluded = [c.name for c in spool.columns if self._roles.identifies_people(c)]
        self._notes += [
            ImportNote(
                f"column {name!r} looks like an identifier, so analyses cannot use it",
                f"--words {name!r}",
            )
            for name in excluded
        ]
        file = spool.write(self._folder / files.ANALYSIS_VALUES, excluded)
        spool.close()  # Reordering needs the disk space for another copy.
        if order := grouping_order(self._all_people):
            file.reorder(order)
        for column in () if self._answers.exact_words else spool.columns:
            column.merge_spellings()
        return [describe_for_analysis(c) for c in spool.columns if c.name not in excluded]
