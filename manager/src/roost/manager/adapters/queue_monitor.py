"""Detection of a full queue at the broker, which MQTT does not report (BROKER-130)."""

import secrets
from collections.abc import Callable
from typing import Final

SAFE_BACKLOG: Final = 900
"""The most messages that can precede a probe without a default queue having been full."""
_PROBE_INTERVAL: Final = 100


class QueueMonitor:
    """An upper bound on the queue's length, from probes that the client sends to itself.

    A full queue holds only probes that were sent before it filled. The bound therefore reaches the
    queue's limit before any message that was published after a dropped one arrives.
    """

    def __init__(self, send_probe: Callable[[str], None]) -> None:
        """Use a function that publishes a probe with the given id."""
        self._send_probe = send_probe
        self._probes: dict[str, int] = {}
        self._probed = self._confirmed = 0

    def detect_overflow(self, received: int) -> bool:
        """Return whether the queue may have been full, given the number of messages so far."""
        if received - self._confirmed >= SAFE_BACKLOG:
            self._probes.clear()
            self._confirmed = received
            return True
        if received - self._probed >= _PROBE_INTERVAL:
            probe_id = secrets.token_hex(8)
            self._probes[probe_id] = self._probed = received
            self._send_probe(probe_id)
        return False

    def on_probe(self, probe_id: str) -> None:
        """Record that a probe has passed through the queue."""
        self._confirmed = max(self._confirmed, self._probes.pop(probe_id, 0))
