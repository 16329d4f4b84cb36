"""Handling of temporary storage errors, such as a full disk, that no message is to blame for.

A message whose result cannot be written is not acknowledged, and the write is retried until it
succeeds. The error is reported in the log, by ``/healthz``, and to operators through the broker.
"""

import errno
import os
import shutil
import socket
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import FilesNotStoredError, InsufficientSpaceError, StoreUnavailableError
from roost.chassis.log_causes import LogCause
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.wire.service_messages import MAX_FAULT_CHARS, TROUBLE, ServiceTrouble

RETRY_S: Final = 1.0
REPORT_INTERVAL_S: Final = 5.0
STORE_ERRORS: Final = (sqlite3.Error, StoreUnavailableError)
"""The errors of a failed write to a store. `is_storage_error` identifies the temporary ones."""
_ERRNOS: Final = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO, errno.EMFILE, errno.ENFILE}
)
_SQLITE: Final = frozenset(
    {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN}
)
_PRIMARY: Final = 0xFF
_MIN_FREE_BYTES: Final = 1_000_000
_ENOUGH_BYTES: Final = 500 * 1024 * 1024
_LOW_SPACE_DIVISOR: Final = 20
_PROBE_BYTES: Final = 65_536
_FULL: Final = "database or disk is full"


def is_storage_error(error: BaseException) -> bool:
    """Return whether an error is caused by the host's storage, so that a retry may succeed."""
    if isinstance(error, OSError):
        return error.errno in _ERRNOS
    if isinstance(error, sqlite3.OperationalError):
        code = getattr(error, "sqlite_errorcode", None)
        return str(error) == _FULL if code is None else code & _PRIMARY in _SQLITE
    return isinstance(error, StoreUnavailableError)


def is_low_on_space(free_bytes: int, size_bytes: int) -> bool:
    """Return whether a disk has less than 500 MB free, and less than a twentieth of its size."""
    return free_bytes < _ENOUGH_BYTES and free_bytes * _LOW_SPACE_DIVISOR < size_bytes


def _nearest_existing(folder: Path) -> Path:
    return next(path for path in (folder, *folder.absolute().parents) if path.exists())


def writable_bytes(folder: Path) -> int | None:
    """Return the free space for a folder, without creating the folder.

    Returns:
        0 if a trial write fails because of the disk, or None if it fails for another reason.
    """
    try:
        existing = _nearest_existing(folder)
        with tempfile.TemporaryFile(dir=existing) as file:
            file.write(bytes(_PROBE_BYTES))
        return max(shutil.disk_usage(existing).free, _PROBE_BYTES)
    except OSError as error:
        return 0 if is_storage_error(error) else None


def is_full(folder: Path, error: BaseException) -> bool:
    """Return whether a write to `folder` failed for lack of space, inodes or quota."""
    if isinstance(error, StoreUnavailableError | FilesNotStoredError):
        return False
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return True
    if isinstance(error, InsufficientSpaceError) or str(error) == _FULL:
        return True
    there = _nearest_existing(folder)
    if sys.platform != "win32":
        disk = os.statvfs(there)
        if disk.f_flag & os.ST_RDONLY:
            return False
        if disk.f_files and not disk.f_favail:
            return True
    return shutil.disk_usage(there).free < _MIN_FREE_BYTES


def describe_disk_error(folder: Path, error: BaseException) -> str:
    """Return a message that names the unwritable folder, the cause and the fix."""
    if isinstance(error, StoreUnavailableError | FilesNotStoredError | InsufficientSpaceError):
        return str(error)
    existing = _nearest_existing(folder)
    if sys.platform == "win32":
        free = shutil.disk_usage(existing).free // 1_000_000
        return f"cannot write to {folder} ({error}; {free} MB are free): free up disk space"
    disk = os.statvfs(existing)
    if disk.f_flag & os.ST_RDONLY:
        return (
            f"cannot write to {folder} ({error}; its disk is read-only): run `dmesg | tail` for "
            "the cause"
        )
    capacity = f"{disk.f_bavail * disk.f_frsize // 1_000_000} MB are free"
    if disk.f_files and not disk.f_favail:
        capacity = "no inodes are left, and each file needs one"
    return f"cannot write to {folder} ({error}; {capacity}): free up disk space"


class DiskHealth:
    """A tracker of whether a service can currently write to its state folder.

    Attributes:
        problem: A description of the current error, or None if the folder is writable.
        is_full: Whether that problem is a lack of space, inodes or quota.
        on_local_fault: Called with the description of each fault of this machine's own disk.
    """

    def __init__(self, folder: Path, tell: Callable[[str], None] = lambda _text: None) -> None:
        """Initialize the tracker.

        Args:
            folder: The state folder.
            tell: Called with the error description each time a write fails.
        """
        self._folder, self._tell = folder, tell
        self.problem: str | None = None
        self.is_full = False
        self.on_local_fault: Callable[[str], None] = lambda _problem: None

    def failed(self, error: BaseException) -> None:
        """Record a failed write. Only the first failure in a row is logged."""
        if (problem := self.problem) is None:  # Another thread may clear the attribute.
            self.is_full = is_full(self._folder, error)
            self.problem = problem = describe_disk_error(self._folder, error)
            get_logger().error("state.unwritable", why=problem, cause=LogCause.UNWRITABLE.value)
        self._tell(problem)
        if not isinstance(error, StoreUnavailableError | FilesNotStoredError):
            self.on_local_fault(problem)

    def recovered(self) -> None:
        """Record a successful write."""
        if self.problem is not None:
            get_logger().info("state.writable_again", folder=str(self._folder))
        self.problem, self.is_full = None, False


class DiskFaultReporter:
    """A publisher of a service's storage errors, repeated every few seconds while they persist.

    Repeating means that a client that starts waiting for the service sees the error soon, and that
    no retained message has to be cleared.
    """

    def __init__(
        self, name: str, session: SessionPort, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Initialize the reporter for the named service."""
        self._name, self._session, self._clock = name, session, clock
        self._next_at = float("-inf")

    def __call__(self, text: str) -> None:
        """Publish a storage error over MQTT, at most once every ``REPORT_INTERVAL_S`` seconds."""
        now = self._clock()
        if now < self._next_at:
            return
        self._next_at = now + REPORT_INTERVAL_S
        # A folder name may not be valid Unicode.
        sendable = text.encode(errors="replace").decode()[:MAX_FAULT_CHARS]
        report = ServiceTrouble(service=self._name, machine=socket.gethostname(), trouble=sendable)
        topic = TROUBLE.format(service=self._name)
        self._session.publish(
            Publish(topic, report.encode(), expiry_s=REPORT_INTERVAL_S, durable=False)
        )
