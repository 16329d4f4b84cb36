"""A replay guard: a permanent, append-only record of one-time actions, 64 bytes each.

Roost updates, rollbacks and state restores do not touch this file, so a device that is rolled back
never masks new values with keys that it has already used.
"""

import mmap
import os
import threading
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Final

from roost.chassis.files import READ_WRITE, sync

_DIGEST_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class ReplayGuard:
    """A file that records one-time actions, so that none is repeated with different content.

    Each record is a pair of SHA-256 digests, of the action and of its content.
    """

    file: Path
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def claim(self, action: str, content: bytes, *, durable: bool = True) -> bool:
        """Record a one-time action; return False if it was recorded with different content.

        The record and all earlier ones are synced to disk before this returns. Pass
        ``durable=False`` only if nothing depends on the record until a later one is synced.

        Raises:
            OSError: If the record cannot be stored. The action must not be performed.
        """
        key, value = sha256(action.encode()).digest(), sha256(content).digest()
        with self._lock:
            previous = self._find(key)
            if previous is None:
                self._append(key + value)
            if durable:  # sync old records too: their writer may have been killed before syncing
                sync(self.file)
            return previous in (None, value)

    def recorded(self, action: str) -> bytes | None:
        """Return the SHA-256 digest of an action's content, or None if it is not recorded."""
        with self._lock:
            return self._find(sha256(action.encode()).digest())

    def _find(self, key: bytes) -> bytes | None:
        if not self.file.exists() or self.file.stat().st_size == 0:
            return None
        with (
            self.file.open("rb") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            # CPython 3.11.2 reads one byte past the end, which can be outside the mapping.
            end = len(content) - 1
            offset = content.find(key, 0, end)
            while offset >= 0 and offset % (2 * _DIGEST_BYTES):
                offset = content.find(key, offset + 1, end)
            return (
                None if offset < 0 else content[offset + _DIGEST_BYTES : offset + 2 * _DIGEST_BYTES]
            )

    def _append(self, record: bytes) -> None:
        is_new = not self.file.exists()
        handle = os.open(self.file, READ_WRITE | os.O_CREAT, 0o600)
        with os.fdopen(handle, "r+b") as file:
            # Overwrite any partial record left by a power loss. Nothing has relied on it.
            file.seek(os.fstat(handle).st_size // len(record) * len(record))
            file.write(record)
        if is_new:
            sync(self.file.parent)
