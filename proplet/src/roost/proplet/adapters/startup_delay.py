"""A startup delay that gives the broker time to deliver pending cancellations.

After a restart, a device resumes the tasks it had accepted. Some may have been cancelled while it
was offline, and those requests arrive right after it connects. A paused device also holds tasks
back, because the manager may not know about the pause yet.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from pathlib import Path
from typing import Final

from roost.chassis.files import sync
from roost.proplet.errors import TaskStoppedError
from roost.proplet.guest import Stopper

AFTER_CONNECT_S: Final = 0.5
"""The delay after the first connection."""
MAX_DELAY_S: Final = 10.0
"""The maximum delay. Tasks then start even without a connection, since devices can work offline."""
REJECTION_FILE: Final = "login-rejected"
_POLL_S: Final = 0.05


@dataclass
class StartupDelay:
    """The delay before tasks may start in a new proplet process.

    Attributes:
        connected: Returns whether the broker is connected.
        clock: Returns monotonic time in seconds.
        sleep: Sleeps for the given number of seconds.
        is_paused: Returns whether new tasks are paused.
        rejection: A file that exists if the last login was rejected. Tasks then await a connection.
    """

    connected: Callable[[], bool]
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    is_paused: Callable[[], bool] = bool
    rejection: Path | None = None
    _ends_at: float = field(init=False)
    _has_connected: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._ends_at = self.clock() + (
            inf if self.rejection and self.rejection.exists() else MAX_DELAY_S
        )

    def record_rejection(self) -> None:
        """Keep later processes from resuming tasks until the broker accepts the device again."""
        if self.rejection is not None:
            with suppress(OSError):
                self.rejection.touch()
                sync(self.rejection.parent)

    def wait(self, stopper: Stopper) -> None:
        """Block until tasks may start.

        Raises:
            TaskStoppedError: If the task is cancelled while waiting.
        """
        while not stopper.stopped:
            now = self.clock()
            if not self._has_connected and self.connected():
                self._has_connected, self._ends_at = True, min(self._ends_at, now + AFTER_CONNECT_S)
                if self.rejection is not None:
                    with suppress(OSError):
                        self.rejection.unlink()
            if now >= self._ends_at and not self.is_paused():
                return
            self.sleep(_POLL_S)
        raise TaskStoppedError("stopped before it started")
