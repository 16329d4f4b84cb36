"""A task, what can happen to it, and the table of its transitions.

``TRANSITIONS`` is the whole machine; ``step`` obeys it, and the diagram in specs/ is drawn from it.

A task is bound to one (proplet, attempt) at a time. The start order is repeated until the proplet
accepts it; from then on only reports of this attempt count, and a proplet that no longer holds
the task gets a new attempt after a while. The deadline ends everything.
"""

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

from roost.manager.core.task_group import PROPLET_FIELD, MemberEnded, Spread, Unmatched
from roost.protocol.task.health import ServiceStatus
from roost.protocol.task.patience import FOREVER_S
from roost.protocol.task.report import FailureReason, Report, Usage
from roost.protocol.task.request import Limits, TaskOutput, TaskRequest, TaskStream
from roost.protocol.task.state import FailedAttempt, Launch, Tally, TaskStatus
from roost.protocol.task.update import UpdateStatus


class Trigger(StrEnum):
    """What can happen to a task."""

    IMAGE_KNOWN = "image_known"
    IMAGE_MISSING = "image_missing"
    ASSIGNED = "assigned"
    START_DUE = "start_due"
    ACCEPTED = "accepted"
    RUNNING = "running"
    PROGRESS = "progress"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    MISSING = "missing"
    SIGHTED = "sighted"
    LEASE_KEPT = "lease_kept"
    LOST = "lost"
    GIVEN_UP = "given_up"
    CANCELLED = "cancelled"
    DEADLINE = "deadline"
    STALE = "stale"
    SPREAD = "spread"
    UNMATCHED = "unmatched"
    MEMBER_ENDED = "member_ended"
    MEMBERS_SUCCEEDED = "members_succeeded"
    MEMBERS_FAILED = "members_failed"
    RETRIED = "retried"
    REPLACED = "replaced"


@dataclass(frozen=True, slots=True)
class Transition:
    """One row of the machine.

    Attributes:
        source: State before.
        trigger: What happens.
        target: State after.
        about: Why, for the diagram.
    """

    source: TaskStatus
    trigger: Trigger
    target: TaskStatus
    about: str


_Q, _D, _R = TaskStatus.QUEUED, TaskStatus.DISPATCHED, TaskStatus.RUNNING
_OK, _BAD = TaskStatus.SUCCEEDED, TaskStatus.FAILED
_OFF, _LATE = TaskStatus.CANCELLED, TaskStatus.EXPIRED

TRANSITIONS: Final = (
    Transition(_Q, Trigger.IMAGE_KNOWN, _Q, "its image's digest is known"),
    Transition(_Q, Trigger.IMAGE_MISSING, _BAD, "its image cannot be had, or not run there"),
    Transition(_Q, Trigger.ASSIGNED, _D, "its proplet can be reached"),
    Transition(_Q, Trigger.SPREAD, _R, "several proplets are chosen"),
    Transition(_Q, Trigger.UNMATCHED, _BAD, "no proplets match"),
    Transition(_Q, Trigger.REPLACED, _Q, "another version"),
    Transition(_Q, Trigger.CANCELLED, _OFF, "cancelled"),
    Transition(_Q, Trigger.DEADLINE, _LATE, "deadline"),
    Transition(_D, Trigger.IMAGE_KNOWN, _D, "another image's digest is known"),
    Transition(_D, Trigger.START_DUE, _D, "not accepted yet: start again"),
    Transition(_D, Trigger.ACCEPTED, _D, "accepted"),
    Transition(_D, Trigger.RUNNING, _R, "running"),
    Transition(_D, Trigger.PROGRESS, _R, "progress"),
    Transition(_D, Trigger.SUCCEEDED, _OK, "succeeded"),
    Transition(_D, Trigger.FAILED, _BAD, "failed"),
    Transition(_D, Trigger.RETRIED, _Q, "failed: tried again"),
    Transition(_D, Trigger.MISSING, _D, "absent from its proplet's presence"),
    Transition(_D, Trigger.SIGHTED, _D, "in its proplet's presence"),
    Transition(_D, Trigger.LEASE_KEPT, _D, "life signs"),
    Transition(_D, Trigger.LOST, _Q, "lost: next attempt"),
    Transition(_D, Trigger.GIVEN_UP, _BAD, "lost too often"),
    Transition(_D, Trigger.REPLACED, _Q, "another version"),
    Transition(_D, Trigger.CANCELLED, _OFF, "cancelled"),
    Transition(_D, Trigger.DEADLINE, _LATE, "deadline"),
    Transition(_R, Trigger.IMAGE_KNOWN, _R, "another image's digest is known"),
    Transition(_R, Trigger.RUNNING, _R, "running, again"),
    Transition(_R, Trigger.PROGRESS, _R, "progress"),
    Transition(_R, Trigger.SUCCEEDED, _OK, "succeeded"),
    Transition(_R, Trigger.FAILED, _BAD, "failed"),
    Transition(_R, Trigger.RETRIED, _Q, "failed: tried again"),
    Transition(_R, Trigger.MISSING, _R, "absent from its proplet's presence"),
    Transition(_R, Trigger.SIGHTED, _R, "in its proplet's presence"),
    Transition(_R, Trigger.LEASE_KEPT, _R, "life signs"),
    Transition(_R, Trigger.LOST, _Q, "lost: next attempt"),
    Transition(_R, Trigger.GIVEN_UP, _BAD, "lost too often"),
    Transition(_R, Trigger.MEMBER_ENDED, _R, "ended on one of its proplets"),
    Transition(_R, Trigger.MEMBERS_SUCCEEDED, _OK, "succeeded on all its proplets"),
    Transition(_R, Trigger.MEMBERS_FAILED, _BAD, "failed on some of its proplets"),
    Transition(_R, Trigger.REPLACED, _Q, "another version"),
    Transition(_R, Trigger.CANCELLED, _OFF, "cancelled"),
    Transition(_R, Trigger.DEADLINE, _LATE, "deadline"),
)


@dataclass(frozen=True, slots=True)
class Task:
    """Everything the manager keeps of a task.

    Attributes:
        request: What shall run.
        status: Its state.
        deadline_at: When it expires.
        since: When it entered its state.
        launch: Which message launched it.
        proplet: Where the present attempt is, or the last one was.
        attempt: Counts the assignments from 1; 0 before the first.
        counted_from: What proplets know the present attempt by is so much more.
        image: What the present attempt runs, of those that the request names.
        accepted: Whether the proplet accepted the present attempt.
        preparing: Whether image or inputs are long on their way there: it takes no run slot.
        compiling: Whether its image is being compiled there.
        lease_at: When the lease of a task that may move is looked at.
        missing_at: When it is lost, unless its proplet names it again.
        queued_s: Seconds spent queued, up to ``since``; so the next two.
        dispatched_s: Seconds spent dispatched.
        running_s: Seconds spent running.
        reason: Name of the failure, or why it was cancelled.
        message: What happened.
        exit_code: The guest's.
        stderr_tail: The end of the guest's stderr.
        stdout_tail: The end of what a task without outputs printed.
        failures: Earlier attempts that failed, and were followed by others.
        progress: The guest's last progress report.
        usage: What the run took.
        group: The task for several proplets that it belongs to.
        tally: Of such a task: how it stands, once its proplets are chosen.
        again_at: While it is queued: it is given to no proplet before then.
        service: How its program does, if it stays up.
        ends: When that began to end again and again, and when it did last.
        update: How its last update stands.
        refused_images: Guests that the policy of its pinned proplet refused before they started.
        first_refusal: The message of the first such refusal.
        message_code: The `MessageCode` of `message`, if it has one; set the two together.
        first_refusal_code: The `MessageCode` of `first_refusal`, if it has one.
    """

    request: TaskRequest
    status: TaskStatus
    deadline_at: float
    since: float
    launch: Launch | None = None
    proplet: str | None = None
    attempt: int = 0
    accepted: bool = False
    lease_at: float | None = None
    missing_at: float | None = None
    queued_s: float = 0.0
    dispatched_s: float = 0.0
    running_s: float = 0.0
    reason: str | None = None
    message: str | None = None
    exit_code: int | None = None
    stderr_tail: str | None = None
    progress: dict[str, Any] | None = None
    usage: Usage | None = None
    image: str | None = None
    group: str | None = None
    tally: Tally | None = None
    again_at: float | None = None
    stdout_tail: str | None = None
    failures: tuple[FailedAttempt, ...] = ()
    service: ServiceStatus | None = None
    ends: tuple[float, float] | None = None
    update: UpdateStatus | None = None
    preparing: bool = False
    compiling: bool = False
    counted_from: int = 0
    refused_images: tuple[str, ...] = ()
    first_refusal: str | None = None
    message_code: str | None = None
    first_refusal_code: str | None = None

    @property
    def number(self) -> int:
        """What its proplet knows the present attempt by."""
        return self.counted_from + self.attempt

    @property
    def id(self) -> str:
        """The task's id."""
        return self.request.task_id

    @property
    def pinned(self) -> bool:
        """Whether it may run on one proplet only."""
        return self.request.proplet is not None

    @property
    def outputs(self) -> tuple[TaskOutput, ...]:
        """What it publishes, on topics that name the proplet that runs it now."""
        if self.proplet is None:
            return self.request.outputs
        return tuple(
            each.model_copy(update={"topic": each.topic.replace(PROPLET_FIELD, self.proplet)})
            for each in self.request.outputs
        )

    @property
    def stream(self) -> TaskStream | None:
        """What it reads and prints, on a topic that names the proplet that runs it now."""
        stream = self.request.stream
        if stream is None or self.proplet is None:
            return stream
        return stream.model_copy(update={"to": stream.to.replace(PROPLET_FIELD, self.proplet)})

    @property
    def wake_at(self) -> float | None:
        """When something is due for it; None after its end."""
        if self.status.final or self.tally is not None:
            return None
        times = (self.deadline_at, self.lease_at, self.missing_at, self.again_at)
        return min(at for at in times if at is not None)


@dataclass(frozen=True, slots=True)
class ImageKnown:
    """A registry answered what one of its images stands for.

    Attributes:
        at: When.
        reference: The image, as the request names it.
        image: The same with its digest; None: it cannot be had, and this task does without it.
    """

    at: float
    reference: str
    image: str | None


@dataclass(frozen=True, slots=True)
class ImageMissing:
    """Its image cannot be had, or not by whom it is for."""

    at: float
    reason: FailureReason
    message: str


@dataclass(frozen=True, slots=True)
class Assigned:
    """A proplet was chosen, or the pinned one can be reached.

    Attributes:
        at: When.
        proplet: Which.
        image: What it shall run, of the images that the request names.
        counted_from: What this process counts attempts from.
    """

    at: float
    proplet: str
    image: str
    counted_from: int = 0


@dataclass(frozen=True, slots=True)
class StartDue:
    """The start order was not accepted in time, or its proplet came back."""

    at: float


@dataclass(frozen=True, slots=True)
class Reported:
    """A proplet reported on one of its attempts."""

    at: float
    proplet: str
    report: Report


@dataclass(frozen=True, slots=True)
class Listed:
    """A proplet told which attempt of this task it holds; None: none."""

    at: float
    proplet: str
    attempt: int | None


@dataclass(frozen=True, slots=True)
class LeaseKept:
    """The proplet of a task that may move showed life; look again at ``until``."""

    at: float
    until: float


@dataclass(frozen=True, slots=True)
class Lost:
    """The proplet no longer holds the task, or shows no life."""

    at: float
    why: str


@dataclass(frozen=True, slots=True)
class CancelAsked:
    """Somebody wants the task to end."""

    at: float
    reason: str


@dataclass(frozen=True, slots=True)
class Replaced:
    """A service gets another version, as its next attempt on the same proplet.

    Attributes:
        at: When.
        request: That version.
        launch: Which message asked for it.
    """

    at: float
    request: TaskRequest
    launch: Launch | None


@dataclass(frozen=True, slots=True)
class DeadlinePassed:
    """Its time is over."""

    at: float


TaskEvent = (
    ImageKnown
    | ImageMissing
    | Assigned
    | StartDue
    | Reported
    | Listed
    | LeaseKept
    | Lost
    | CancelAsked
    | Replaced
    | DeadlinePassed
    | Spread
    | Unmatched
    | MemberEnded
)


def new_task(
    request: TaskRequest, launch: Launch | None, at: float, group: Task | None = None
) -> Task:
    """Return a queued task whose deadline counts from now, or is that of its group."""
    own = at + (FOREVER_S if request.stays_up else request.deadline_s)
    deadline_at = own if group is None else group.deadline_at
    named = None if group is None else group.id
    return Task(request, TaskStatus.QUEUED, deadline_at, since=at, launch=launch, group=named)


REQUEST_BYTES: Final = 32 * 1024
_KEPT: Final = ("task_id", "image", "proplet")
_KEPT_OF_SERVICES: Final = (*_KEPT, "proplets", "restart")
_EMPTY: Final[dict[str, Any]] = {"limits": Limits(), "env": {}, "selector": {}}


def kept_request(task: Task) -> str | None:
    """Return what is kept to run an ended task once more: its request, as JSON; None: too large."""
    request = task.request.encode()
    return request.decode() if len(request) <= REQUEST_BYTES else None


def is_free(task: Task) -> bool:
    """Tell whether the id of a task can be given to a service: to one that was there before."""
    return task.status.final and task.request.stays_up


def slim(task: Task) -> Task:
    """Return what is still needed of a task that has ended: to answer its proplet, and resend."""
    names = _KEPT_OF_SERVICES if task.request.stays_up else _KEPT
    kept = {name: getattr(task.request, name) for name in names}
    # Thousands of these stay in memory: what is empty is shared.
    request = TaskRequest.model_construct(set(names), **_EMPTY, **kept)
    return replace(
        task,
        request=request,
        stderr_tail=None,
        stdout_tail=None,
        progress=None,
        usage=None,
        service=None,
        update=None,
    )
