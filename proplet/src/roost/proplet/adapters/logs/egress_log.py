"""The egress log: an on-disk record, for the device owner, of the data that programs sent.

Each entry is written before the data leaves, but is not synced, to limit SD card wear. A power loss
may therefore lose the last entries, which is reported as a gap. Two files of one megabyte each are
kept, or a few thousand entries. Equal messages of a log group share one entry, whose counters are
updated in place.
"""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final

from roost.chassis.background import BackgroundComponent
from roost.chassis.clock import boot_id
from roost.chassis.files import sync_descriptor
from roost.proplet.adapters.logs.input_summary import summarize_task_inputs
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.request import TaskSpec

LOG_FILE_NAME: Final = "sent"
_ROTATED_FILE_NAME: Final = "sent.before"
FILE_BYTES: Final = 1_048_576
_MAX_REASON_CHARS: Final = 500
_TAIL_BYTES: Final = 262_144
REFUSAL: Final = "refusal"
"""The kind of a record that notes a refused task, of which no data left the device."""
FAILURE: Final = "failure"
"""The kind of a record that holds the cause of a failure, which did not leave the device."""
MAX_LISTED_DEVICES: Final = 32
_MAX_OPEN_GROUPS: Final = 64
_COUNTER_CHARS: Final = 100
_BEGUN: Final = "begun"
_ENDED: Final = "ended"


@dataclass(frozen=True, slots=True)
class EgressRecord:
    """A record of data that left the device, or of a task that was refused access to it.

    Attributes:
        what: The kind of data, such as an output, a part of a sum or printed lines.
        task: The task that produced it or its log group, or None if there were several.
        program: A guest's SHA-256 or ``program:NAME``. If None, see the task's other entries.
        topic: The destination topic; empty for a refusal.
        bytes: The size, or None for streamed lines.
        sum: The secure sum that masks it. If None, any reader of the topic can read it.
        devices: The number of devices in that sum's plan.
        others: The ids of the other devices in that plan, at most ``MAX_LISTED_DEVICES``.
        partners: The ids of the named partners, without which the sum cannot be unmasked.
        requested_by: Who requested the task according to the manager, or None if unknown.
        reason: Why the task was refused or failed. It may quote the data, so it stays here.
        inputs: For a task of a secure sum, its inputs as `summarize_inputs` returns them.
        count: For a log group, the number of messages, whose sizes `bytes` adds up.
        until: For a log group, the Unix time of the last message.
    """

    what: str
    task: str | None
    program: str | None
    topic: str
    bytes: int | None = None
    sum: str | None = None
    devices: int | None = None
    others: list[str] | None = None
    partners: list[str] | None = None
    requested_by: str | None = None
    reason: str | None = None
    inputs: dict[str, Any] | None = None
    count: int | None = None
    until: float | None = None

    @property
    def verdict(self) -> str:
        """The outcome for the task's data: sent, refused or failed."""
        if self.reason is None:
            return "sent"
        return "failed" if self.what == FAILURE else "refused"

    def in_group(self, group: str, proplet_id: str) -> "EgressRecord":
        """Return the record without the ids that differ between the tasks of a log group."""
        launch = self.sum or (self.task or "").removesuffix(f":{proplet_id}")
        topic = "/".join("+" if level == launch else level for level in self.topic.split("/"))
        return replace(self, task=group, topic=topic, sum=self.sum and group, count=1)


_FIELDS: Final = tuple(column.name for column in fields(EgressRecord))


@dataclass(frozen=True, slots=True)
class EgressLogGap:
    """A range of entries that is missing from the log."""

    why: str


@dataclass
class _GroupCounters:
    """The counters that end a log group's entry, and their position in the current file."""

    offset: int
    count: int = 0
    size: int = 0

    def add(self, sent: EgressRecord, at: float) -> bytes:
        """Count a message, and return the end of the entry, whose length never changes."""
        self.count, self.size = self.count + 1, self.size + (sent.bytes or 0)
        text = f', "count": {self.count}, "bytes": {self.size}, "until": {at}}}'
        return text.ljust(_COUNTER_CHARS).encode()


def ignore_egress_record(_sent: EgressRecord) -> None:
    """Discard an egress record. This is the default when no log is kept."""


def record_refusal(
    record: Callable[[EgressRecord], None],
    task_id: str,
    spec: TaskSpec,
    program: str | None,
    error: DataRefusedError,
) -> None:
    """Record why a task was refused. No data leaves, so a failure to write is tolerated."""
    refusal = EgressRecord(
        REFUSAL,
        task_id,
        program,
        topic="",
        requested_by=spec.requested_by,
        reason=error.owner_message[:_MAX_REASON_CHARS],
        inputs=summarize_task_inputs(spec) if spec.is_summed else None,
    )
    with suppress(OSError):
        record(refusal)


def record_failure(
    record: Callable[[EgressRecord], None], task_id: str, spec: TaskSpec, program: str, cause: str
) -> None:
    """Record the cause of a failure that the requester does not get. This may fail silently."""
    person = spec.requested_by
    with suppress(OSError):
        record(EgressRecord(FAILURE, task_id, program, topic="", requested_by=person, reason=cause))


@dataclass
class EgressLog(BackgroundComponent):
    """The writer of the egress log, the owner's record of data that programs sent out.

    Attributes:
        folder: The directory that contains the log.
        clock: The wall clock, which dates the entries.
        boot: Returns the id of the device's current boot.
        max_bytes: The size at which the file is rotated, replacing the previous one.
    """

    folder: Path
    clock: Callable[[], float]
    boot: Callable[[], str] = boot_id
    max_bytes: int = FILE_BYTES
    _number: int | None = None
    _groups: dict[str, _GroupCounters] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, sent: EgressRecord) -> None:
        """Record data that is about to leave the device.

        Raises:
            OSError: If the entry cannot be written. The data must not be sent.
        """
        with self._lock:
            number = self._begin()
            values = {name: value for name, value in asdict(sent).items() if value is not None}
            stamp = {"n": number, "at": round(self.clock(), 3)}
            if sent.count is None:
                self._write(stamp | values)
            elif not self._add_to_group(sent, stamp, values):
                return
            self._number = number + 1

    def _add_to_group(
        self, sent: EgressRecord, stamp: dict[str, Any], values: dict[str, Any]
    ) -> bool:
        """Count a message in its group's entry, and return whether that entry is new."""
        shared = {name: value for name, value in values.items() if name not in ("count", "bytes")}
        key, file = json.dumps(shared), self.folder / LOG_FILE_NAME
        line = json.dumps(stamp | shared).removesuffix("}").encode()
        # The counters are removed first, so that a failed write starts a new entry next time.
        if (counters := self._groups.pop(key, None)) is not None:
            with suppress(FileNotFoundError), file.open("r+b") as log:
                log.seek(counters.offset)
                if log.read(_COUNTER_CHARS).startswith(b', "count": %d,' % counters.count):
                    log.seek(counters.offset)
                    log.write(counters.add(sent, stamp["at"]))
                    log.flush()
                    self._groups[key] = counters
                    return False
        counters = _GroupCounters(offset=0)
        if end := self._append(line + counters.add(sent, stamp["at"])):
            counters.offset = end - _COUNTER_CHARS - 1
            self._groups = dict([*self._groups.items(), (key, counters)][-_MAX_OPEN_GROUPS:])
        return True

    def stop(self) -> None:
        """Mark the egress log as cleanly closed, so that readers know no entries are missing."""
        with self._lock:
            if self._number is not None:
                self._write({_ENDED: True}, sync=True)
                self._number = None

    def _begin(self) -> int:
        """Return the next egress log entry number, writing a start marker on the first call."""
        if self._number is None:
            numbers = (entry["n"] for entry in _entries(self.folder, _TAIL_BYTES) if "n" in entry)
            self._number = max(numbers, default=0) + 1
            # Start a new line in case a power loss left a partial one.
            self._write({_BEGUN: self.boot()}, before=b"\n", sync=True)
        return self._number

    def _write(self, entry: dict[str, Any], *, before: bytes = b"", sync: bool = False) -> None:
        self._append(before + json.dumps(entry).encode(), sync=sync)

    def _append(self, line: bytes, *, sync: bool = False) -> int | None:
        """Append a line, and return the position after it; None if the file was then rotated."""
        file = self.folder / LOG_FILE_NAME
        if not file.exists():
            file.touch(mode=0o600)
        with file.open("ab") as log:
            log.write(line + b"\n")
            log.flush()
            if sync:
                sync_descriptor(log.fileno())
            end = log.tell()
        if end <= self.max_bytes:
            return end
        self._groups.clear()
        file.replace(self.folder / _ROTATED_FILE_NAME)
        file.touch(mode=0o600)
        file.write_text(json.dumps({_BEGUN: self.boot()}) + "\n")
        return None


def _entries(folder: Path, most: int | None = None) -> Iterator[dict[str, Any]]:
    """Yield the entries of both egress log files, oldest first, skipping damaged lines."""
    content = b""
    for name in (_ROTATED_FILE_NAME, LOG_FILE_NAME):
        with suppress(FileNotFoundError):  # Any other error must not look like an empty log.
            content += (folder / name).read_bytes()
    for line in content[0 if most is None else -most :].splitlines():
        try:
            entry = json.loads(line)
        except ValueError:
            continue
        if isinstance(entry, dict):
            yield entry


def read_egress_log(
    folder: Path, boot: Callable[[], str] = boot_id
) -> Iterator[tuple[float, EgressRecord] | EgressLogGap]:
    """Yield a proplet's egress records with their times, and any gaps between them.

    Args:
        folder: The proplet's state directory.
        boot: Returns the id of the device's current boot.
    """
    expected, last_boot, is_open = 1, "", False
    for entry in (*_entries(folder), {_BEGUN: boot()}):
        if _BEGUN in entry:
            if is_open and entry[_BEGUN] != last_boot:
                yield EgressLogGap(
                    "the device lost power: entries from the preceding minute may be missing"
                )
            last_boot, is_open = entry[_BEGUN], True
        elif _ENDED in entry:
            is_open = False
        elif "n" in entry:
            number, at = entry.pop("n"), entry.pop("at")
            if number > expected:
                yield EgressLogGap(f"{number - expected} older entries are no longer stored")
            expected = number + 1
            # Ignore fields added by a later version of Roost.
            values: dict[str, Any] = {name: entry.get(name) for name in _FIELDS}
            yield at, EgressRecord(**values)
