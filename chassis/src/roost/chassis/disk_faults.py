"""A full disk and its like: this machine's trouble, which passes, and no fault of a message.

What cannot be written is not acknowledged; it is tried again until it can be, and the trouble is
named in the log, by ``/healthz``, and to the operators who listen at the broker.
"""

import errno
import os
import shutil
import socket
import sqlite3
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.wire.service import MAX_TROUBLE, TROUBLE, ServiceTrouble

RETRY_S: Final = 1.0
TELL_EVERY_S: Final = 5.0
_ERRNOS: Final = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO, errno.EMFILE, errno.ENFILE}
)
_SQLITE: Final = frozenset(
    {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN}
)
_PRIMARY: Final = 0xFF
_FULL: Final = "database or disk is full"


def is_temporary(error: BaseException) -> bool:
    """Tell whether an error is the machine's, so that the same may succeed later."""
    if isinstance(error, OSError):
        return error.errno in _ERRNOS
    if isinstance(error, sqlite3.OperationalError):
        code = getattr(error, "sqlite_errorcode", None)
        return str(error) == _FULL if code is None else code & _PRIMARY in _SQLITE
    return False


def in_words(folder: Path, error: BaseException) -> str:
    """Say which folder cannot be written to, why, and what to do."""
    there = next(each for each in (folder, *folder.absolute().parents) if each.exists())
    if sys.platform == "win32":
        free = shutil.disk_usage(there).free // 1_000_000
        return f"cannot write to {folder} ({error}; {free} MB are free): make room there"
    disk = os.statvfs(there)
    if disk.f_flag & os.ST_RDONLY:
        return f"cannot write to {folder} ({error}; its disk is read-only): `dmesg | tail` says why"
    left = f"{disk.f_bavail * disk.f_frsize // 1_000_000} MB are free"
    if disk.f_files and not disk.f_favail:
        left = "no inodes are left, of which each file takes one"
    return f"cannot write to {folder} ({error}; {left}): make room there"


class DiskHealth:
    """Whether a service can write now.

    Attributes:
        problem: What is wrong with which folder; None: nothing.
    """

    def __init__(self, folder: Path, tell: Callable[[str], None] = lambda _text: None) -> None:
        """Watch over a service's state folder.

        Args:
            folder: The state folder.
            tell: Called with what is wrong, each time that writing failed.
        """
        self._folder, self._tell = folder, tell
        self.problem: str | None = None

    def failed(self, error: BaseException) -> None:
        """Take note that writing failed; logged once, however often it is tried."""
        if self.problem is None:
            self.problem = in_words(self._folder, error)
            get_logger().error("state.unwritable", why=self.problem)
        self._tell(self.problem)

    def recovered(self) -> None:
        """Take note that writing succeeded."""
        if self.problem is not None:
            get_logger().info("state.writable_again", folder=str(self._folder))
        self.problem = None


class TroubleReporter:
    """Tells operators what keeps a service from writing: every few seconds, while it lasts.

    So whoever begins to wait for the service hears of it soon, and nothing has to be cleared.
    """

    def __init__(
        self, name: str, session: SessionPort, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Speak for the service of this name."""
        self._name, self._session, self._clock = name, session, clock
        self._next_at = float("-inf")

    def __call__(self, text: str) -> None:
        """Tell it, unless that was done a moment ago."""
        now = self._clock()
        if now < self._next_at:
            return
        self._next_at = now + TELL_EVERY_S
        # A folder's name may be no text.
        sendable = text.encode(errors="replace").decode()[:MAX_TROUBLE]
        told = ServiceTrouble(service=self._name, machine=socket.gethostname(), trouble=sendable)
        topic = TROUBLE.format(service=self._name)
        self._session.publish(Publish(topic, told.encode(), expiry_s=TELL_EVERY_S, durable=False))
