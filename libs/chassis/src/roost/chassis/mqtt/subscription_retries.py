"""Retries of subscriptions that failed temporarily, as during a cluster's election (WIRE-083)."""

import math
from collections.abc import Container
from typing import Final

UNSPECIFIED_ERROR: Final = 0x80
"""The SUBACK reason code of a failure that may be temporary."""
_FIRST_DELAY_S: Final = 1.0
_MAX_DELAY_S: Final = 60.0


class SubscriptionRetries:
    """The failed filters, each with its delay and its monotonic due time in seconds."""

    def __init__(self) -> None:
        """Start without failures."""
        self.failed: dict[str, tuple[float, float]] = {}

    def record(self, name: str, now: float, *, has_failed: bool) -> None:
        """Record the SUBACK for a filter. Each consecutive failure doubles its delay."""
        delay_s, _ = self.failed.pop(name, (0.0, 0.0))
        if has_failed:
            delay_s = min(2 * delay_s or _FIRST_DELAY_S, _MAX_DELAY_S)
            self.failed[name] = delay_s, now + delay_s

    def take_due(self, now: float, wanted: Container[str]) -> list[str]:
        """Return the filters to subscribe to again, and forget those that are no longer wanted."""
        self.failed = {name: entry for name, entry in self.failed.items() if name in wanted}
        due = [name for name, (_, due_at) in self.failed.items() if due_at <= now]
        self.failed |= {name: (self.failed[name][0], math.inf) for name in due}
        return due
