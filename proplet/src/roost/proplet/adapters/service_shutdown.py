"""Graceful shutdown of services and of wrappers' jobs when their proplet exits."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from roost.chassis.background import BackgroundComponent
from roost.proplet.adapters.executor import Executor

SHUTDOWN_GRACE_S: Final = 5.0
"""Shorter than the time after which `roost up` and container runtimes kill the proplet."""
JOB_SHUTDOWN_S: Final = 30.0
"""Longer than a job and its wrapper take to stop (PROJ-084), and shorter than systemd waits."""


@dataclass(frozen=True)
class ServiceShutdown(BackgroundComponent):
    """A component that stops the services and jobs before the proplet disconnects.

    The core has stopped by then, so the next process starts them again. Jobs must end first:
    once the proplet has exited, systemd kills their wrappers, which then cannot cancel them.

    Attributes:
        executor: Runs the services.
        is_rejected: Returns whether the broker rejected the device, as after a revocation.
    """

    executor: Executor
    is_rejected: Callable[[], bool]

    def stop(self) -> None:
        """Give the services their grace period, unless the device was rejected; stop the jobs."""
        if self.is_rejected():
            self.executor.startup_delay.record_rejection()
        else:
            self.executor.stop_services(SHUTDOWN_GRACE_S)
        self.executor.stop_jobs(JOB_SHUTDOWN_S)
