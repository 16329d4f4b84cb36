"""Progress reports for a connection's downloads and uploads."""

import time
from collections.abc import Callable
from typing import Final

from roost.wire.transfers import TransferDirection, TransferProgress

_REPORT_INTERVAL_S: Final = 0.5
_SMOOTHING: Final = 0.3
_NO_TASK: Final = "client"


TransferListener = Callable[[str, TransferProgress], None]
"""A function that receives a transfer's name and its progress."""


class TransferMeter:
    """A meter that turns a transfer's positions into at most two reports per second.

    A transfer that ends sooner is not reported. Without a listener, nothing is.
    """

    def __init__(
        self,
        name: str,
        direction: TransferDirection,
        listener: TransferListener | None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._name, self._direction, self._listener, self._clock = name, direction, listener, clock
        self._last: tuple[float, int] | None = None
        self._rate: float | None = None

    def update(self, done: int, total: int) -> None:
        """Record the position. The first one does not count toward the rate: it may be a resume."""
        now = self._clock()
        since, before = self._last = self._last or (now, done)
        if self._listener is None or now - since < _REPORT_INTERVAL_S:
            return
        rate = max(0, done - before) / (now - since)
        self._rate = rate if self._rate is None else self._rate + _SMOOTHING * (rate - self._rate)
        self._last = (now, done)
        progress = TransferProgress(
            task_id=_NO_TASK,
            direction=self._direction,
            bytes=done,
            total=total,
            rate=round(self._rate),
        )
        self._listener(self._name, progress)
