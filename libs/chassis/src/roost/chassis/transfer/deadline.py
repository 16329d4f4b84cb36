"""The timeout of a download, which follows its progress and the connection."""

import time
from collections.abc import Callable
from typing import Final

from roost.chassis.errors import BrokerUnavailableError, FetchTimeoutError
from roost.chassis.ports import SessionPort

MIN_BYTES_PER_S: Final = 1024
"""The average rate below which a download counts as stalled, so that no owner can drip-feed it."""


class ProgressDeadline:
    """A deadline that moves with every piece received, and restarts with every connection."""

    def __init__(
        self,
        session: SessionPort,
        timeout_s: float,
        offline_s: float,
        is_cancelled: Callable[[], bool] | None,
    ) -> None:
        """Start the countdown.

        Args:
            session: The session that carries the download.
            timeout_s: How long to wait for progress while connected.
            offline_s: How long to wait for a lost connection.
            is_cancelled: Returns whether the caller has cancelled. None if it cannot.
        """
        self._session, self._is_cancelled = session, is_cancelled
        self.timeout_s, self._offline_s = timeout_s, offline_s
        self._restart()

    def _restart(self) -> None:
        self._connection = (self._session.generation, self._session.connected)
        self._progress_at = self._earned_until = time.monotonic()

    def advance(self, size: int) -> None:
        """Record that bytes arrived."""
        self._progress_at = time.monotonic()
        self._earned_until += size / MIN_BYTES_PER_S

    def remaining_s(self) -> float:
        """Return the seconds until the download times out, which is 0 once it has."""
        if self._connection != (self._session.generation, self._session.connected):
            self._restart()
        _, connected = self._connection
        limit_s = self.timeout_s if connected else self._offline_s
        return max(0.0, min(self._progress_at, self._earned_until) + limit_s - time.monotonic())

    def check_cancelled(self, subject: str) -> None:
        """Raise ``FetchTimeoutError`` if the caller has cancelled the download of ``subject``."""
        if self._is_cancelled is not None and self._is_cancelled():
            raise FetchTimeoutError(f"the download of {subject} was cancelled")

    def error(self, subject: str) -> FetchTimeoutError:
        """Return the error for a download that timed out waiting for ``subject``."""
        if not self._session.connected:
            return BrokerUnavailableError(
                f"timed out after {self._offline_s:.3g} s waiting for {subject}: "
                "not connected to the broker"
            )
        if self._earned_until + self.timeout_s < self._progress_at:
            return FetchTimeoutError(
                f"timed out waiting for {subject}: the transfer is slower than "
                f"{MIN_BYTES_PER_S} bytes/s"
            )
        return FetchTimeoutError(f"timed out after {self.timeout_s:.3g} s waiting for {subject}")
