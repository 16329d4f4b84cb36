"""Background reporting of the remaining privacy budgets, so that clients can plan requests."""

import threading
from collections.abc import Callable

from roost.chassis.background import PeriodicTask
from roost.proplet.adapters.data.mounts import Mounts
from roost.proplet.core.events import PrivacyBudgetsReported
from roost.protocol.task.privacy_budgets import Budget


class PrivacyBudgetWatcher(PeriodicTask):
    """A watcher that reports changes in the mounts' privacy budgets to the core.

    Spending is reported immediately, and the owner's edits at the next poll. The last will omits
    budgets, because changing it requires a new connection.
    """

    def __init__(
        self,
        mounts: Mounts,
        period_s: float,
        clock: Callable[[], float],
        post: Callable[[PrivacyBudgetsReported], None],
    ) -> None:
        """Set up polling of the data mounts' privacy budgets.

        Args:
            mounts: The data mounts, with their rules and ledgers.
            period_s: The polling interval in seconds.
            clock: Returns the event time in seconds.
            post: Delivers an event to the core.
        """
        super().__init__(period_s, "budgets", self.poll)
        self._mounts, self._clock, self._post = mounts, clock, post
        self._known: tuple[tuple[str, Budget], ...] = ()
        self._lock = threading.Lock()
        if mounts.ledgers is not None:
            mounts.ledgers.changed = self.poll

    def start(self) -> None:
        """Report the privacy budgets before the first presence message, then start polling."""
        self.poll()
        super().start()

    def poll(self) -> None:
        """Report the data mounts' privacy budgets to the proplet's core if they changed."""
        with self._lock:
            budgets = tuple(self._mounts.budgets().items())
            if budgets != self._known:
                self._known = budgets
                self._post(PrivacyBudgetsReported(self._clock(), budgets))
