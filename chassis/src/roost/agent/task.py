"""What a task agent remembers of a task until the task's deadline."""

from dataclasses import dataclass, field
from enum import StrEnum

from roost.protocol.task.health import ServiceStatus
from roost.protocol.task.outcome import Outcome
from roost.protocol.task.request import TaskSpec


class Phase(StrEnum):
    """Where a held task stands; which phases come before ``sending`` is up to the agent."""

    QUEUED = "queued"  # accepted; waits until the agent has time for it
    PREPARING = "preparing"  # image and inputs are on their way, on a board for long already
    READY = "ready"  # for a phone: it may begin
    RUNNING = "running"  # the program runs; on a board, image and inputs may still be on their way
    SENDING = "sending"  # the program succeeded; its outputs are on their way
    ENDED = "ended"  # the final report is repeated until the manager has recorded it
    RECORDED = "recorded"  # outputs are kept, in case someone missed them
    STOPPED = "stopped"  # a tombstone: this attempt shall not run

    @property
    def present(self) -> bool:
        """Whether the manager still waits for news of it, so that presence must list it."""
        return self not in (Phase.RECORDED, Phase.STOPPED)


@dataclass(frozen=True, slots=True)
class Access:
    """What an attempt could read of the device's private data.

    Attributes:
        mounts: The mounts that it got.
        image: SHA-256 of its program.
        charged: The mounts to whose budgets it was charged.
    """

    mounts: tuple[str, ...]
    image: str
    charged: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HeldTask:
    """One task as its agent holds it; durable.

    Attributes:
        task_id: Which.
        attempt: The highest attempt heard of, the only one that counts.
        phase: Where it stands.
        deadline: When it is forgotten, on the agent's clock, fixed at the attempt's receipt.
        spec: What to run; None for a tombstone.
        outcome: How it ended, from ``sending`` on.
        access: What it could read of the device's data, as soon as that is known.
        tries: Sendings without an answer, of the final report or of the outputs; before that,
            preparations that were put off, or restarts of a service.
        again: Whether its outputs are on their way once more.
        resting: Whether it has its next turn after a pause: it is a service that has ended, or was
            put off.
        service: How it does, if it is a service whose program has run.
        said: What there is to tell of such a service.
        device: For which device, where one agent serves many.
    """

    task_id: str
    attempt: int
    phase: Phase
    deadline: float
    spec: TaskSpec | None = None
    outcome: Outcome | None = None
    access: Access | None = None
    tries: int = 0
    again: bool = False
    resting: bool = False
    service: ServiceStatus | None = None
    said: str | None = None
    device: str = field(default="", kw_only=True)

    @property
    def unanswered(self) -> bool:
        """Whether a new connection is a reason to send its outputs or its end again."""
        delayed = self.phase is Phase.SENDING and self.tries > 0 and not self.again
        return delayed or self.phase is Phase.ENDED

    def timer(self, kind: str) -> str:
        """Return the key of one of its timers."""
        return f"{kind}/{task_key(self.device, self.task_id)}"


@dataclass(frozen=True, slots=True)
class Identity:
    """Who reports.

    Attributes:
        proplet_id: The proplet that the manager knows.
        boot_id: Changes with every start of the process that holds the tasks.
    """

    proplet_id: str
    boot_id: str


def task_key(device: str, task_id: str) -> str:
    """Return what names a task among all that one agent holds."""
    return f"{device}/{task_id}" if device else task_id
