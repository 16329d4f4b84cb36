"""Task events, and the trigger that each one maps to for the current attempt."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, ClassVar, Final

from roost.agent.task import DataAccess
from roost.chassis.core import Event, TimerFired
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.proplet_requests import StopReason
from roost.protocol.task.request import TaskSpec

DEADLINE_TIMER: Final = "deadline"
RETRY_TIMER: Final = "retry"


class Trigger(StrEnum):
    """The input to the task state machine that an event maps to. Agents may define more."""

    NEW_START = "new start"  # for an attempt not seen before
    SAME_START = "same start"
    STOP = "stop"
    RECORDED = "recorded"
    RESEND = "resend"
    TURN = "its turn"
    STARTED = "guest started"
    PROGRESSED = "guest progressed"
    SUCCEEDED = "guest succeeded"
    FAILED = "attempt failed"
    SENT = "outputs sent"
    REFUSED = "outputs refused"
    DELAYED = "outputs delayed"
    RETRY = "time to repeat"
    DEADLINE = "deadline"
    STALE = "stale"  # for an attempt other than the current one


@dataclass(frozen=True, slots=True)
class TaskEvent(Event):
    """An event that concerns one task.

    Attributes:
        task_id: The task's ID.
        device: The device, if the agent serves several.
    """

    task_id: str
    device: str = field(default="", kw_only=True)

    trigger: ClassVar[StrEnum]
    """The trigger, for event types whose meaning does not depend on their fields."""


@dataclass(frozen=True, slots=True)
class AttemptEvent(TaskEvent):
    """An event for one attempt of a task. ``classify_event`` detects those of stale attempts."""

    attempt: int


@dataclass(frozen=True, slots=True)
class StartRequested(AttemptEvent):
    """The manager requested an attempt of a task."""

    remaining_s: float
    spec: TaskSpec
    may_delay_reports: bool = False


@dataclass(frozen=True, slots=True)
class StopRequested(AttemptEvent):
    """The manager stopped an attempt and all earlier ones, or recorded its final report."""

    reason: StopReason


@dataclass(frozen=True, slots=True)
class ResendRequested(TaskEvent):
    """A consumer missed a task's outputs and requested them again."""

    trigger = Trigger.RESEND


@dataclass(frozen=True, slots=True)
class TaskScheduled(TaskEvent):
    """An event signaling that a queued task has reached its turn on the agent.

    Attributes:
        patience_s: How long the task may block others while its image and inputs download.
    """

    patience_s: float = 0.0

    trigger = Trigger.TURN


@dataclass(frozen=True, slots=True)
class GuestStarted(AttemptEvent):
    """The image and inputs are available, and the guest is starting."""

    trigger = Trigger.STARTED


@dataclass(frozen=True, slots=True)
class GuestProgressed(AttemptEvent):
    """The guest printed a JSON object."""

    progress: dict[str, Any]

    trigger = Trigger.PROGRESSED


@dataclass(frozen=True, slots=True)
class GuestEnded(AttemptEvent):
    """The attempt finished, whether or not its guest started.

    Attributes:
        outcome: The attempt's result.
        access: The device data the guest could read, or None if it never started.
    """

    outcome: AttemptOutcome
    access: DataAccess | None = None


@dataclass(frozen=True, slots=True)
class OutputsSent(AttemptEvent):
    """The broker received all of an attempt's outputs, or they can never be sent.

    Attributes:
        refused: The reason the outputs can never be sent, or None if they were sent.
        has_lingered: Whether `refused` is the outcome of a follow-up run.
    """

    refused: AttemptOutcome | None = None
    has_lingered: bool = False


@dataclass(frozen=True, slots=True)
class OutputsDelayed(AttemptEvent):
    """Publishing an attempt's outputs failed temporarily."""

    trigger = Trigger.DELAYED


@dataclass(frozen=True, slots=True)
class RetryDue(TaskEvent):
    """It is time to resend unacknowledged outputs or the final report."""

    trigger = Trigger.RETRY


@dataclass(frozen=True, slots=True)
class DeadlinePassed(TaskEvent):
    """The task's deadline passed."""

    trigger = Trigger.DEADLINE


def classify_event(event: TaskEvent, held: int) -> StrEnum:
    """Return the state machine trigger for a task event, given the task's current attempt.

    Args:
        event: The event.
        held: The current attempt number, or 0 if there is none.
    """
    if isinstance(event, AttemptEvent):
        is_request = isinstance(event, (StartRequested, StopRequested))
        # Only start and stop requests may introduce a new attempt.
        if event.attempt < held or (event.attempt > held and not is_request):
            return Trigger.STALE
    match event:
        case StartRequested():
            return Trigger.NEW_START if event.attempt > held else Trigger.SAME_START
        case StopRequested():
            return Trigger.RECORDED if event.reason is StopReason.RECORDED else Trigger.STOP
        case GuestEnded():
            return Trigger.FAILED if event.outcome.reason else Trigger.SUCCEEDED
        case OutputsSent():
            return Trigger.REFUSED if event.refused else Trigger.SENT
    return event.trigger


def timer_to_event(fired: TimerFired) -> RetryDue | DeadlinePassed:
    """Convert a timer, keyed ``kind/task`` or ``kind/device/task``, to a task event."""
    kind, *device, task_id = fired.key.split("/")
    event_type = DeadlinePassed if kind == DEADLINE_TIMER else RetryDue
    return event_type(fired.at, task_id, device="".join(device))
