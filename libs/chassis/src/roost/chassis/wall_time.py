"""Conversion from a service's monotonic clock to wall-clock time, for timestamps (WIRE-068).

The two diverge whenever the system clock is set, for example when a board reaches a time server or
a virtual machine resumes.
"""

from bisect import bisect_right
from dataclasses import dataclass
from operator import itemgetter
from typing import Final

STATE_KEY: Final = ("clock_steps", "")
"""The volatile entity through which the runner passes `ClockSteps` to a core."""
MIN_STEP_S: Final = 1.0
MAX_STEPS: Final = 256


@dataclass(frozen=True, slots=True)
class ClockSteps:
    """The changes to the system clock that a service has observed.

    Attributes:
        steps: Service times in ascending order, each with the wall clock's lead from then on.
    """

    steps: tuple[tuple[float, float], ...] = ()

    def wall_time(self, at: float) -> float:
        """Return what the wall clock showed at a service time."""
        count = bisect_right(self.steps, at, key=itemgetter(0))
        return at + self.steps[count - 1][1] if count else at

    def with_lead(self, since: float, lead_s: float) -> "ClockSteps":
        """Add a step at `since`, unless the wall clock's lead has barely changed."""
        if abs(lead_s - (self.steps[-1][1] if self.steps else 0.0)) < MIN_STEP_S:
            return self
        steps = [*(step for step in self.steps if step[0] < since), (since, lead_s)]
        if len(steps) > MAX_STEPS:
            del steps[1]  # The first step may span decades, on a board that booted in 1970.
        return ClockSteps(tuple(steps))


NO_STEPS: Final = ClockSteps()
