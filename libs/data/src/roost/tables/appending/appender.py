"""Appending a file or a DataFrame to an imported table."""

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from math import isfinite
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from roost.tables import folder as files
from roost.tables.appending import dictionary_growth, reading, schema_growth, versions
from roost.tables.appending.keys import check_key, drop_repeats
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.original_rows import (
    count_original_rows,
    digest_partial_file,
    digest_stored_rows,
    is_edited_copy,
)
from roost.tables.appending.row_plan import RowPlan, plan_rows, record_arrivals
from roost.tables.appending.settings import AppendSettings
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.appending.stored_visits import StoredVisits
from roost.tables.appending.value_checks import check_values
from roost.tables.appending.version_writer import VersionWriter
from roost.tables.diagnostics import AmbiguityQuestion, AmbiguousTableError, ImportNote, TableError
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.history import TableHistory, copy_owner, digest_file, history_file, lock_table
from roost.tables.importing.holdout_check import MIN_ROWS
from roost.tables.inference.reader import ReadOptions
from roost.tables.inference.table_source import TableInput
from roost.tables.mapped_table import open_mapped_table, stored_dictionary
from roost.tables.mappings.stored_mapping import load_mapping, mapping_file
from roost.tables.public_columns import DataDictionary

_MAX_DIGESTS: Final = 10_000
_BLOCK_BYTES: Final = 1 << 20
_RETRY: Final = (
    "to add them, append this file again, unedited, with --recode COLUMN:OLD=NEW, or with a "
    "--dictionary that has the category"
)
_SKIPPED: Final = "skipped:"
"""The start of an entry `skipped:DIGEST:LINE,LINE` among a history's digests (DICT-044)."""


@dataclass(frozen=True)
class AppendResult:
    """The outcome of an append.

    Attributes:
        rows: The number of rows that the table now has.
        added: The number of new rows.
        updated: The number of stored rows that were replaced by a row with the same key.
        repeated: The number of rows that were skipped because their key and values are stored.
        removed: The number of stored or new rows that exceeded a limit, or are no longer eligible.
        is_repeat: Whether the whole file was skipped because it was imported before.
        notes: The findings to report.
    """

    rows: int
    added: int
    updated: int
    repeated: int
    removed: int
    is_repeat: bool
    notes: tuple[ImportNote, ...]


def append_table(  # noqa: PLR0913 - independent options
    table: TableInput,
    folder: Path,
    options: ReadOptions | None = None,
    settings: AppendSettings | None = None,
    *,
    batch_id: str | None = None,
    arrivals: Sequence[float] = (),
    keep_totals: bool = False,
    dictionary: DataDictionary | None = None,
    answers: MappingAnswers | None = None,
    confirm: Callable[[Sequence[str]], bool] = lambda _: False,
) -> AppendResult:
    """Add rows to an imported table atomically, under its stored mapping.

    Args:
        table: The file or DataFrame.
        folder: The table's folder.
        options: Options for reading the file that override the stored ones.
        settings: Changes to the stored key and limits.
        batch_id: Identifies these rows instead of the file's digest, so that a retry adds nothing
            and another batch of equal readings is added. A DataFrame has no digest.
        arrivals: The Unix time at which each row was collected; by default, now.
        keep_totals: Whether to keep a last row that is the sum of the others, as a batch does.
        dictionary: The table's dictionary, if an earlier release stored only its name, or a
            version of it that adds categories.
        answers: Further answers about the dictionary's columns, codes and units.
        confirm: Returns whether the owner accepts newly proposed dictionary rules, or
            skipping a file's rows with an unknown category. Repeating the file adds those.

    Raises:
        TableError: If the folder holds no table, or the rows do not fit it. Nothing is changed.
        OSError: If the file cannot be read, or the folder cannot be written.
    """
    if not versions.has_data(folder):
        raise TableError(f"{folder} has no table to append to; import one first")
    with files.naming_full_disk(folder), lock_table(folder):
        versions.recover(folder)
        append = _Append(folder, dictionary, settings or AppendSettings())
        append.arrivals = arrivals
        digest = digest_file(table) if batch_id is None else f"batch:{batch_id}"
        prefix, digests = f"{_SKIPPED}{digest}:", append.history.digests
        pending = next((entry for entry in digests if entry.startswith(prefix)), "")
        is_repeat = digest in digests and not pending
        if not is_repeat:
            is_file = batch_id is None and isinstance(table, str | Path)
            lines = frozenset(map(int, pending[len(prefix) :].split(","))) if pending else None
            answers = replace(answers or MappingAnswers(), skip_unknown=is_file, lines=lines)
            keep_totals = keep_totals or batch_id is not None or bool(pending)
            skipped = append.read(
                table, options or ReadOptions(), answers, confirm, keep_totals=keep_totals
            )
            if is_file and isinstance(table, str | Path) and not (append.settings.key or pending):
                append.unkeyed_file = Path(table)
                _refuse_grown_file(Path(table), append.history)
            if digest and append.has_rows:  # Every later file starts with a bare header.
                digests = [*(entry for entry in digests if entry not in (digest, pending)), digest]
                digests += [prefix + ",".join(map(str, skipped))] if skipped else []
                append.history.digests = digests[-_MAX_DIGESTS:]
        with TemporaryDirectory(dir=files.history_directory(folder)) as scratch:
            return append.store(Path(scratch), is_repeat=is_repeat)


def drop_newest_rows(folder: Path, *, count: int = 0, since: float | None = None) -> AppendResult:
    """Atomically remove the `count` rows stored last, or all stored from the Unix time `since` on.

    Raises:
        TableError: If the folder holds no table, or no row would remain. Nothing is changed.
        OSError: If the folder cannot be written.
    """
    if not versions.has_data(folder):
        raise TableError(f"{folder} has no table")
    with files.naming_full_disk(folder), lock_table(folder):
        versions.recover(folder)
        append = _Append(folder, None, AppendSettings())
        append.drop_newest(count, since)
        with TemporaryDirectory(dir=files.history_directory(folder)) as scratch:
            return append.store(Path(scratch), is_repeat=False)


def inspect_table(folder: Path, settings: AppendSettings) -> StoredRows:
    """Return a table's description, or raise `TableError` if no rows can be appended to it."""
    with lock_table(folder):
        versions.recover(folder)
        return _Append(folder, None, settings).stored


class _Append:
    """One append to a locked table."""

    def __init__(
        self, folder: Path, dictionary: DataDictionary | None, settings: AppendSettings
    ) -> None:
        if not any((folder / name).exists() for name in (files.DESCRIPTION, files.ANALYSIS)):
            raise TableError(
                f"cannot append to {folder.name!r}: it is not an imported table. Import all of "
                "its images, text, series or arrays again with --replace"
            )
        mapping = self._mapping = load_mapping(folder)
        self._dictionary = dictionary = dictionary or stored_dictionary(mapping)
        kinds = {c.name: c.kind for c in dictionary.columns} if dictionary else {**mapping.types}
        label = "" if mapping.is_edited and not dictionary else mapping.options.get("label") or ""
        stored = self._stored = StoredRows(folder, kinds.get(label, "empty"))
        self.history = TableHistory.load(folder, stored.snapshot)
        if stored.people and not self.history.people:
            raise TableError(
                f"cannot match new rows with the people in {folder.name!r}: its import stored "
                "nothing about their ids. Import the original file once more with --replace and "
                "the same --id, which keeps the split and the budget, and then append"
            )
        self._is_new_key = [*(settings.key or ())] not in ([], mapping.append.get("key"))
        self._notes = dictionary_growth.adopt_dictionary(folder, mapping, dictionary)
        self._is_new_dictionary = bool(self._notes)
        mapping.append = mapping.append | settings.declared()
        self.settings = AppendSettings(**mapping.append).resolve(stored, mapping.id)
        self._options = ReadOptions()
        self._new = NewRows(stored, self.history, self._options)
        self._is_drop = self._has_footnotes = False
        self._skipped: Collection[int] = ()
        self.unkeyed_file: Path | None = None
        self.arrivals: Sequence[float] = ()

    @property
    def stored(self) -> StoredRows:
        return self._stored

    @property
    def has_rows(self) -> bool:
        return bool(self._new or self._new.ineligible)

    def read(
        self,
        table: TableInput,
        options: ReadOptions,
        answers: MappingAnswers | None,
        confirm: Callable[[Sequence[str]], bool],
        *,
        keep_totals: bool,
    ) -> Collection[int]:
        """Read the new rows, and return the lines of those with an unknown category."""
        stored, mapping, dictionary = self._stored, self._mapping, self._dictionary
        columns, earlier = None, StoredVisits(stored, self.history)
        if not dictionary:
            roles = replace(options, label=stored.label, id=options.id or mapping.id)
            reading.check_roles(stored, mapping, roles)  # A new id would seem to change a type.
            columns = [*stored.columns, *filter(None, [mapping.id])]
            types = {n: e["kind"] for n, e in stored.columns.items() if e["kind"] != "empty"}
            options = replace(options, types=types)
        with open_mapped_table(
            table,
            mapping,
            options,
            columns=columns,
            dictionary=dictionary,
            answers=answers,
            earlier=earlier,
        ) as mapped:
            self._options = mapped.options
            reading.check_roles(stored, mapping, mapped.options)
            if mapped.key and not self.settings.key:
                self.settings = replace(self.settings, key=mapped.key).resolve(stored, mapping.id)
            new = self._new = NewRows(stored, self.history, mapped.options)
            new.restated, new.ineligible = earlier.restated, earlier.ineligible
            proposals, skipped = [*mapped.proposals], mapped.skipped
            self._skipped, self._has_footnotes = skipped.lines, bool(mapped.source.footnotes)
            if skipped.lines:
                proposals.append(f"skip {skipped}")
                self._notes.append(ImportNote.warning(f"skipped {skipped}; {_RETRY}"))
            mapped.feed(new)
            if skipped.lines and not new:
                raise TableError(f"nothing was appended: skipped {skipped}; {_RETRY}")
            if not (keep_totals or mapping.options.get("keep_totals")):
                new.drop_totals_row()
            if stored.people and new:
                new.identify_people()
                self._ask_for_key(mapped.source.path.name)
            if proposals and not confirm(proposals):
                raise TableError(
                    f"nothing was appended. The file needs new rules: {'; '.join(proposals)}"
                    ". To accept them, repeat the command with --yes"
                )
            self._notes += [*reading.file_notes(mapped, stored), *new.notes]
            exempt = {*(self.settings.key or ()), self.settings.time_column or ""}
            if dictionary:  # Its ranges have been checked.
                exempt |= {
                    c.name for c in dictionary.columns if c.bounds and all(map(isfinite, c.bounds))
                }
            self._notes += check_values(stored, new, exempt)
            self._mapping = reading.updated_mapping(mapped, dictionary)
            return skipped.lines.values()

    def drop_newest(self, count: int, since: float | None) -> None:
        record_arrivals(self._stored, self.history, ())
        arrivals, rows = self.history.arrivals, self._stored.rows
        if since is not None:
            count = sum(arrival >= since * 1e6 for arrival in arrivals)
        if count >= rows:
            raise TableError(f"none of its {rows} rows would remain; drop fewer")
        self._new.ineligible = set(sorted(range(rows), key=arrivals.__getitem__)[rows - count :])
        self._is_drop = True

    def _ask_for_key(self, file: str) -> None:
        """Ask whether a dictionary's primary key, unique until now, identifies rows or people."""
        id_, people = self._dictionary and self._dictionary.id, set(self._stored.people)
        is_open = id_ and not self.settings.key and "key" not in self._mapping.append
        if is_open and len(people) == self._stored.rows and people.intersection(self._new.people):
            text = "rows of known people can either replace their stored rows, or be added to them"
            question = AmbiguityQuestion(text, (f"--key {id_!r}", "--key ''"))
            raise AmbiguousTableError(file, [question])

    def store(self, scratch: Path, *, is_repeat: bool) -> AppendResult:
        stored, new, history, notes = self._stored, self._new, self.history, self._notes
        folder, snapshot, key = stored.folder, stored.snapshot, self.settings.key
        if not key and not history_file(folder, snapshot).exists():
            history.digests.insert(0, digest_stored_rows(stored))
        notes += schema_growth.add_categories(stored, new, self._options)
        schema_growth.match_precision(stored, new, history, scratch)
        if self.unkeyed_file and self._repeats_stored_rows(self.unkeyed_file):
            new.keep([False] * len(new))
            is_repeat = True
        corrections = drop_repeats(stored, new, key, self._mapping.id) if key and new else {}
        if key and self._is_new_key:
            check_key(stored, key, self._mapping.id)
        notes += schema_growth.add_features(stored, new, self._options, scratch)
        schema_growth.widen_training_arrays(stored, new, scratch)
        times = self.arrivals or [time.time()] * len(new)
        record_arrivals(stored, history, times[len(times) - len(new) :])
        plan = plan_rows(stored, new, history, corrections, settings=self.settings, now=time.time())
        notes += self._plan_notes(plan)
        writer = VersionWriter(stored, new, plan, scratch, exact=self._options.exact_words)
        new_rows = set(range(stored.rows, stored.rows + len(new)))
        if corrections or new.ineligible or plan.expired != new_rows:
            snapshot = writer.write(history)
            history.save(folder, snapshot)
        if self._mapping != load_mapping(folder) or not self._mapping.checksum:
            self._mapping.save(mapping_file(folder), scratch)
            copy_owner(files.history_directory(folder), mapping_file(folder))
        if self._is_new_dictionary and self._dictionary:
            dictionary_growth.install_tag(folder, self._dictionary, scratch)
        if snapshot != stored.snapshot:
            versions.commit(writer.folder, folder)
        versions.delete_old_versions(folder, snapshot)
        return AppendResult(
            rows=plan.prefix + len(plan.rows),
            added=len(new) - len(corrections),
            updated=len(corrections),
            repeated=new.repeated,
            removed=len(plan.expired) + len(new.ineligible),
            is_repeat=is_repeat,
            notes=(*notes, *writer.notes),
        )

    def _repeats_stored_rows(self, file: Path) -> bool:
        """Return whether all rows of a file without a key are stored, and record any skipped ones.

        Raises:
            TableError: If the file is a longer or an edited copy of an earlier one.
        """
        stored, new, digests = self._stored, self._new, self.history.digests
        if is_edited_copy(new, self._skipped, digests):
            raise TableError(
                f"{file.name} repeats the rows that were stored when an earlier append skipped "
                "others; append only the corrected rows, or the unedited file with --recode"
            )
        # Footnotes move when a file grows, so it does not start with the earlier file's bytes.
        may_have_grown = self._has_footnotes and len(new) >= stored.rows
        count = count_original_rows(
            new, [*digests, digest_stored_rows(stored)] if may_have_grown else digests
        )
        if 0 < count < len(new):
            raise _grown_file_error(file)
        if self._skipped and not count:
            digests.append(digest_partial_file(new, self._skipped))
        return count > 0

    def _plan_notes(self, plan: RowPlan) -> Iterator[ImportNote]:
        people = self._stored.people
        units = "people" if people else "rows"
        if not self.settings.key and (known := sum(p <= people[-1] for p in self._new.people)):
            yield ImportNote(
                f"rows added to known people: {known}; without --key, none counts as a repeat"
            )
        if not self._is_drop and (count := len(self._new.ineligible)):
            yield ImportNote(f"stored rows that are no longer eligible: {count}")
        if plan.spared:
            yield ImportNote(
                f"rows kept beyond the limit until new {units} arrive: {plan.spared}; removing "
                f"them would move other {units} between training and held-out data"
            )
        if plan.split.moved:
            yield ImportNote.warning(
                f"{units} moved between training and held-out data: {plan.split.moved}. "
                f"Training holds out a tenth of the {units} from {MIN_ROWS} labeled rows on, and "
                "none below that. Train a new model for unbiased held-out scores"
            )


def _refuse_grown_file(path: Path, history: TableHistory) -> None:
    """Reject a file that starts with an earlier one, whose rows would be stored twice."""
    known, digest, limit = set(history.digests), sha256(), path.stat().st_size
    lengths = (entry.partition(":")[0] for entry in known)
    with path.open("rb") as file:
        for size in sorted({int(n) for n in lengths if n.isdigit() and int(n) < limit}):
            while block := file.read(min(_BLOCK_BYTES, size - file.tell())):
                digest.update(block)
            if f"{size}:{digest.hexdigest()}" in known:
                raise _grown_file_error(path)


def _grown_file_error(path: Path) -> TableError:
    return TableError(
        f"{path.name} starts with the whole file of an earlier import; declare the "
        "columns that identify a row with --key, append only the new rows, or import "
        "all rows with --replace"
    )
