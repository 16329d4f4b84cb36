"""Messages that wait to be sent on: a few megabytes in memory, the others in files without a name.

Mosquitto 2.0.11 sends far more at once than the Receive Maximum of whoever listens, and a thousand
updates would all be in memory. Nothing here outlives the process: what waits is not acknowledged.
"""

import errno
import tempfile
from collections import deque
from dataclasses import replace
from pathlib import Path
from typing import Final, Generic, TypeVar

from roost.chassis.effects import Publish

MEMORY_BYTES: Final = 4 * 1024 * 1024
FILE_BYTES: Final = 64 * 1024 * 1024
"""A file of this size takes no more; it is gone once all that it holds was taken."""
SMALL_BYTES: Final = 1024
"""A payload of this size costs more in a file than in memory."""

About = TypeVar("About")


class _Spill:
    """A file that nobody else sees."""

    def __init__(self, folder: Path | None) -> None:
        self._file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115 - see read
        self._left = 0
        self.size = 0

    def write(self, payload: bytes) -> "_Spilled":
        """Keep a payload.

        Raises:
            OSError: there is no room for it.
        """
        self._file.seek(self.size)
        if self._file.write(payload) < len(payload):
            raise OSError(errno.ENOSPC, "the disk is full")
        spilled = _Spilled(self, self.size, len(payload))
        self.size += len(payload)
        self._left += 1
        return spilled

    def read(self, offset: int, length: int) -> bytes:
        """Return a payload, and forget it; the last one takes the file along."""
        self._file.seek(offset)
        payload = self._file.read(length)
        self._left -= 1
        if not self._left:
            self.close()
        return payload

    def close(self) -> None:
        """Remove the file."""
        self._file.close()

    @property
    def is_open(self) -> bool:
        """Whether it takes more."""
        return not self._file.closed and self.size < FILE_BYTES


class _Spilled:
    """Where a payload lies."""

    __slots__ = ("file", "length", "offset")

    def __init__(self, file: _Spill, offset: int, length: int) -> None:
        self.file, self.offset, self.length = file, offset, length


class Backlog(Generic[About]):
    """A queue of messages and what is known of each; used by one thread."""

    def __init__(self, folder: Path | None = None) -> None:
        """Begin with nothing.

        Args:
            folder: Where its files are; None: where the system has its temporary ones.
        """
        self._folder = folder
        self._waiting: deque[tuple[Publish, About, _Spilled | None]] = deque()
        self._bytes = 0
        self._spill: _Spill | None = None

    def __len__(self) -> int:
        return len(self._waiting)

    def put(self, message: Publish, about: About) -> None:
        """Let a message wait."""
        size = len(message.payload)
        spilled = None
        if size > SMALL_BYTES and self._bytes + size > MEMORY_BYTES:
            spilled = self._write(message.payload)
        if spilled is None:
            self._bytes += size
        else:
            message = replace(message, payload=b"")
        self._waiting.append((message, about, spilled))

    def _write(self, payload: bytes) -> _Spilled | None:
        """Keep a payload in a file; None: the disk takes none, so it stays in memory."""
        try:
            if self._spill is None or not self._spill.is_open:
                self._spill = _Spill(self._folder)
            return self._spill.write(payload)
        except OSError:
            return None

    def take(self) -> tuple[Publish, About]:
        """Return what has waited longest.

        Raises:
            OSError: its file cannot be read.
        """
        message, about, spilled = self._waiting.popleft()
        if spilled is None:
            self._bytes -= len(message.payload)
            return message, about
        return replace(message, payload=spilled.file.read(spilled.offset, spilled.length)), about

    def clear(self) -> None:
        """Forget all."""
        for _, _, spilled in self._waiting:
            if spilled is not None:
                spilled.file.close()
        self._waiting.clear()
        self._bytes = 0
