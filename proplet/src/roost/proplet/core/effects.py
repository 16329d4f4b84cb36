"""The effects that the core requests and the adapters perform. All of them are idempotent."""

from dataclasses import dataclass

from roost.agent.effects import TaskEffect
from roost.protocol.task.request import TaskSpec


@dataclass(frozen=True, slots=True)
class Execute(TaskEffect):
    """An effect that fetches the image and inputs, runs the guest, and yields ``GuestEnded``.

    Attributes:
        attempt: The attempt number.
        spec: The task to run.
        until: The task's deadline, on this device's clock.
    """

    attempt: int
    spec: TaskSpec
    until: float


@dataclass(frozen=True, slots=True)
class StopGuest:
    """An effect that kills an attempt's guest, or prevents it from starting.

    Attributes:
        task_id: The task's id.
        attempt: The attempt number.
        next_inputs: The digests of the next version's followed inputs, to download first.
        ends_session: Whether the service was removed, so that its local session is deleted.
    """

    task_id: str
    attempt: int
    next_inputs: tuple[str, ...] = ()
    ends_session: bool = False

    lane = "stop"  # must not queue behind the run that it stops


@dataclass(frozen=True, slots=True)
class EndLingering:
    """An effect that lets an attempt finish its current run, but start no follow-up run."""

    task_id: str
    attempt: int

    lane = "stop"  # must not queue behind the wait that it ends


@dataclass(frozen=True, slots=True)
class PutOff:
    """An effect that postpones a task whose image and inputs are still being fetched.

    It yields ``TaskPreparationDeferred``.
    """

    task_id: str
    attempt: int

    lane = "stop"  # must not queue behind the preparation that it cancels


@dataclass(frozen=True, slots=True)
class Sweep:
    """An effect that removes the attempt files found at startup, except for those in ``keep``.

    Such files are left by a crash or by a partially lost state directory.
    """

    keep: tuple[tuple[str, int], ...]

    lane = "sweep"
