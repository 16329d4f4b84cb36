"""The proplet's events, in addition to the task events that all agents share."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from roost.agent.events import AttemptEvent, Trigger
from roost.proplet.core.terms_announcement import TermsAnnouncement
from roost.protocol.task.consent import ConsentStatus
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.projects import ProjectStatus
from roost.protocol.task.secure_sum.sums import DeviceKeys
from roost.protocol.task.services.health import Health


@dataclass(frozen=True, slots=True)
class MarkedOffline:
    """An earlier connection's last will marked this proplet as offline on its presence topic."""

    at: float


@dataclass(frozen=True, slots=True)
class DrainRequested:
    """A request to stop accepting new attempts, or to resume accepting them."""

    at: float
    drain: bool


@dataclass(frozen=True, slots=True)
class DataMountsReported:
    """The data mounts, reported at startup and whenever they change.

    Attributes:
        at: The time of the event.
        mounts: The names of all mounts.
        terms: The mounts' terms, as the presence describes them.
        mount_tags: The tag of each mount that has one.
    """

    at: float
    mounts: tuple[str, ...]
    terms: TermsAnnouncement = field(default_factory=TermsAnnouncement)
    mount_tags: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PrivacyBudgetsReported:
    """The data mounts' privacy budgets, reported at startup and whenever they change.

    Attributes:
        at: The time of the event.
        budgets: Pairs of mount name and budget.
    """

    at: float
    budgets: tuple[tuple[str, Budget], ...]


@dataclass(frozen=True, slots=True)
class AllowedProgramsReported:
    """The owner-approved programs, reported at startup and whenever they change.

    Attributes:
        at: The time of the event.
        programs: The names of the approved programs.
        runtimes: The runtimes that are available for them.
        memory_limits: The limits that the owner set, as pairs of program name and MiB.
        projects: The state of each received project.
        consents: The state of each request for the owner's consent.
    """

    at: float
    programs: tuple[str, ...]
    runtimes: tuple[str, ...]
    memory_limits: tuple[tuple[str, int], ...] = ()
    projects: tuple[ProjectStatus, ...] = ()
    consents: tuple[ConsentStatus, ...] = ()


@dataclass(frozen=True, slots=True)
class SharedStreamsChanged:
    """A change in which streaming tasks divide their input messages with other devices.

    Attributes:
        at: The time of the event.
        tasks: The ids of the tasks that now share messages.
    """

    at: float
    tasks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class UnreadOutputsChanged:
    """A change in which tasks have an on-demand output that its receiver has yet to read.

    Attributes:
        at: The time of the event.
        tasks: The ids of those tasks.
    """

    at: float
    tasks: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class SecureSumKeysChanged:
    """A change of this device's public secure sum keys or key certificate.

    Attributes:
        at: The time of the event.
        keys: The public keys to publish from now on.
    """

    at: float
    keys: DeviceKeys


class PropletTaskTrigger(StrEnum):
    """Task lifecycle triggers that apply only to proplets, not to other agents."""

    PUT_OFF = "put off"
    COMPILING = "guest compiling"


@dataclass(frozen=True, slots=True)
class GuestCompiling(AttemptEvent):
    """The attempt's image was fetched and is being compiled for its first run on this device."""

    trigger = PropletTaskTrigger.COMPILING


@dataclass(frozen=True, slots=True)
class TaskPreparationDeferred(AttemptEvent):
    """An attempt was deferred before its image and inputs had arrived."""

    trigger = PropletTaskTrigger.PUT_OFF


@dataclass(frozen=True, slots=True)
class FirstMessageHandled(AttemptEvent):
    """A service's program has handled the first message of its current run (TASK-207)."""

    trigger = Trigger.PROGRESSED


@dataclass(frozen=True, slots=True)
class HealthChecked(AttemptEvent):
    """A change in the result of a service's health check.

    Attributes:
        health: The new health status.
        problem: The reason the service is unhealthy, if it is.
    """

    health: Health
    problem: str | None = None

    trigger = Trigger.PROGRESSED


@dataclass(frozen=True, slots=True)
class FollowUpIgnored:
    """A request for a follow-up run was dropped, for the reason with this code."""

    at: float
    task_id: str
    run_id: str
    reason: str
