"""External inputs to decisions about rounds: the state of other components, and settings."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.protocol.round.planning.model_fit import DeviceLimits
from roost.protocol.round.provenance import Provenance
from roost.protocol.task.compatibility import Incompatibility
from roost.protocol.task.presence import Presence
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.state import TaskStatus

# Reason names come from outside and may be published thousands of times, so cap their length.
_MAX_NAME_LENGTH = 64


@dataclass(frozen=True, slots=True)
class BrokerConnectionState:
    """The state of the coordinator's current connection to the MQTT broker.

    Attributes:
        connected_at: When the connection was established.
        last_new_proplet_at: When a previously unknown proplet last appeared on it.
        settled: Whether all retained messages that follow a connect have been processed.
        listing_until: The deadline for the manager's next page of proplets, or 0 if none is due.
    """

    connected_at: float
    last_new_proplet_at: float
    settled: bool = False
    listing_until: float = 0.0


@dataclass(frozen=True, slots=True)
class PropletCapabilities:
    """The fields of a presence message that determine whether a proplet is ready for a round.

    Attributes:
        asleep: Whether it is a sleeping phone.
        draining: Whether it is draining and accepts no new tasks.
        incompatibility: Why this server gives it no work, or None.
        labels: Its owner's labels, and its architecture.
        runtimes: The runtimes that it supports.
        programs: The programs that the device owner has allowed.
        mounts: The names of its data mounts.
        mount_tags: The data dictionary to which a mount conforms, for each mount that has one.
        min_sum_devices: The minimum number of devices per sum, for each mount whose data may only
            leave through secure aggregation.
        budgets: The mounts that have a privacy budget.
        readers: The images that may read each guarded mount, where the proplet announces them.
        task_prefixes: The id prefixes of its unfinished tasks, such as the id of their experiment.
        limits: Its memory and output limits.
        needs_retained_chunks: Whether it announces no `transfer`, and so cannot request a model.
        caches_stable_parts: Whether it downloads a model's frozen part only once.
        projects: The projects that it has received.
        budget_details: The size and spend of each privacy budget, by mount.
        owner_terms: Its presence, reduced to its owner's terms; None if no mount is guarded.
    """

    asleep: bool = False
    draining: bool = False
    incompatibility: Incompatibility | None = None
    labels: Mapping[str, str] = field(default_factory=dict)
    runtimes: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    mounts: tuple[str, ...] = ()
    mount_tags: Mapping[str, str] = field(default_factory=dict)
    min_sum_devices: Mapping[str, int] = field(default_factory=dict)
    budgets: frozenset[str] = frozenset()
    readers: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    task_prefixes: frozenset[str] = frozenset()
    limits: DeviceLimits = field(default_factory=DeviceLimits)
    needs_retained_chunks: bool = False
    caches_stable_parts: bool = False
    projects: tuple[ProjectStatus, ...] = ()
    budget_details: Mapping[str, Budget] = field(default_factory=dict)
    owner_terms: Presence | None = None


@dataclass(frozen=True, slots=True)
class PropletInfo:
    """The known state of a proplet. It is not stored, because its topic is retained.

    Attributes:
        offline: Whether its last presence message reported it as offline.
        capabilities: The other fields of that message.
        unavailable_since: When it was first seen offline or asleep, or None if it is neither.
    """

    offline: bool = False
    capabilities: PropletCapabilities = field(default_factory=PropletCapabilities)
    unavailable_since: float | None = None


@dataclass(frozen=True, slots=True)
class TaskInfo:
    """The known state of a participant's task. It is not stored, because its topic is retained.

    Attributes:
        task_id: The task's id.
        status: The current status.
        start_sha256: The digest of the start request that launched it.
        reason: The reason code of its failure.
        detail: One short line that describes the failure or what the task is waiting for.
        at: When this state was received, in epoch seconds.
        run_time_s: Its run time in seconds by then, or None if it has not run or was interrupted.
        awaits_confirmation: Whether the manager holds it back until the round is accepted.
        provenance: The code that it ran, if it reported that as progress.
        warnings: The first warnings in its progress.
        held_attempt: The attempt whose failure awaits a retry decision, or None.
        is_job_queued: Whether it runs through a wrapper, and its job waits in a queue.
        message_code: The `MessageCode` of its state's message, if it has one.
        warning_codes: The code of each warning; empty if none has a code.
    """

    task_id: str
    status: TaskStatus
    start_sha256: str
    reason: str | None = None
    detail: str | None = None
    at: float = 0.0
    run_time_s: float | None = None
    awaits_confirmation: bool = False
    provenance: Provenance | None = None
    warnings: tuple[str, ...] = ()
    held_attempt: int | None = None
    is_job_queued: bool = False
    message_code: str | None = None
    warning_codes: tuple[str, ...] = ()

    @property
    def activity(self) -> str:
        """The task's status, for people."""
        return "waiting in a job queue" if self.is_job_queued else self.status.value

    @property
    def name(self) -> str:
        """The task's failure reason code, or else its status, truncated to a safe length."""
        return (self.reason or str(self.status))[:_MAX_NAME_LENGTH]

    @property
    def failure_text(self) -> str:
        """The failure's reason code, followed by its detail if there is one."""
        return f"{self.name}: {self.detail}" if self.detail else self.name


@dataclass(frozen=True, slots=True)
class RejectedRoundStartRequest:
    """A start request that the manager rejected. It is not stored, because its topic is retained.

    Attributes:
        reason: The reason that the manager gave.
        at: When it was first listed, in epoch seconds.
    """

    reason: str
    at: float


@dataclass(frozen=True, slots=True)
class RetentionLimits:
    """Retention limits for finished rounds and experiments.

    Attributes:
        rounds: The number of finished rounds to retain in full.
        spools: The number of finished rounds whose updates are retained.
        expiry_s: Seconds after which outcomes and states expire from the broker.
        max_bytes: The disk space for the updates of finished rounds, and again for their models.
            Those of the last round are retained even if they are larger.
        proplets: The maximum number of known proplets.
    """

    rounds: int = 200
    spools: int = 5
    expiry_s: float = 604_800.0
    max_bytes: int = 2_000_000_000
    proplets: int = 100_000
