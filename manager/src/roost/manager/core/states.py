"""The kinds of entities in the manager's state, and which of them are persisted.

Tasks, proplets, schedules and updates are defined in their own modules, and so are the kinds of
the placement indexes.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from roost.chassis.pending_changes import Kind
from roost.chassis.problems.records import OPEN_PROBLEMS, OpenProblems
from roost.manager.core.rolling_update_planning import RollingUpdate
from roost.manager.core.schedule_planning import ClockReading, Schedule
from roost.manager.core.task.model import Task
from roost.protocol.task.input_faults import InputFault
from roost.protocol.task.labels import NO_LABELS, with_operator_labels
from roost.protocol.task.presence import Presence
from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.workloads import BindingState, LaunchConsumer, RefusedLaunch, ServiceResult
from roost.wire.requester import Requester

SINGLETON_ID: Final = "the"
"""The id of a singleton entity."""
FINGERPRINT_DIGITS: Final = 16
"""The number of a digest's hex digits that identify a message in an `InputHistory`."""

TASK: Final[Kind[Task]] = Kind("task")
"""The open tasks."""
ENDED: Final[Kind[Task]] = Kind("ended")
"""The tasks that have ended."""
REQUEST: Final[Kind[str]] = Kind("request")
"""The request of an ended task, retained so that it can be rerun."""
WAITING: Final[Kind["WaitingTask"]] = Kind("waiting")
"""The tasks that wait for others to end."""
LAUNCH: Final[Kind["LaunchRecord"]] = Kind("launch")
SERIES: Final[Kind["LaunchSeries"]] = Kind("series")
"""The stored launches of each series of transient or numbered launches."""
LAUNCH_NUMBER: Final[Kind[int]] = Kind("launch_number")
"""The number of the latest launch by a rule with ``every_message``."""
RECEIPT: Final[Kind["DeliveryReceipt"]] = Kind("receipt")
"""The recent messages that such rules launched, by MQTT packet id."""
SCHEDULE: Final[Kind[Schedule]] = Kind("schedule")
UPDATE: Final[Kind[RollingUpdate]] = Kind("update")
WORKLOADS: Final[Kind["WorkloadsRecord"]] = Kind("workloads")
RESOLVING: Final[Kind["DigestLookup"]] = Kind("resolving")
OFFERED: Final[Kind["OfferedImage"]] = Kind("offer")
"""The images that devices can get from the broker."""
KNOWN_PROPLET: Final[Kind["KnownProplet"]] = Kind("known")
"""The record of every enrolled proplet."""
IDLE_PERIOD: Final[Kind[float]] = Kind("idle_period")
START_WINDOW: Final[Kind[frozenset[str]]] = Kind("start_window")
DEFERRED_START: Final[Kind[float]] = Kind("deferred_start")
HEARD: Final[Kind[float]] = Kind("heard")
"""A time until which the manager is known to have received proplet messages."""
CONSUMER: Final[Kind[LaunchConsumer]] = Kind("consumer")
"""The announcements of the services that confirm launches."""
HELD_LAUNCH: Final[Kind["HeldLaunch"]] = Kind("held")
"""The launch messages that await a consumer's decision, by SHA-256."""
DECLARATION: Final[Kind["Declaration"]] = Kind("declaration")
"""The services whose devices the manager reconciles."""
INACTIVE_MEMBER: Final[Kind["InactiveMember"]] = Kind("inactive_member")
"""The members of those services whose task has ended, by task id."""
FOLLOWED: Final[Kind["FollowedTopic"]] = Kind("followed")
"""The retained topics that services follow."""
FOLLOWER: Final[Kind["Follower"]] = Kind("follower")
"""The services that follow a topic."""
INPUT_HISTORY: Final[Kind["InputHistory"]] = Kind("input_history")
"""The messages that each followed topic has had."""
TASK_BLOB: Final[Kind["TaskBlob"]] = Kind("task_blob")
"""The users' blobs of which the manager stores a copy, by SHA-256."""

# Volatile state, rebuilt after each start:

CLOCK: Final[Kind[ClockReading]] = Kind("clock")
TASKS_BY_PROPLET: Final[Kind[tuple[str, ...]]] = Kind("place")
"""Ids of the open tasks that are assigned to a proplet or queued for it alone."""
PENDING_START: Final[Kind["PendingStart"]] = Kind("order")
"""Start requests that have not been accepted yet."""
PACE: Final[Kind["AcceptanceProgress"]] = Kind("pace")
"""The progress in processing acceptances."""
WAIT_REASON: Final[Kind[tuple[float, MessageCode, str]]] = Kind("why")
"""Cached reasons that no proplet meets a set of requirements, with their timestamps."""
DEPENDENTS: Final[Kind[tuple[str, ...]]] = Kind("followers")
"""The ids of the tasks that depend on a task."""
TICKET: Final[Kind[int]] = Kind("ticket")
"""The number of tasks that have entered a queue."""
LOAD: Final[Kind[int]] = Kind("load")
"""The number of run slots in use on each proplet."""
MATCH_CACHE: Final[Kind[tuple[str, ...]]] = Kind("fitting")
"""Cached ids of the proplets that meet requirements which many others do not."""
MEMBER_STATUS: Final[Kind[tuple[str, str]]] = Kind("member_status")
"""The service and status under which each member task is counted."""
MEMBER_COUNTS: Final[Kind["MemberCounts"]] = Kind("member_counts")
SLOW: Final[Kind[int]] = Kind("slow")
"""The number of slow-to-prepare tasks, by proplet and image."""
INSPECTION: Final[Kind["ImageInspection"]] = Kind("inspection")
"""The checks of images' formats, by image reference."""
COMPONENT: Final[Kind[float]] = Kind("component")
"""The references of the images that are WebAssembly components, with when that was found."""


@dataclass(frozen=True, slots=True)
class LaunchRecord:
    """The permanent record of a launch request, used to recognize repeats by idempotency key.

    Attributes:
        sha256: Digest of the launch message.
        at: The time of the launch.
        tasks: The number of tasks launched.
        stays_up: Whether it launched a service, whose id can be reused after it ends.
        topic: The message's topic if the rule's templates use it, and otherwise None.
        image: The image that its lingering tasks requested, before a tag was resolved, or None.
    """

    sha256: str
    at: float
    tasks: int
    stays_up: bool = False
    topic: str | None = None
    image: str | None = None


@dataclass(frozen=True, slots=True)
class DeliveryReceipt:
    """The record that a message without an id has launched, used to recognize its redelivery.

    Attributes:
        sha256: Digest of the message's topic and payload.
        at: The time of the launch.
    """

    sha256: str
    at: float


@dataclass(frozen=True, slots=True)
class LaunchSeries:
    """The transient or numbered launches whose keys differ only in their last part.

    Attributes:
        launches: The id of each stored launch record with its task ids, oldest first.
    """

    launches: tuple[tuple[str, tuple[str, ...]], ...] = ()


@dataclass(frozen=True, slots=True)
class Declaration:
    """The record of a service whose devices follow its request, which its group task holds.

    Attributes:
        last_attempt: The highest attempt number of any ended member. A device that rejoins may
            remember attempts whose task the manager has pruned.
    """

    last_attempt: int = 0


@dataclass(frozen=True, slots=True)
class InactiveMember:
    """A device that a service selects, but on which it failed or a user stopped it."""

    service: str
    proplet: str
    reason: str | None
    is_stopped: bool


@dataclass(frozen=True, slots=True)
class FollowedTopic:
    """A retained topic that services follow.

    Attributes:
        latest: The SHA-256 of its content, or None if it is empty or has not been read yet.
        stored: The digests of its contents of which the manager has a copy.
        problem: Why its latest message could not be copied, if it could not.
    """

    latest: str | None = None
    stored: tuple[str, ...] = ()
    problem: str | None = None


@dataclass(frozen=True, slots=True)
class InputHistory:
    """The messages of a followed topic, by fingerprint. That of an empty message is empty.

    Attributes:
        current: The last message that counted, or None if there was none.
        copied: The message that `FollowedTopic.latest` is from, or None if none was copied.
        replaced: The earlier messages, oldest first.
        has_owner: Whether its publisher republishes it, so that the manager must not.
        is_outdated: Whether the broker holds another message than `current`.
        ignored: The last stale message that was found since `current` changed, if any.
    """

    current: str | None = None
    copied: str | None = None
    replaced: tuple[str, ...] = ()
    has_owner: bool = False
    is_outdated: bool = False
    ignored: str | None = None

    @property
    def can_restore(self) -> bool:
        """Whether the manager owns the topic and has its current content."""
        return not self.has_owner and self.current is not None and self.copied == self.current


@dataclass(frozen=True, slots=True)
class TaskBlob:
    """A user's blob that a task needs. A project's bundle names further blobs, its attachments."""

    is_bundle: bool = False


@dataclass(frozen=True, slots=True)
class Follower:
    """A service with followed inputs.

    Attributes:
        tried: The digests of the last content rolled out, which a rollback does not retry.
        retried: The digests of the last content that got a second rollout after an outage.
    """

    tried: tuple[str | None, ...] = ()
    retried: tuple[str | None, ...] = ()


@dataclass(frozen=True, slots=True)
class HeldLaunch:
    """A launch message that awaits a consumer's decision. `requester` is None if anonymous."""

    topic: str
    payload: bytes
    requester: Requester | None = None


@dataclass(frozen=True, slots=True)
class WaitingTask:
    """A task that is waiting for its dependencies.

    Attributes:
        task: The queued task.
        left: The ids of the dependencies that have not ended.
        failed: A description of the first dependency that did not succeed, if any.
    """

    task: Task
    left: tuple[str, ...]
    failed: str | None = None


@dataclass(frozen=True, slots=True)
class WorkloadsRecord:
    """The state behind the ``workloads/state`` topic.

    Attributes:
        bindings: The active binding files.
        launches: Topic filters of their launch rules.
        forwards: Source filters of their forward rules.
        refused: The reason that the last reload was rejected.
        reload_id: The id of the last reload.
        refusals: Counts of rejected requests and forwards, by reason.
        last_refusal: The most recent rejection.
        refused_launches: The most recent launch messages that bindings rejected.
        published_at: When this state was last published.
        folders: The folders that the files were read from.
        services: The effect of the last accepted load on each service.
    """

    bindings: tuple[BindingState, ...] = ()
    launches: tuple[str, ...] = ()
    forwards: tuple[str, ...] = ()
    refused: str | None = None
    reload_id: str | None = None
    refusals: Mapping[str, int] = field(default_factory=dict)
    last_refusal: str | None = None
    refused_launches: tuple[RefusedLaunch, ...] = ()
    published_at: float = 0.0
    folders: tuple[str, ...] = ()
    services: tuple[ServiceResult, ...] = ()


@dataclass(frozen=True, slots=True)
class DigestLookup:
    """A pending lookup of an image's digest.

    Attributes:
        image: The image reference.
        tasks: Ids of the launch's tasks that wait for the result.
        update: The id of the service whose update waits for the result.
    """

    image: str
    tasks: tuple[str, ...]
    update: str | None = None


@dataclass(frozen=True, slots=True)
class OfferedImage:
    """An image offered through the broker to devices that cannot reach its registry.

    Attributes:
        used_at: When the offer was last refreshed for a task, accurate to a minute.
        ready: Whether the broker has the image.
        blobs: Digests of its blobs, once they are known.
    """

    used_at: float
    ready: bool = False
    blobs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ImageInspection:
    """A check of whether an image is a WebAssembly component.

    Attributes:
        at: When the check began or, once it has finished, when it did.
        is_pending: Whether the check is still running.
        was_read: Whether the manager could read the image; otherwise its format is assumed.
    """

    at: float
    is_pending: bool = False
    was_read: bool = False


@dataclass(frozen=True, slots=True)
class KnownProplet:
    """The persistent record of an enrolled proplet.

    Attributes:
        card: Its last presence, without the running tasks.
        since: When its current status began; None if that was before it was first seen.
        why: Why it is offline or, after it returns, why it was.
        away_since: After it returns, when it had gone offline.
        trouble: The fault that it reports, if any.
        trouble_since: When it first reported that fault.
        drained_since: When it began draining; None if it is not draining or the time is unknown.
        starts: The most recent (device boot id, process boot id) pairs seen with this id.
        rivals_at: When two devices were last seen sharing this id; None if not recently.
        alerted: The problem that was last alerted, until it is resolved.
        clock_ahead_s: How far its clock was ahead after its last jump.
        clock_since: When that jump was detected.
        lost: The labels, mounts and programs that it lost most recently, and when.
        why_code: The `OfflineCode` of `why`; None unless it is offline.
        idle_period_s: The long heartbeat period that it last reported, or 0 for a short one.
        operator_labels: The labels that an operator gave it. The owner's are in `card`.
        input_faults: The faults of its local broker and its collections that it last reported.
    """

    card: Presence
    since: float | None = None
    why: str | None = None
    away_since: float | None = None
    trouble: str | None = None
    trouble_since: float | None = None
    drained_since: float | None = None
    starts: tuple[tuple[str, str], ...] = ()
    rivals_at: float | None = None
    alerted: str | None = None
    clock_ahead_s: float = 0.0
    clock_since: float | None = None
    lost: tuple[tuple[str, float], ...] = ()
    why_code: str | None = None
    idle_period_s: float = 0.0
    operator_labels: Mapping[str, str] = field(default_factory=lambda: NO_LABELS)
    input_faults: tuple[InputFault, ...] = ()

    @property
    def labeled_card(self) -> Presence:
        """Its last presence, with the labels that selectors match."""
        return with_operator_labels(self.card, self.operator_labels)


@dataclass(frozen=True, slots=True)
class PendingStart:
    """A request to start a task that was sent to a proplet and has not been accepted yet.

    Attributes:
        attempt: The attempt number.
        sends: How many times this process has sent it.
        sent_at: When the broker acknowledged the last send; None if it has not yet.
    """

    attempt: int
    sends: int
    sent_at: float | None = None


@dataclass(frozen=True, slots=True)
class AcceptanceProgress:
    """How far the manager has got in processing proplets' acceptances of start requests.

    Attributes:
        sent_at: The send time of the request whose acceptance was processed last.
        heard_at: When that acceptance was processed.
    """

    sent_at: float
    heard_at: float


@dataclass(frozen=True, slots=True)
class MemberCounts:
    """The current counts of one service.

    Attributes:
        by_status: The number of members, by field name of `Deployment`.
        is_due: Whether the timer that publishes them is set.
        retry_at: When the failed members are next retried.
    """

    by_status: Mapping[str, int] = field(default_factory=dict)
    is_due: bool = False
    retry_at: float = 0.0


STORED_KINDS: Final[Mapping[str, type[Any]]] = {
    TASK: Task,
    ENDED: Task,
    REQUEST: str,
    WAITING: WaitingTask,
    LAUNCH: LaunchRecord,
    SERIES: LaunchSeries,
    LAUNCH_NUMBER: int,
    RECEIPT: DeliveryReceipt,
    SCHEDULE: Schedule,
    UPDATE: RollingUpdate,
    WORKLOADS: WorkloadsRecord,
    RESOLVING: DigestLookup,
    OFFERED: OfferedImage,
    KNOWN_PROPLET: KnownProplet,
    HEARD: float,
    IDLE_PERIOD: float,
    CONSUMER: LaunchConsumer,
    HELD_LAUNCH: HeldLaunch,
    DECLARATION: Declaration,
    INACTIVE_MEMBER: InactiveMember,
    FOLLOWED: FollowedTopic,
    FOLLOWER: Follower,
    INPUT_HISTORY: InputHistory,
    TASK_BLOB: TaskBlob,
    OPEN_PROBLEMS: OpenProblems,
}
# Launches are stored permanently: 427 bytes each on disk, none in memory.
ON_DISK_ONLY: Final[frozenset[str]] = frozenset({LAUNCH, REQUEST})
VOLATILE_KINDS: Final[frozenset[str]] = frozenset(
    {CLOCK, TASKS_BY_PROPLET, PENDING_START, PACE, WAIT_REASON, DEPENDENTS,
     TICKET, LOAD, SLOW, MATCH_CACHE, INSPECTION, COMPONENT,
     START_WINDOW, DEFERRED_START, MEMBER_STATUS, MEMBER_COUNTS}
)  # fmt: skip
