"""Simulation of a slower device, for testing a heterogeneous fleet on one machine."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from roost.proplet.guest.run import GuestOutcome
from roost.proplet.guest.stopper import Stopper
from roost.wire.message import MAX_SECONDS

_POLL_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class SimulatedSlowdown:
    """A delay that stretches each successful run to `factor` times its real duration."""

    factor: float = 1.0
    sleep: Callable[[float], None] = time.sleep

    def delay_outcome(self, ended: GuestOutcome, stopper: Stopper) -> GuestOutcome:
        """Wait after a successful run, ending early if the task is stopped."""
        ran_s = ended.usage.wall_s
        if self.factor == 1 or not ran_s or ended.reason is not None:
            return ended
        left_s = (self.factor - 1) * ran_s
        while left_s > 0 and not stopper.stopped:
            self.sleep(min(left_s, _POLL_S))
            left_s -= _POLL_S
        usage = ended.usage.model_copy(update={"wall_s": min(self.factor * ran_s, MAX_SECONDS)})
        return replace(ended, stopped=ended.stopped or stopper.stopped, usage=usage)
