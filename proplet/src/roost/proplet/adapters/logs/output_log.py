"""A size-limited on-disk log of program output that survives restarts.

To limit SD card wear, lines are buffered in memory and written compressed, tens of kilobytes at a
time. Lines lost to a power failure or dropped by the rate limit are marked as gaps. Each file is
named after the time of its first line, and the oldest files are deleted first.
"""

import gzip
import json
import threading
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TypeAlias

from roost.chassis.background import PeriodicTask
from roost.chassis.logs import get_logger
from roost.proplet.guest.output_capture import OnOutput

FLUSH_S: Final = 60.0
FLUSH_BYTES: Final = 262_144
"""The buffer size that triggers an early flush."""
FILE_BYTES: Final = 1_048_576
MAX_BYTES_PER_MINUTE: Final = 2_097_152
"""The maximum output stored per minute, across all programs."""
MAX_LINE_BYTES: Final = 4_096
TRUNCATION_MARK: Final = " [truncated]"
_OPEN_MARKER: Final = "gathering"
_NAME: Final = "{:012d}.gz"

Entry: TypeAlias = tuple[float, str | None, str, str]
"""The time, the task id (None for a gap marker), ``stdout`` or ``stderr``, and the line."""


@dataclass
class OutputLog:
    """The log of program output.

    Attributes:
        folder: The log directory.
        clock: Returns Unix time in seconds, without jumps.
        max_bytes: The maximum size on disk.
    """

    folder: Path
    clock: Callable[[], float]
    max_bytes: int
    _lines: list[Entry] = field(default_factory=list)
    _size: int = 0
    _minute: float = 0.0
    _spent: int = 0
    _dropped: int = 0
    _unwritten: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        if self.max_bytes and (self.folder / _OPEN_MARKER).exists():
            self._add(
                None, "", f"up to {FLUSH_S:g} s of output are missing: this proplet was killed"
            )

    @property
    def periodic_task(self) -> PeriodicTask:
        """The periodic job that flushes buffered lines."""
        return PeriodicTask(FLUSH_S, "output-log", self.flush)

    @contextmanager
    def capture(self, task_id: str, follower: OnOutput) -> Iterator[OnOutput]:
        """Yield a callback that logs a running task's output and forwards it to ``follower``."""
        partial_lines = {"stdout": b"", "stderr": b""}

        def take(stream: str, chunk: bytes) -> None:
            follower(stream, chunk)
            if self.max_bytes:
                *lines, rest = (partial_lines[stream] + chunk).split(b"\n")
                partial_lines[stream] = rest[: MAX_LINE_BYTES + 1]
                self._take(task_id, stream, lines)

        try:
            yield take
        finally:
            for stream, rest in partial_lines.items():
                self._take(task_id, stream, [rest] if rest else [])

    def _take(self, task_id: str, stream: str, lines: list[bytes]) -> None:
        if not lines:
            return
        with self._lock:
            for line in lines:
                if self._has_room(len(line)):
                    text = line[:MAX_LINE_BYTES].decode(errors="replace")
                    mark = TRUNCATION_MARK if len(line) > MAX_LINE_BYTES else ""
                    self._add(task_id, stream, text + mark)
        if self._size >= FLUSH_BYTES:
            self.flush()

    def _has_room(self, size: int) -> bool:
        """Return whether a log line fits this minute's rate limit; if not, count it as dropped."""
        now = self.clock()
        if now >= self._minute + 60:
            self._minute, self._spent = now, 0
            self._record_dropped()
        self._spent += size
        if self._spent <= MAX_BYTES_PER_MINUTE:
            return True
        self._dropped += 1
        return False

    def _record_dropped(self) -> None:
        if self._dropped:
            text = f"{self._dropped} lines are missing: output exceeded the log's rate limit"
            self._dropped = 0
            self._add(None, "", text)

    def _add(self, task_id: str | None, stream: str, text: str) -> None:
        self._lines.append((self.clock(), task_id, stream, text))
        self._size += len(text)

    def flush(self) -> None:
        """Write the buffered lines. If that fails, drop them and record a gap at the next flush."""
        with self._lock:
            self._record_dropped()
            lines, self._lines, self._size = self._lines, [], 0
            if not lines and not self._unwritten:
                return
            text = f"{self._unwritten} lines are missing: they could not be written to disk"
            gap: Entry = (lines[0][0] if lines else self.clock(), None, "", text)
            try:
                self._write([gap, *lines] if self._unwritten else lines)
            except OSError as error:
                self._unwritten += len(lines)
                get_logger().warning("output_log.unwritten", why=str(error))
            else:
                self._unwritten = 0

    def close(self) -> None:
        """Flush the remaining lines and mark the log as cleanly closed."""
        self.flush()
        (self.folder / _OPEN_MARKER).unlink(missing_ok=True)

    def _write(self, lines: list[Entry]) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / _OPEN_MARKER).touch()
        body = "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines)
        files = self._files()
        if files and files[-1].stat().st_size < FILE_BYTES:
            file = files[-1]
        else:
            file = self.folder / _NAME.format(int(lines[0][0]))
            files.append(file)
        with file.open("ab") as out:
            out.write(gzip.compress(body.encode(errors="replace")))
        total_bytes = sum(path.stat().st_size for path in files)
        for path in files[:-1]:
            if total_bytes <= self.max_bytes:
                break
            total_bytes -= path.stat().st_size
            path.unlink()

    def _files(self) -> list[Path]:
        return sorted(self.folder.glob("*.gz"))

    def read(self, since: float = 0.0, after: str | None = None) -> Iterator[tuple[str, Entry]]:
        """Yield each output log entry, oldest first, with a cursor that marks its position.

        Args:
            since: The earliest time to include.
            after: The cursor of the last entry that the caller already has.
        """
        self.flush()
        name, _, number = (after or "").partition(":")
        last_line = int(number) if number.isdigit() else -1
        files = self._files()
        for n, file in enumerate(files):
            end_time = int(files[n + 1].stem) if n + 1 < len(files) else None
            if file.name < name or (end_time is not None and end_time < since):
                continue
            for line, entry in enumerate(_entries(file)):
                if entry[0] >= since and (file.name != name or line > last_line):
                    yield f"{file.name}:{line}", entry


def _entries(file: Path) -> Iterator[Entry]:
    """Yield a file's entries up to the first damage, such as truncation by a power loss."""
    try:
        with gzip.open(file, "rt", encoding="utf-8") as lines:
            for line in lines:
                row: list[Any] = json.loads(line)
                yield (float(row[0]), row[1], str(row[2]), str(row[3]))
    except (OSError, EOFError, ValueError, zlib.error):
        return
