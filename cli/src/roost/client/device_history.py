"""What happened to a device while somebody looked: the broker keeps only how it is now."""

from collections import deque
from typing import Final

from roost.client.lines import Line

EVENTS: Final = 50
LOADS: Final = 60
_LOAD_EVERY_S: Final = 60.0


class DeviceHistory:
    """The last changes of one device, and its load in the last hour; oldest first.

    Attributes:
        events: When, in Unix seconds, and what, in words that follow its name.
        load: When, and its one-minute load average.
    """

    def __init__(self) -> None:
        """Begin empty."""
        self.events: deque[tuple[float, str]] = deque(maxlen=EVENTS)
        self.load: deque[tuple[float, float]] = deque(maxlen=LOADS)

    def note(self, line: Line, at: float, load: float | None) -> None:
        """Write down how the device is now, as far as that is news."""
        text = "is ready for work" if line.waits is None else line.waits.text
        if not self.events or self.events[-1][1] != text:
            began = line.since if line.waits is None else line.waits.since
            self.events.append((at if self.events else began or at, text))
        if load is not None and (not self.load or at - self.load[-1][0] >= _LOAD_EVERY_S):
            self.load.append((at, load))
