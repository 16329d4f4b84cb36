"""Waiting for disk space, so that a run that failed on a full disk can be repeated."""

import errno
import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.errors import InsufficientSpaceError
from roost.chassis.logs import get_logger
from roost.chassis.storage.disk_faults import writable_bytes
from roost.proplet.device_resources import DISK_RESERVE_MB
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason

_MB: Final = 2**20
_POLL_S: Final = 0.5
_ERRNOS: Final = (errno.ENOSPC, errno.EDQUOT)
_UNSPECIFIC_REASONS: Final = frozenset(
    {FailureReason.INTERNAL, FailureReason.EXIT_CODE, FailureReason.TRAP}
)


def _is_space_error(error: BaseException | None) -> bool:
    """Return whether an exception or one of its causes is a lack of space."""
    return error is not None and (
        isinstance(error, InsufficientSpaceError)
        or (isinstance(error, OSError) and error.errno in _ERRNOS)
        or _is_space_error(error.__cause__)
    )


@dataclass
class DiskSpace:
    """The free space on the disk of a proplet's tasks.

    Attributes:
        measure: Returns the bytes that can be written to a folder, or None if that is unknown.
        sleep: Sleeps for the given number of seconds.
        on_shortage: Called when a shortage begins, before the task can report a failure.
    """

    measure: Callable[[Path], int | None] = writable_bytes
    sleep: Callable[[float], None] = time.sleep
    on_shortage: Callable[[], None] = lambda: None
    _shortage: tuple[Path, int] | None = field(default=None, init=False)

    def find_shortage(
        self, folder: Path, outcome: AttemptOutcome, error: Exception | None
    ) -> int | None:
        """Return the free bytes if a run failed for lack of space in `folder`, otherwise None."""
        if outcome.reason is None:
            self._shortage = None
            return None
        free = self.measure(folder)
        if free is None or free >= DISK_RESERVE_MB * _MB:
            return None
        # A program may have deleted its partial file, and its exit code does not name the cause.
        printed = f"{outcome.message} {outcome.stderr_tail}"
        is_reported = _is_space_error(error) or any(os.strerror(n) in printed for n in _ERRNOS)
        is_likely = free < _MB and outcome.reason in _UNSPECIFIC_REASONS
        return free if is_reported or is_likely else None

    def wait(self, folder: Path, too_little: int, is_wanted: Callable[[], bool]) -> bool:
        """Wait until clearly more than `too_little` bytes are free, and return whether they are."""
        self._shortage = (folder, too_little)
        if problem := self.problem():
            get_logger().warning("task.awaits_space", why=problem)
            self.on_shortage()
        while is_wanted():
            if self._has_grown(folder, too_little):
                return True
            self.sleep(_POLL_S)
        return False

    def problem(self) -> str | None:
        """Describe the latest shortage, until space is freed or another run succeeds."""
        shortage = self._shortage
        if shortage is not None and self._has_grown(*shortage):
            self._shortage = shortage = None
        if shortage is None:
            return None
        return f"cannot write to {shortage[0]} (a task ran out of space): free up disk space"

    def _has_grown(self, folder: Path, too_little: int) -> bool:
        return (self.measure(folder) or 0) >= too_little + _MB
