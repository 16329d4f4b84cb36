"""Beside the core: what is left of the budgets, for whoever plans an order."""

import threading
from collections.abc import Callable

from roost.chassis.service import Every
from roost.proplet.adapters.mounts import Mounts
from roost.proplet.core.events import BudgetsFound
from roost.protocol.task.budgets import Budget


class BudgetWatch(Every):
    """Tells the core at once what a task has spent, and soon what the owner has changed.

    The last will knows nothing of it: a new one takes a new connection.
    """

    def __init__(
        self,
        mounts: Mounts,
        period_s: float,
        clock: Callable[[], float],
        post: Callable[[BudgetsFound], None],
    ) -> None:
        """Put the parts together.

        Args:
            mounts: The data, with its rules and ledgers.
            period_s: Seconds between two looks at these.
            clock: Seconds, as in the events.
            post: Hands an event to the core.
        """
        super().__init__(period_s, "budgets", self.look)
        self._mounts, self._clock, self._post = mounts, clock, post
        self._known: tuple[tuple[str, Budget], ...] = ()
        self._lock = threading.Lock()
        if mounts.ledgers is not None:
            mounts.ledgers.changed = self.look

    def start(self) -> None:
        """Begin: the core has to know of them before the first presence."""
        self.look()
        super().start()

    def look(self) -> None:
        """Tell the core of the budgets if they changed."""
        with self._lock:
            found = tuple(self._mounts.budgets().items())
            if found != self._known:
                self._known = found
                self._post(BudgetsFound(self._clock(), found))
