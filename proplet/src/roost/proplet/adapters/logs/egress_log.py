"""The egress log: an on-disk record, for the device owner, of the data that programs sent.

Each entry is written before the data leaves, but is not synced, to limit SD card wear. A power loss
may therefore lose the last entries, which is reported as a gap. Two files of one megabyte each are
kept, or a few thousand entries.
"""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from roost.chassis.clock import boot_id
from roost.chassis.files import sync_descriptor
from roost.chassis.service import BackgroundComponent
from roost.proplet.adapters.logs.input_summary import summarize_inputs
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.request import TaskSpec

LOG_FILE_NAME: Final = "sent"
_ROTATED_FILE_NAME: Final = "sent.before"
FILE_BYTES: Final = 1_048_576
_MAX_REASON_CHARS: Final = 500
_TAIL_BYTES: Final = 262_144
REFUSAL: Final = "refusal"
"""The kind of a record that notes a refused task, of which no data left the device."""
MAX_LISTED_DEVICES: Final = 32
_BEGUN: Final = "begun"
_ENDED: Final = "ended"


@dataclass(frozen=True, slots=True)
class EgressRecord:
    """A record of data that left the device, or of a task that was refused access to it.

    Attributes:
        what: The kind of data, such as an output, a part of a sum or printed lines.
        task: The task that produced it, or None if there were several.
        program: A guest's SHA-256 or ``program:NAME``. If None, see the task's other entries.
        topic: The destination topic; empty for a refusal.
        bytes: The size, or None for streamed lines.
        sum: The secure sum that masks it. If None, any reader of the topic can read it.
        devices: The number of devices in that sum's plan.
        others: The ids of the other devices in that plan, at most ``MAX_LISTED_DEVICES``.
        partners: The ids of the named partners, without which the sum cannot be unmasked.
        requested_by: Who requested the task according to the manager, or None if unknown.
        reason: Why the task was refused. It may depend on the data, so it stays on the device.
        inputs: For a task of a secure sum, its inputs as `summarize_inputs` returns them.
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


_FIELDS: Final = tuple(column.name for column in fields(EgressRecord))


@dataclass(frozen=True, slots=True)
class EgressLogGap:
    """A range of entries that is missing from the log."""

    why: str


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
        inputs=summarize_inputs(spec.inputs) if spec.is_summed else None,
    )
    with suppress(OSError):
        record(refusal)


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
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, sent: EgressRecord) -> None:
        """Record data that is about to leave the device.

        Raises:
            OSError: If the entry cannot be written. The data must not be sent.
        """
        with self._lock:
            number = self._begin()
            values = {name: value for name, value in asdict(sent).items() if value is not None}
            self._write({"n": number, "at": round(self.clock(), 3), **values})
            self._number = number + 1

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
        file = self.folder / LOG_FILE_NAME
        if not file.exists():
            file.touch(mode=0o600)
        with file.open("ab") as log:
            log.write(before + json.dumps(entry).encode() + b"\n")
            log.flush()
            if sync:
                sync_descriptor(log.fileno())
            is_long = log.tell() > self.max_bytes
        if is_long:
            file.replace(self.folder / _ROTATED_FILE_NAME)
            file.write_text(json.dumps({_BEGUN: self.boot()}) + "\n")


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
