"""Background monitoring of the programs that the device owner has approved."""

from collections.abc import Callable
from typing import Any

from roost.chassis.background import PeriodicTask
from roost.proplet.core.events import AllowedProgramsReported
from roost.proplet.runtimes.program.config import POLL_S
from roost.proplet.runtimes.program.runtime import ProgramRuntime


class ProgramAllowlistWatcher(PeriodicTask):
    """A watcher that reports approved programs to the core and stops unused warm processes.

    It polls often, because a newly approved program is usually run right away, but it rereads the
    files only when they change.
    """

    def __init__(
        self, programs: ProgramRuntime, clock: Callable[[], float], post: Callable[[Any], None]
    ) -> None:
        """Set up polling of the programs that the device owner has approved.

        Args:
            programs: The owner-approved programs.
            clock: Returns the event time in seconds.
            post: Delivers an event to the core.
        """
        super().__init__(POLL_S, "programs", self.poll)
        self._programs, self._clock, self._post = programs, clock, post
        self._stamp: object = None
        self._known: object = ((), (), (), (), ())  # the core's default

    def start(self) -> None:
        """Report the approved programs before the first presence message, then start polling."""
        self.poll()
        super().start()

    def poll(self) -> None:
        """Report changed programs and requests to the core, and stop unused warm processes."""
        stamp, inbox = self._programs.files.stamp(), self._programs.consents
        consents = () if inbox is None else inbox.statuses()
        if (stamp, consents) != self._stamp:
            self._stamp = stamp, consents
            store, limits = self._programs.files.projects, self._programs.memory_limits()
            projects = () if store is None else store.statuses()
            advertised = (*self._programs.presence(), limits, projects, consents)
            if advertised != self._known:
                self._known = advertised
                self._post(AllowedProgramsReported(self._clock(), *advertised))
        self._programs.evict_idle()
