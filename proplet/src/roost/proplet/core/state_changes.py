"""The state changes that a proplet collects while it handles one event."""

from collections.abc import Mapping
from typing import Final

from roost.agent.task import HeldTask, Phase
from roost.chassis.pending_changes import Kind, TypedChanges
from roost.proplet.core.migrations import TASK
from roost.proplet.core.service_restarts import is_service
from roost.proplet.core.states import ConnectionState, Draining

LINK: Final[Kind[ConnectionState]] = Kind("link")
OPEN: Final[Kind[HeldTask]] = Kind("open")
"""An index of the tasks that the manager is waiting for, rebuilt at each start."""
STARTED: Final[Kind[int]] = Kind("started")
"""For each running task whose program this process has started, the attempt number."""
DRAINING: Final[Kind[Draining]] = Kind("draining")
_BROKER: Final = "broker"
_THIS: Final = "this"


class Changes(TypedChanges):
    """The state changes and effects produced by one event."""

    @property
    def is_empty(self) -> bool:
        """Whether no state has changed."""
        return not self._puts

    def open_tasks(self) -> Mapping[str, HeldTask]:
        """Return the unfinished tasks, without scanning the possibly thousands of finished ones."""
        return self.all(OPEN)

    def task(self, task_id: str) -> HeldTask | None:
        """Return a task by id, or None if it is unknown."""
        return self.get(TASK, task_id)

    def put_task(self, task_id: str, held: HeldTask | None) -> None:
        """Store a task, or delete it if ``held`` is None."""
        self.put(TASK, task_id, held)
        self.put(OPEN, task_id, held if held is not None and held.phase.is_listed else None)
        started = self.get(STARTED, task_id)
        if started and (held is None or held.phase is not Phase.RUNNING):
            self.put(STARTED, task_id, None)

    def mark_started(self, task_id: str, attempt: int) -> None:
        """Record that an attempt's program has started, unless the attempt has ended meanwhile."""
        if self.is_starting(task_id, attempt):
            self.put(STARTED, task_id, attempt)

    def is_starting(self, task_id: str, attempt: int) -> bool:
        """Return whether an attempt has been scheduled, but its program has not started yet."""
        held = self.task(task_id)
        return (
            held is not None
            and (held.attempt, held.phase) == (attempt, Phase.RUNNING)
            and held.service is None  # Otherwise it is a service that has run before.
            and self.get(STARTED, task_id) != attempt
        )

    def preparing(self) -> int:
        """Count the tasks that are taking long to fetch their image and inputs.

        Services are excluded, because they never hold a run slot.
        """
        tasks = self.open_tasks().values()
        return sum(task.phase is Phase.PREPARING and not is_service(task) for task in tasks)

    @property
    def draining(self) -> bool:
        """Whether this proplet is draining, that is, rejecting new task attempts."""
        return self.get(DRAINING, _THIS) is not None

    def drain(self, draining: Draining | None) -> None:
        """Start rejecting new attempts, or accept them again if ``draining`` is None."""
        self.put(DRAINING, _THIS, draining)

    @property
    def link(self) -> ConnectionState:
        """The connection state and the most recently published presence."""
        return self.get(LINK, _BROKER) or ConnectionState()

    @link.setter
    def link(self, link: ConnectionState) -> None:
        self.put(LINK, _BROKER, link)
