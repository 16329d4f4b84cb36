"""Showing the progress of a command's downloads and uploads."""

import time
from collections.abc import Callable
from typing import Final

from roost.cli.output import CommandOutput
from roost.client.formatting.transfers import format_transfer
from roost.wire.transfers import TransferProgress

_LOG_INTERVAL_S: Final = 10.0


class TransferDisplay:
    """A transfer listener that updates the status line, or logs a line every ten seconds."""

    def __init__(self, out: CommandOutput, clock: Callable[[], float] = time.monotonic) -> None:
        self._out, self._clock, self._logged_at = out, clock, clock()

    def __call__(self, name: str, progress: TransferProgress) -> None:
        """Show the bytes, rate and time left of a transfer."""
        if self._out.shows_status or self._clock() - self._logged_at >= _LOG_INTERVAL_S:
            self._logged_at = self._clock()
            self._out.step(f"{name}: {format_transfer(progress)}")
