"""Log entries about a broker that cannot be reached, at a rate that suits long outages."""

from collections.abc import Callable
from typing import Final

from roost.chassis.logs import get_logger

REPEAT_AFTER_S: Final = 300.0


class OutageLog:
    """A log of failed connection attempts, which reports each cause once every five minutes.

    Args:
        client_id: The MQTT client ID.
        broker: The broker's host and port.
        clock: A monotonic clock in seconds.
    """

    def __init__(self, client_id: str, broker: str, clock: Callable[[], float]) -> None:
        self._log, self._broker, self._clock = get_logger(client_id=client_id), broker, clock
        self._since: float | None = None
        self._reported_at: dict[type[BaseException | None], float] = {}

    def record_failure(self, error: BaseException | None) -> None:
        """Log a failed attempt, as a warning unless its kind of error was reported recently."""
        now, last = self._clock(), self._reported_at.get(type(error))
        self._since = now if self._since is None else self._since
        log = self._log.debug
        if last is None or now - last >= REPEAT_AFTER_S:
            log, self._reported_at[type(error)] = self._log.warning, now
        why = str(error or "") or "the connection failed"
        log("broker.unreachable", broker=self._broker, why=why, for_s=round(now - self._since))

    def record_success(self) -> None:
        """Log the end of an outage, if there was one."""
        if self._since is not None:
            after_s = round(self._clock() - self._since)
            self._log.info("broker.recovered", broker=self._broker, after_s=after_s)
        self._since = None
        self._reported_at.clear()
