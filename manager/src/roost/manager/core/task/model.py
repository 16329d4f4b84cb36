"""The task state machine: task state, events and transition table.

``TRANSITIONS`` defines the whole machine. ``apply_event`` follows it, and the state diagram is
generated from it.

A task is bound to one (proplet, attempt) pair at a time. The start request is repeated until the
proplet accepts it, and only reports for that attempt count. If the proplet no longer has the task,
a new attempt starts after a grace period. The deadline ends a task in any state.
"""

from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

from roost.manager.core.task.group import (
    PROPLET_FIELD,
    GroupExpanded,
    MemberEnded,
    TooFewPropletsMatched,
)
from roost.protocol.task.presence import IMAGE_OWNER
from roost.protocol.task.report import FailureReason, Report, Usage
from roost.protocol.task.request import TaskInput, TaskOutput, TaskRequest, TaskStream
from roost.protocol.task.services.deployment import Deployment
from roost.protocol.task.services.health import ServiceStatus
from roost.protocol.task.services.output_rules import ErrorRate
from roost.protocol.task.services.rolling_update import UpdateStatus
from roost.protocol.task.state import FailedAttempt, Launch, Tally, TaskStatus
from roost.protocol.task.timeouts import FOREVER_S


class TransitionTrigger(StrEnum):
    """The kinds of event that can cause a task transition."""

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
    FAILURE_HELD = "failure_held"
    RETRY_REQUESTED = "retry_requested"
    FAILURE_STANDS = "failure_stands"
    REPLACED = "replaced"
    PROPLET_REMOVED = "proplet_removed"


@dataclass(frozen=True, slots=True)
class Transition:
    """One row of the transition table.

    Attributes:
        source: The state before.
        trigger: The triggering event.
        target: The state after.
        about: The label in the diagram.
    """

    source: TaskStatus
    trigger: TransitionTrigger
    target: TaskStatus
    about: str


_Q, _D, _R = TaskStatus.QUEUED, TaskStatus.DISPATCHED, TaskStatus.RUNNING
_OK, _BAD = TaskStatus.SUCCEEDED, TaskStatus.FAILED
_OFF, _LATE = TaskStatus.CANCELLED, TaskStatus.EXPIRED

TRANSITIONS: Final = (
    Transition(_Q, TransitionTrigger.IMAGE_KNOWN, _Q, "image digest resolved"),
    Transition(_Q, TransitionTrigger.IMAGE_MISSING, _BAD, "image unavailable or not runnable"),
    Transition(_Q, TransitionTrigger.ASSIGNED, _D, "assigned to a proplet"),
    Transition(_Q, TransitionTrigger.SPREAD, _R, "group's proplets selected"),
    Transition(_Q, TransitionTrigger.UNMATCHED, _BAD, "no proplets match"),
    Transition(_Q, TransitionTrigger.REPLACED, _Q, "new version"),
    Transition(_Q, TransitionTrigger.RETRY_REQUESTED, _Q, "held failure retried"),
    Transition(_Q, TransitionTrigger.FAILURE_STANDS, _BAD, "held failure not retried"),
    Transition(_Q, TransitionTrigger.PROPLET_REMOVED, _BAD, "its proplet was removed"),
    Transition(_Q, TransitionTrigger.CANCELLED, _OFF, "cancelled"),
    Transition(_Q, TransitionTrigger.DEADLINE, _LATE, "deadline"),
    Transition(_D, TransitionTrigger.IMAGE_KNOWN, _D, "fallback image digest resolved"),
    Transition(_D, TransitionTrigger.START_DUE, _D, "not accepted yet: resend start"),
    Transition(_D, TransitionTrigger.ACCEPTED, _D, "accepted"),
    Transition(_D, TransitionTrigger.RUNNING, _R, "running"),
    Transition(_D, TransitionTrigger.PROGRESS, _R, "progress"),
    Transition(_D, TransitionTrigger.SUCCEEDED, _OK, "succeeded"),
    Transition(_D, TransitionTrigger.FAILED, _BAD, "failed"),
    Transition(_D, TransitionTrigger.RETRIED, _Q, "failed: retry"),
    Transition(_D, TransitionTrigger.FAILURE_HELD, _Q, "failure held"),
    Transition(_D, TransitionTrigger.MISSING, _D, "absent from its proplet's presence"),
    Transition(_D, TransitionTrigger.SIGHTED, _D, "in its proplet's presence"),
    Transition(_D, TransitionTrigger.LEASE_KEPT, _D, "lease renewed"),
    Transition(_D, TransitionTrigger.LOST, _Q, "lost: next attempt"),
    Transition(_D, TransitionTrigger.GIVEN_UP, _BAD, "lost too often"),
    Transition(_D, TransitionTrigger.REPLACED, _Q, "new version"),
    Transition(_D, TransitionTrigger.PROPLET_REMOVED, _BAD, "its proplet was removed"),
    Transition(_D, TransitionTrigger.CANCELLED, _OFF, "cancelled"),
    Transition(_D, TransitionTrigger.DEADLINE, _LATE, "deadline"),
    Transition(_R, TransitionTrigger.IMAGE_KNOWN, _R, "fallback image digest resolved"),
    Transition(_R, TransitionTrigger.RUNNING, _R, "still running"),
    Transition(_R, TransitionTrigger.PROGRESS, _R, "progress"),
    Transition(_R, TransitionTrigger.SUCCEEDED, _OK, "succeeded"),
    Transition(_R, TransitionTrigger.FAILED, _BAD, "failed"),
    Transition(_R, TransitionTrigger.RETRIED, _Q, "failed: retry"),
    Transition(_R, TransitionTrigger.FAILURE_HELD, _Q, "failure held"),
    Transition(_R, TransitionTrigger.MISSING, _R, "absent from its proplet's presence"),
    Transition(_R, TransitionTrigger.SIGHTED, _R, "in its proplet's presence"),
    Transition(_R, TransitionTrigger.LEASE_KEPT, _R, "lease renewed"),
    Transition(_R, TransitionTrigger.LOST, _Q, "lost: next attempt"),
    Transition(_R, TransitionTrigger.GIVEN_UP, _BAD, "lost too often"),
    Transition(_R, TransitionTrigger.MEMBER_ENDED, _R, "ended on one of its proplets"),
    Transition(_R, TransitionTrigger.MEMBERS_SUCCEEDED, _OK, "succeeded on all its proplets"),
    Transition(_R, TransitionTrigger.MEMBERS_FAILED, _BAD, "failed on some of its proplets"),
    Transition(_R, TransitionTrigger.REPLACED, _Q, "new version"),
    Transition(_R, TransitionTrigger.PROPLET_REMOVED, _BAD, "its proplet was removed"),
    Transition(_R, TransitionTrigger.CANCELLED, _OFF, "cancelled"),
    Transition(_R, TransitionTrigger.DEADLINE, _LATE, "deadline"),
)


@dataclass(frozen=True, slots=True)
class ServiceVersion:
    """An earlier version of a service, and the message that requested it."""

    request: TaskRequest
    launch: Launch | None


@dataclass(frozen=True, slots=True)
class Task:
    """The stored state of a task.

    Attributes:
        request: The task request.
        status: The current state.
        deadline_at: When the task expires.
        since: When it entered its current state.
        launch: The message that launched it.
        proplet: The proplet of the current or last attempt.
        attempt: The number of assignments so far; 0 before the first.
        counted_from: The offset added to ``attempt`` to form the number that proplets see.
        image: The image of the current attempt, chosen from those in the request.
        accepted: Whether the proplet accepted the current attempt.
        preparing: Whether its image or inputs are slow to arrive; it then takes no run slot.
        compiling: Whether the proplet is compiling its image.
        lease_at: When the lease of an unpinned task is next checked.
        missing_at: When it counts as lost, unless its proplet lists it again.
        queued_s: Seconds spent queued. Like the next two, counted up to ``since``.
        dispatched_s: Seconds spent dispatched.
        running_s: Seconds spent running.
        reason: The reason code if it failed, expired or was cancelled.
        message: A description of its status for users.
        exit_code: The guest's exit code.
        stderr_tail: The end of the guest's stderr.
        stdout_tail: The end of the guest's stdout, for a task without outputs.
        failures: Earlier attempts that failed and were retried.
        progress: The guest's last progress report.
        usage: The resources that the run used.
        group: The id of the group task that it is a member of.
        tally: For a group task, the member counts once its proplets are chosen.
        again_at: For a queued task, the earliest time at which it can be dispatched.
        service: For a service, the status of its program.
        ends: For a service, the times of the first and last exit of a crash loop.
        update: For a service, the status of its last update.
        refused_images: Guests that the policy of its pinned proplet refused before they started.
        first_refusal: The message of the first such refusal.
        message_code: The `MessageCode` of `message`, if it has one; set the two together.
        first_refusal_code: The `MessageCode` of `first_refusal`, if it has one.
        unconfirmed: Whether it needs a confirmation to run on a device with a privacy budget.
        deployment: For a service, its device counts as last published.
        replaced_inputs: The followed inputs of the version that last ran before an update.
        error_rate: For a stream task, the share of errors in its recent output.
        incomplete_rate: Likewise, the share of answers that name a missing input.
        flagged_rate: Likewise, the share of readings that it flags.
        warning_rate: Likewise, the share of answers with other warnings.
        has_handled: For a service on a device, whether its version has handled a message there.
        fallbacks: For a service, the versions to roll back to, oldest first (TASK-208).
        is_failure_held: Whether its last attempt failed, and its launch's consumer has yet to
            decide on a retry. The task is then queued, and its other fields describe the failure.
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
    unconfirmed: bool = False
    deployment: Deployment | None = None
    replaced_inputs: tuple[TaskInput, ...] = ()
    is_failure_held: bool = False
    error_rate: ErrorRate | None = None
    incomplete_rate: ErrorRate | None = None
    flagged_rate: ErrorRate | None = None
    warning_rate: ErrorRate | None = None
    has_handled: bool = False
    fallbacks: tuple[ServiceVersion, ...] = ()

    @property
    def number(self) -> int:
        """The task's current attempt number, as the proplet sees it."""
        return self.counted_from + self.attempt

    @property
    def id(self) -> str:
        """The task's id."""
        return self.request.task_id

    @property
    def pinned(self) -> bool:
        """Whether the task may run on one specific proplet only."""
        return self.request.proplet is not None

    @property
    def awaits_dispatch(self) -> bool:
        """Whether the task is queued for a proplet, rather than for a retry decision."""
        return self.status is TaskStatus.QUEUED and not self.is_failure_held

    @property
    def inputs(self) -> tuple[TaskInput, ...]:
        """The task's inputs, as the current proplet fetches them."""
        return tuple(_input_for(item, self.proplet) for item in self.request.inputs)

    @property
    def outputs(self) -> tuple[TaskOutput, ...]:
        """The task's outputs, with the current proplet's id substituted into their topics."""
        if self.proplet is None:
            return self.request.outputs
        return tuple(
            output.model_copy(update={"topic": output.topic.replace(PROPLET_FIELD, self.proplet)})
            for output in self.request.outputs
        )

    @property
    def stream(self) -> TaskStream | None:
        """The task's stream, with the current proplet's id substituted into its topics."""
        stream = self.request.stream
        if stream is None or self.proplet is None:
            return stream
        return stream.for_proplet(self.proplet)

    @property
    def wake_at(self) -> float | None:
        """When the task's timer is next due; None for an ended task or an expanded group task."""
        if self.status.final or self.tally is not None:
            return None
        times = (self.deadline_at, self.lease_at, self.missing_at, self.again_at)
        return min(at for at in times if at is not None)


@dataclass(frozen=True, slots=True)
class ImageDigestResolved:
    """The digest lookup for one of the task's images finished.

    Attributes:
        at: The time of the event.
        reference: The image as named in the request.
        image: The image pinned to its digest; None to drop an unavailable image from the task.
    """

    at: float
    reference: str
    image: str | None


@dataclass(frozen=True, slots=True)
class ImageMissing:
    """The task's image is unavailable, or its proplet cannot run it."""

    at: float
    reason: FailureReason
    message: str


@dataclass(frozen=True, slots=True)
class PropletAssigned:
    """A proplet was chosen for the task, or its pinned proplet became reachable.

    Attributes:
        at: The time of the event.
        proplet: The proplet's id.
        image: The image to run, chosen from those in the request.
        counted_from: This process's base for attempt numbers.
        may_delay_reports: Whether the proplet may answer the start request late (TASK-034).
    """

    at: float
    proplet: str
    image: str
    counted_from: int = 0
    may_delay_reports: bool = False


@dataclass(frozen=True, slots=True)
class StartResendDue:
    """The start request was not accepted in time, or the proplet reconnected.

    Attributes:
        at: The time of the event.
        message: The explanation of an overdue answer, or None if no answer is overdue.
    """

    at: float
    message: str | None = None


@dataclass(frozen=True, slots=True)
class AttemptReported:
    """A proplet reported on one of its attempts."""

    at: float
    proplet: str
    report: Report


@dataclass(frozen=True, slots=True)
class ListedInPresence:
    """A proplet's presence message showed which attempt of this task it holds.

    ``attempt`` is None if the message did not list the task.
    """

    at: float
    proplet: str
    attempt: int | None
    is_retained: bool = False


@dataclass(frozen=True, slots=True)
class LeaseRenewed:
    """An unpinned task's lease was renewed until ``until``."""

    at: float
    until: float


@dataclass(frozen=True, slots=True)
class AttemptLost:
    """The proplet no longer has the task, or has gone silent."""

    at: float
    why: str


@dataclass(frozen=True, slots=True)
class PropletRemoved:
    """An operator removed the proplet that the task is pinned to."""

    at: float


@dataclass(frozen=True, slots=True)
class CancelRequested:
    """Cancellation of the task was requested."""

    at: float
    reason: str
    message_code: str | None = None


@dataclass(frozen=True, slots=True)
class RetryRequested:
    """A retry of the held failure of this attempt was requested."""

    at: float
    attempt: int


@dataclass(frozen=True, slots=True)
class ServiceVersionReplaced:
    """A long-running task switches to another version, as a new attempt on the same proplet.

    Attributes:
        at: The time of the event.
        request: The new version.
        launch: The message that requested it.
    """

    at: float
    request: TaskRequest
    launch: Launch | None


@dataclass(frozen=True, slots=True)
class DeadlinePassed:
    """The task's deadline has passed."""

    at: float


TaskEvent = (
    ImageDigestResolved
    | ImageMissing
    | PropletAssigned
    | StartResendDue
    | AttemptReported
    | ListedInPresence
    | LeaseRenewed
    | AttemptLost
    | PropletRemoved
    | CancelRequested
    | RetryRequested
    | ServiceVersionReplaced
    | DeadlinePassed
    | GroupExpanded
    | TooFewPropletsMatched
    | MemberEnded
)


def _input_for(item: TaskInput, proplet: str | None) -> TaskInput:
    if item.follow:
        return TaskInput(name=item.name, blob=f"{IMAGE_OWNER}/{item.followed_sha256}")
    if item.topic and proplet:
        return item.model_copy(update={"topic": item.topic.replace(PROPLET_FIELD, proplet)})
    return item


def new_task(
    request: TaskRequest, launch: Launch | None, at: float, group: Task | None = None
) -> Task:
    """Return a queued task whose deadline counts from now, or is that of its group."""
    own_deadline = at + (FOREVER_S if request.is_service else request.deadline_s)
    deadline_at = own_deadline if group is None else group.deadline_at
    group_id = None if group is None else group.id
    return Task(request, TaskStatus.QUEUED, deadline_at, since=at, launch=launch, group=group_id)


MAX_STORED_REQUEST_BYTES: Final = 32 * 1024
_KEPT: Final = ("task_id", "image", "proplet", "mounts")
_KEPT_OF_SERVICES: Final = (*_KEPT, "proplets", "restart")
_EMPTY_REQUEST: Final = TaskRequest.model_construct(task_id="", image="")


def request_for_rerun(task: Task) -> str | None:
    """Return a task's request as JSON for reruns, or None if it is too large to retain."""
    request = task.request.encode()
    return request.decode() if len(request) <= MAX_STORED_REQUEST_BYTES else None


def is_id_reusable(task: Task) -> bool:
    """Return whether a task is an ended service, whose id a new service may reuse."""
    return task.status.final and task.request.is_service


def compact_ended_task(task: Task) -> Task:
    """Strip an ended task down to what is needed to answer its proplet and resend outputs."""
    names = _KEPT_OF_SERVICES if task.request.is_service else _KEPT
    kept = {name: getattr(task.request, name) for name in names}
    # Thousands of these stay in memory, so share the empty values.
    request = _EMPTY_REQUEST.model_copy(update=kept)
    return replace(
        task,
        request=request,
        stderr_tail=None,
        stdout_tail=None,
        progress=None,
        usage=None,
        service=None,
        update=None,
        deployment=None,
        fallbacks=(),
    )
