"""Holds tasks back after a start until the broker had time to say which were cancelled meanwhile.

A device that was switched off goes on with the tasks that it had accepted. Some may have been
cancelled while it was away; the order for that comes right after the connection.
A device that rests holds them back as well: the manager may not know yet.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from roost.proplet.errors import TaskStopped
from roost.proplet.guest import Stopper

HEAR_S: Final = 0.5
"""After the first connection."""
LONGEST_S: Final = 10.0
"""Without one a task begins all the same: a device can work without its broker."""
_LOOK_S: Final = 0.05


@dataclass
class RestartPause:
    """The first moments of a proplet's process.

    Attributes:
        connected: Whether the broker is there.
        clock: Seconds that never go back.
        sleep: Waits for so many of them.
        rests: Whether the device begins nothing now.
    """

    connected: Callable[[], bool]
    clock: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    rests: Callable[[], bool] = bool
    _over_at: float = field(init=False)
    _heard: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._over_at = self.clock() + LONGEST_S

    def wait(self, stopper: Stopper) -> None:
        """Return when tasks may begin.

        Raises:
            TaskStopped: this one was cancelled.
        """
        while not stopper.stopped:
            now = self.clock()
            if not self._heard and self.connected():
                self._heard, self._over_at = True, min(self._over_at, now + HEAR_S)
            if now >= self._over_at and not self.rests():
                return
            self.sleep(_LOOK_S)
        raise TaskStopped("stopped before it began")
