"""Playing a slower device, to try an uneven fleet on one machine."""

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from roost.proplet.guest.process import Stopper
from roost.proplet.guest.run import GuestOutcome
from roost.wire.message import MAX_SECONDS

_LOOK_S: Final = 0.05


@dataclass(frozen=True, slots=True)
class Slowdown:
    """Holds back what a task made, until it has taken `factor` times as long as it ran."""

    factor: float = 1.0
    sleep: Callable[[float], None] = time.sleep

    def after(self, ended: GuestOutcome, stopper: Stopper) -> GuestOutcome:
        """Wait after a run that succeeded, unless the task is stopped meanwhile."""
        ran_s = ended.usage.wall_s
        if self.factor == 1 or not ran_s or ended.reason is not None:
            return ended
        left_s = (self.factor - 1) * ran_s
        while left_s > 0 and not stopper.stopped:
            self.sleep(min(left_s, _LOOK_S))
            left_s -= _LOOK_S
        usage = ended.usage.model_copy(update={"wall_s": min(self.factor * ran_s, MAX_SECONDS)})
        return replace(ended, stopped=ended.stopped or stopper.stopped, usage=usage)
