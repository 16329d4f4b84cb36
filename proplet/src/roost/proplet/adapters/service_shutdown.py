"""Graceful shutdown of services when their proplet exits."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from roost.chassis.service import BackgroundComponent
from roost.proplet.adapters.executor import Executor

SHUTDOWN_GRACE_S: Final = 5.0
"""Shorter than the time after which `roost up` and container runtimes kill the proplet."""


@dataclass(frozen=True)
class ServiceShutdown(BackgroundComponent):
    """A component that stops the services before the proplet disconnects.

    The core has stopped by then, so the next process starts them again.

    Attributes:
        executor: Runs the services.
        is_rejected: Returns whether the broker rejected the device, as after a revocation.
    """

    executor: Executor
    is_rejected: Callable[[], bool]

    def stop(self) -> None:
        """Give the services their grace period, unless the device was rejected."""
        if self.is_rejected():
            self.executor.startup_delay.record_rejection()
        else:
            self.executor.stop_services(SHUTDOWN_GRACE_S)
