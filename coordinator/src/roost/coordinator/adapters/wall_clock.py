"""Reads the wall clock, by which experiments with `cron` go."""

import time
from collections.abc import Callable

from roost.coordinator.core.effects import ReadClock
from roost.coordinator.core.events import ClockRead


def wall_clock(
    clock: Callable[[], float], wall: Callable[[], float] = time.time
) -> Callable[[ReadClock], tuple[ClockRead]]:
    """Return what reads the service's own clock and the time of day at once."""
    return lambda _effect: (ClockRead(clock(), wall()),)
