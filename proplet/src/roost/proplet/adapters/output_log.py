"""Keeps what programs print on this device's disk, within a bound, also over restarts.

Lines are gathered in memory and written compressed, some dozen kilobytes at a time: SD cards wear
out by writes. What the power's loss took, or what came faster than a disk should have to bear, is a
gap that the log names. Files are named by the time of their first line, and the oldest ones go.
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

from roost.chassis.logs import get_logger
from roost.chassis.service import Every
from roost.proplet.guest.output import OnOutput

FLUSH_S: Final = 60.0
FLUSH_BYTES: Final = 262_144
"""So much is gathered before it is written sooner."""
FILE_BYTES: Final = 1_048_576
MINUTE_BYTES: Final = 2_097_152
"""So much of what programs print in a minute is kept, all of them together."""
LONGEST_LINE: Final = 4_096
_GATHERING: Final = "gathering"
_NAME: Final = "{:012d}.gz"

Entry: TypeAlias = tuple[float, str | None, str, str]
"""When, which task (None: a gap), ``stdout`` or ``stderr``, and the line."""


@dataclass
class OutputLog:
    """What programs printed.

    Attributes:
        folder: Where it lies.
        clock: Unix seconds that never jump.
        most_bytes: So much stays on the disk.
    """

    folder: Path
    clock: Callable[[], float]
    most_bytes: int
    _lines: list[Entry] = field(default_factory=list)
    _size: int = 0
    _minute: float = 0.0
    _spent: int = 0
    _dropped: int = 0
    _unwritten: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        if self.most_bytes and (self.folder / _GATHERING).exists():
            self._add(None, "", f"up to {FLUSH_S:g} s are missing: this proplet was killed")

    @property
    def every(self) -> Every:
        """What writes the lines that were gathered."""
        return Every(FLUSH_S, "output-log", self.flush)

    @contextmanager
    def of(self, task_id: str, follower: OnOutput) -> Iterator[OnOutput]:
        """Return what takes the output of a task while it runs, and hands it to its followers."""
        begun = {"stdout": b"", "stderr": b""}

        def take(stream: str, chunk: bytes) -> None:
            follower(stream, chunk)
            if self.most_bytes:
                *lines, rest = (begun[stream] + chunk).split(b"\n")
                begun[stream] = rest[:LONGEST_LINE]
                self._take(task_id, stream, lines)

        try:
            yield take
        finally:
            for stream, rest in begun.items():
                self._take(task_id, stream, [rest] if rest else [])

    def _take(self, task_id: str, stream: str, lines: list[bytes]) -> None:
        if not lines:
            return
        with self._lock:
            for line in lines:
                if self._has_room(len(line)):
                    self._add(task_id, stream, line[:LONGEST_LINE].decode(errors="replace"))
        if self._size >= FLUSH_BYTES:
            self.flush()

    def _has_room(self, size: int) -> bool:
        """Tell whether a line may still be kept in this minute; if not, count what is left out."""
        now = self.clock()
        if now >= self._minute + 60:
            self._minute, self._spent = now, 0
            self._tell_dropped()
        self._spent += size
        if self._spent <= MINUTE_BYTES:
            return True
        self._dropped += 1
        return False

    def _tell_dropped(self) -> None:
        if self._dropped:
            text = (
                f"{self._dropped} lines are missing: programs printed more than a disk should bear"
            )
            self._dropped = 0
            self._add(None, "", text)

    def _add(self, task_id: str | None, stream: str, text: str) -> None:
        self._lines.append((self.clock(), task_id, stream, text))
        self._size += len(text)

    def flush(self) -> None:
        """Write what was gathered; where that fails it is gone, and the log says so later."""
        with self._lock:
            self._tell_dropped()
            lines, self._lines, self._size = self._lines, [], 0
            if not lines and not self._unwritten:
                return
            text = f"{self._unwritten} lines are missing: the disk did not take them"
            gap: Entry = (lines[0][0] if lines else self.clock(), None, "", text)
            try:
                self._write([gap, *lines] if self._unwritten else lines)
            except OSError as error:
                self._unwritten += len(lines)
                get_logger().warning("output_log.unwritten", why=str(error))
            else:
                self._unwritten = 0

    def close(self) -> None:
        """Write the rest: nothing will be missing."""
        self.flush()
        (self.folder / _GATHERING).unlink(missing_ok=True)

    def _write(self, lines: list[Entry]) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / _GATHERING).touch()
        body = "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines)
        files = self._files()
        if files and files[-1].stat().st_size < FILE_BYTES:
            file = files[-1]
        else:
            file = self.folder / _NAME.format(int(lines[0][0]))
            files.append(file)
        with file.open("ab") as out:
            out.write(gzip.compress(body.encode(errors="replace")))
        left = sum(each.stat().st_size for each in files)
        for each in files[:-1]:
            if left <= self.most_bytes:
                break
            left -= each.stat().st_size
            each.unlink()

    def _files(self) -> list[Path]:
        return sorted(self.folder.glob("*.gz"))

    def read(self, since: float = 0.0, after: str | None = None) -> Iterator[tuple[str, Entry]]:
        """Yield lines with their places, the oldest first.

        Args:
            since: The time of the first one.
            after: The place of the last one that is known.
        """
        self.flush()
        name, _, number = (after or "").partition(":")
        known = int(number) if number.isdigit() else -1
        files = self._files()
        for n, file in enumerate(files):
            ends = int(files[n + 1].stem) if n + 1 < len(files) else None
            if file.name < name or (ends is not None and ends < since):
                continue
            for line, entry in enumerate(_entries(file)):
                if entry[0] >= since and (file.name != name or line > known):
                    yield f"{file.name}:{line}", entry


def _entries(file: Path) -> Iterator[Entry]:
    """Yield the lines of a file as far as it is whole; a loss of power may have cut its end."""
    try:
        with gzip.open(file, "rt", encoding="utf-8") as lines:
            for line in lines:
                found: list[Any] = json.loads(line)
                yield (float(found[0]), found[1], str(found[2]), str(found[3]))
    except (OSError, EOFError, ValueError, zlib.error):
        return
