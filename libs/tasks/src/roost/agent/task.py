"""The state that an agent keeps for a task until the task's deadline."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum

from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.request import TaskSpec
from roost.protocol.task.services.health import ServiceStatus


class Phase(StrEnum):
    """The lifecycle phase of a task on its agent. Agents choose which precede ``sending``."""

    QUEUED = "queued"  # accepted, and waiting for its turn
    PREPARING = "preparing"  # downloading image and inputs; on a proplet, only if that is slow
    READY = "ready"  # a phone may start it
    RUNNING = "running"  # running; a proplet may still be downloading image and inputs
    SENDING = "sending"  # the program succeeded, and its outputs are being sent
    ENDED = "ended"  # the final report is repeated until the manager records it
    RECORDED = "recorded"  # outputs are retained in case a consumer missed them
    STOPPED = "stopped"  # a tombstone: this attempt must not run

    @property
    def is_listed(self) -> bool:
        """Whether the agent's presence lists the task, as the manager still expects reports."""
        return self not in (Phase.RECORDED, Phase.STOPPED)


@dataclass(frozen=True, slots=True)
class DataAccess:
    """The private device data that an attempt could read.

    Attributes:
        mounts: The mounts it was given.
        image: The SHA-256 of its program.
        charged: The mounts whose budgets it was charged to.
        terms: A digest of the owner's settings and partners that it ran under; empty if none.
        task_digest: The digest of the task that its partners must share; empty without partners.
    """

    mounts: tuple[str, ...]
    image: str
    charged: tuple[str, ...] = ()
    terms: str = ""
    task_digest: str = ""


@dataclass(frozen=True, slots=True)
class HeldTask:
    """The durable state of one task on its agent.

    Attributes:
        task_id: The task's ID.
        attempt: The highest attempt number seen. Earlier attempts are ignored.
        phase: The current phase.
        deadline: When the task is removed, on the agent's clock. Set when the attempt arrives.
        spec: The task to run, or None for a tombstone.
        outcome: The attempt's result, from ``sending`` onward.
        access: The device data it could read, once that is known.
        tries: The number of unacknowledged sends of the final report or the outputs. In earlier
            phases, the number of postponed preparations or of service restarts.
        again: Whether a resend of the outputs is in progress.
        resting: Whether it is backing off before its next turn, because it is a service that
            exited or because it was postponed.
        service: The status of a service whose program has run.
        said: The status message of that service.
        device: The device, if the agent serves several.
    """

    task_id: str
    attempt: int
    phase: Phase
    deadline: float
    spec: TaskSpec | None = None
    outcome: AttemptOutcome | None = None
    access: DataAccess | None = None
    tries: int = 0
    again: bool = False
    resting: bool = False
    service: ServiceStatus | None = None
    said: str | None = None
    device: str = field(default="", kw_only=True)

    @property
    def needs_resend(self) -> bool:
        """Whether the outputs or the final report should be resent after a reconnect."""
        delayed = self.phase is Phase.SENDING and self.tries > 0 and not self.again
        return delayed or self.phase is Phase.ENDED

    def timer_key(self, kind: str) -> str:
        """Return the key of this task's timer of the given kind."""
        return f"{kind}/{task_key(self.device, self.task_id)}"


@dataclass(frozen=True, slots=True)
class AgentIdentity:
    """The identity that an agent puts in its reports.

    Attributes:
        proplet_id: The proplet ID known to the manager.
        boot_id: An ID that changes each time the process holding the tasks starts.
    """

    proplet_id: str
    boot_id: str


def task_key(device: str, task_id: str) -> str:
    """Return the key that identifies a task within one agent."""
    return f"{device}/{task_id}" if device else task_id


def is_finished(held: HeldTask) -> bool:
    """Return whether a task needs no more work, so that a full agent may forget it."""
    return not held.phase.is_listed


def find_oldest_finished(tasks: Iterable[HeldTask]) -> HeldTask | None:
    """Return the task that a full agent forgets, of tasks in arrival order; None if none may go."""
    return next(filter(is_finished, tasks), None)
