"""What may be done once only, remembered for ever: 64 bytes each, only ever appended.

An update of Roost, its way back and a restored state leave this file alone. So a device that was
set back hides no numbers a second time with keys that it has used up.
"""

import mmap
import os
import threading
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Final

from roost.chassis.files import READ_WRITE, sync

_HALF: Final = 32


@dataclass(frozen=True, slots=True)
class Once:
    """A file of pairs: what was done, and how."""

    file: Path
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def only(self, what: str, how: bytes, *, durable: bool = True) -> bool:
        """Tell whether something may be done so: for the first time, or exactly as before.

        It is on the disk before this returns, with all before it; unless it need not be `durable`,
        because nothing follows from it until something else is.

        Raises:
            OSError: the disk does not keep it, so it must not be done.
        """
        key, value = sha256(what.encode()).digest(), sha256(how).digest()
        with self._lock:
            before = self._find(key)
            if before is None:
                self._append(key + value)
            if durable:  # also what was there: its process may have been killed before this
                sync(self.file)
            return before in (None, value)

    def recorded(self, what: str) -> bytes | None:
        """Return the SHA-256 digest of how something was done, or None if it was not done."""
        with self._lock:
            return self._find(sha256(what.encode()).digest())

    def _find(self, key: bytes) -> bytes | None:
        if not self.file.exists() or self.file.stat().st_size == 0:
            return None
        with (
            self.file.open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            at = content.find(key)
            while at >= 0 and at % (2 * _HALF):
                at = content.find(key, at + 1)
            return None if at < 0 else content[at + _HALF : at + 2 * _HALF]

    def _append(self, record: bytes) -> None:
        is_new = not self.file.exists()
        handle = os.open(self.file, READ_WRITE | os.O_CREAT, 0o600)
        with os.fdopen(handle, "r+b") as file:
            # A loss of power may have left half a record, which nobody relied on.
            file.seek(os.fstat(handle).st_size // len(record) * len(record))
            file.write(record)
        if is_new:
            sync(self.file.parent)
