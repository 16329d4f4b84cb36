"""Moving readings from an inbox to a table, exactly once (TABLE-040, TABLE-041)."""

import json
import time
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.tables.appending.appender import append_table, inspect_table
from roost.tables.appending.settings import AppendSettings
from roost.tables.appending.versions import has_data
from roost.tables.collecting.inbox import MAX_PENDING, Batch, Inbox, Rejection
from roost.tables.collecting.screening import (
    ExpectedColumns,
    Ranges,
    Reading,
    class_key,
    parse_reading,
)
from roost.tables.diagnostics import TableError
from roost.tables.folder import staging_directory
from roost.tables.importing.importer import import_table
from roost.tables.importing.label_column import PredictionType
from roost.tables.inference.reader import ReadOptions
from roost.tables.mappings.stored_mapping import load_mapping, mapping_file
from roost.tables.schemas.schema import MIN_CATEGORY_ROWS

MIN_FIRST_READINGS: Final = 30
DEFAULT_MAX_ROWS: Final = 100_000
_MAX_BATCH: Final = 10_000
MAX_LOG_SHARE: Final = 0.1
"""The log's size, relative to the table's, at which it is merged. It bounds the bytes per row."""
MAX_LOG_AGE_S: Final = 86_400
_MAX_LOG_READINGS: Final = MAX_PENDING // 5
_RARE: Final = f"its class is new, so it waits until {MIN_CATEGORY_ROWS} readings have that class"


@dataclass
class Collector:
    """The writer of one collected table.

    Attributes:
        inbox: The readings.
        folder: The table's folder.
        label: The column to predict, for a new table.
        predict: The label's type, for a new table; None for classes.
        columns: The type of each input, for a new table.
        ranges: The allowed values of numeric columns.
        max_rows: The number of newest rows to keep; None for the stored or default limit.
        units: The declared units. A stored column without a unit receives bare numbers.
    """

    inbox: Inbox
    folder: Path
    label: str
    predict: PredictionType | None = None
    columns: Mapping[str, str] = field(default_factory=dict)
    ranges: Ranges = field(default_factory=dict)
    max_rows: int | None = None
    units: Mapping[str, str] = field(default_factory=dict)
    _described: tuple[object, int, ExpectedColumns] | None = field(default=None, init=False)

    def append(self) -> None:
        """Check the new readings and add them to the log; `flush` only if that is due (TABLE-042).

        Raises:
            TableError: If the table cannot be created or opened. The readings stay pending.
            OSError: If it cannot be written.
        """
        if not has_data(self.folder):
            self.inbox.reset_stored()
            self.flush()
        elif self.inbox.open_batch() or not self._extend_log():
            self.flush()

    def _extend_log(self) -> bool:
        """Accept or reject the new readings; return False if the table must be written instead."""
        log, now = self.inbox.log_extent(), time.time()
        if log.since is not None and abs(now - log.since) >= MAX_LOG_AGE_S:
            return False
        if not (payloads := self.inbox.read(_MAX_BATCH, after=log.last_id)):
            return True
        rows, columns = self._describe_table()
        unread = self.inbox.last_id() - min(payloads) + 1  # A fast feed exceeds one batch.
        is_large = log.size + unread >= min(MAX_LOG_SHARE * rows, _MAX_LOG_READINGS)
        readings, rejections = _parse(payloads)
        rejections |= self._screen(readings, columns)
        accepted = readings.keys() - rejections.keys()
        classes = {class_key(readings[id_].get(columns.label)) for id_ in accepted}
        if is_large or (columns.classes is not None and classes.difference(columns.classes)):
            return False
        self.inbox.reject(rejections)
        if accepted:
            self.inbox.accept(max(accepted), now)
        return True

    def _describe_table(self) -> tuple[int, ExpectedColumns]:
        """Return the table's size and columns, cached because a large table opens slowly."""
        paths = filter(Path.exists, (*self.folder.glob("*.json"), mapping_file(self.folder)))
        stamp = [(status.st_ino, status.st_mtime_ns) for status in map(Path.stat, paths)]
        if self._described is None or self._described[0] != stamp:
            rows = inspect_table(self.folder, AppendSettings(max_rows=self.max_rows)).rows
            self._described = (stamp, rows, self._stored_columns())
        return self._described[1:]

    def flush(self, *, only_log: bool = False) -> None:
        """Merge all readings so far into the table, halving a refused batch to find the culprit.

        With `only_log`, readings that have not been checked yet stay pending.

        Raises:
            TableError: If the table cannot be created or opened. The readings stay pending.
            OSError: If it cannot be written.
        """
        size = _MAX_BATCH
        last_id = self.inbox.log_extent().last_id if only_log else self.inbox.last_id()
        while (payloads := self.inbox.read(size)) and min(payloads) <= last_id:
            if (batch := self.inbox.open_batch()) is None:
                if only_log:
                    payloads = {id_: row for id_, row in payloads.items() if id_ <= last_id}
                if not self._begin_batch(payloads):
                    return
                continue
            try:
                arrivals = self.inbox.arrivals(payloads, time.time())
                self._store(batch, [*map(parse_reading, payloads.values())], arrivals)
            except TableError as error:
                if not has_data(self.folder):
                    self.inbox.end_batch()
                    raise
                self._stored_columns()  # Raises if the table is at fault, and not a reading.
                self.inbox.end_batch()
                if len(payloads) == 1:
                    self.inbox.reject({batch.end: Rejection(str(error))})
                size = max(1, len(payloads) // 2)
            else:
                self.inbox.end_batch(batch.end)
                if self._restore_known_classes() and not only_log:
                    last_id = self.inbox.last_id()
                size = min(_MAX_BATCH, 2 * size)

    def _restore_known_classes(self) -> bool:
        if not (rare := self.inbox.rare_classes()):
            return False
        classes = self._stored_columns().classes
        known = [name for name in rare if classes is None or name in classes]
        self.inbox.restore(known)
        return bool(known)

    def _stored_columns(self) -> ExpectedColumns:
        stored = inspect_table(self.folder, AppendSettings(max_rows=self.max_rows))
        mapping = load_mapping(self.folder)
        if mapping.reference:
            return ExpectedColumns()
        return ExpectedColumns.of_table(stored, mapping.id)

    def _new_columns(self, readings: Collection[Reading]) -> ExpectedColumns:
        if not self.columns:
            raise TableError(f"{self.folder.name!r} has neither a table nor a sample declaration")
        return ExpectedColumns.of_declaration(self.columns, self.label, self.predict, readings)

    def _begin_batch(self, payloads: dict[int, bytes]) -> bool:
        """Reject bad readings, and open a batch of the rest; return whether anything changed."""
        is_first = not has_data(self.folder)
        readings, rejections = _parse(payloads)
        minimum = MIN_FIRST_READINGS if is_first else 1
        if len(readings) >= minimum:
            columns = self._new_columns(readings.values()) if is_first else self._stored_columns()
            rejections |= self._screen(readings, columns)
        self.inbox.reject(rejections)
        accepted = readings.keys() - rejections.keys()
        if len(accepted) >= minimum:
            self.inbox.begin_batch(max(accepted), is_first=is_first)
        return len(accepted) >= minimum or bool(rejections)

    def _screen(
        self, readings: dict[int, Reading], columns: ExpectedColumns
    ) -> dict[int, Rejection]:
        if columns.kinds and (unknown := sorted(self.ranges.keys() - columns.kinds.keys())):
            raise TableError(f"--range names {unknown[0]!r}, which is not a column")
        rejections, new = {}, {}
        for id_, reading in readings.items():
            try:
                columns.check(columns.strip_units(reading, self.units), self.ranges)
            except TableError as error:
                rejections[id_] = Rejection(str(error))
                continue
            key = class_key(reading.get(columns.label))
            if columns.classes is not None and key not in columns.classes:
                new[id_] = key
        counts = self.inbox.rare_classes() + Counter(new.values())
        rare = {i: Rejection(_RARE, k) for i, k in new.items() if counts[k] < MIN_CATEGORY_ROWS}
        return rejections | rare

    def _store(self, batch: Batch, readings: list[Reading], arrivals: list[float]) -> None:
        columns = self._new_columns(readings) if batch.is_first else self._stored_columns()
        readings = [columns.strip_units(reading, self.units) for reading in readings]
        rows = ({name: row.get(name) for name in columns.kinds or row} for row in readings)
        with staging_directory(self.folder) as staging:
            # A list, since a single object could be taken for a table in another layout.
            file = Path(staging, "readings.json")
            file.write_text(json.dumps([*rows]), "ascii")
            limit = self.max_rows
            if batch.is_first and not has_data(self.folder):
                words = frozenset(name for name, kind in self.columns.items() if kind == "words")
                options, predict = ReadOptions(decimal=".", words=words), self.predict or "classes"
                import_table(
                    file, self.folder, self.label, options, predict=predict, keep_totals=True
                )
                limit = DEFAULT_MAX_ROWS if limit is None else limit
            # An import records its file's digest, so the first batch is a repeat here.
            append_table(
                file,
                self.folder,
                settings=AppendSettings(max_rows=limit),
                batch_id=None if batch.is_first else batch.id,
                arrivals=arrivals,
                keep_totals=True,
            )


def _parse(payloads: dict[int, bytes]) -> tuple[dict[int, Reading], dict[int, Rejection]]:
    readings, rejections = dict[int, Reading](), dict[int, Rejection]()
    for id_, payload in payloads.items():
        try:
            readings[id_] = parse_reading(payload)
        except TableError as error:
            rejections[id_] = Rejection(str(error))
    return readings, rejections
