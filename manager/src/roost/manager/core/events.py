"""What can happen to the manager, beside the chassis' own events."""

from dataclasses import dataclass

from roost.manager.core.binding import Bindings
from roost.manager.core.strain import Strain
from roost.protocol.task.presence import Presence
from roost.protocol.task.report import FailureReason, Report


@dataclass(frozen=True, slots=True)
class Ordered:
    """A message came on a topic of orders, or on one that a workload binding names.

    Attributes:
        at: When.
        topic: Where.
        payload: Its bytes.
        retain: Whether the broker had kept it.
        response_topic: Where an answer is wanted.
        correlation: What the answer must carry.
    """

    at: float
    topic: str
    payload: bytes
    retain: bool = False
    response_topic: str | None = None
    correlation: bytes | None = None


@dataclass(frozen=True, slots=True)
class ReportArrived:
    """A proplet reported on an attempt."""

    at: float
    proplet: str
    task_id: str
    report: Report


@dataclass(frozen=True, slots=True)
class PresenceArrived:
    """A proplet's presence, just sent or (``retained``) kept by the broker."""

    at: float
    presence: Presence
    retained: bool


@dataclass(frozen=True, slots=True)
class PresenceCleared:
    """Somebody cleared the presence that the broker kept of a proplet."""

    at: float
    proplet: str


@dataclass(frozen=True, slots=True)
class LifeSign:
    """A proplet's telemetry, just sent."""

    at: float
    proplet: str
    memory_free_mb: int | None = None
    trouble: str | None = None
    ended: bool = False
    rests: str | None = None
    strain: Strain = Strain.NONE
    clock: float | None = None


@dataclass(frozen=True, slots=True)
class BindingsRead:
    """The workload bindings were read and are well formed."""

    at: float
    bindings: Bindings
    reload_id: str | None = None
    folders: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BindingsRefused:
    """The workload bindings were read and break a rule; those in force stay."""

    at: float
    why: str
    reload_id: str | None = None


@dataclass(frozen=True, slots=True)
class BindingsApplied:
    """The subscriptions are those of the bindings in force; or ``problem`` says what is not."""

    at: float
    reload_id: str | None = None
    problem: str | None = None


@dataclass(frozen=True, slots=True)
class ForwardDropped:
    """A message could not be forwarded and was dropped."""

    at: float
    name: str
    why: str


@dataclass(frozen=True, slots=True)
class ImageResolved:
    """A registry said what a reference stands for; ``image`` names its digest."""

    at: float
    id: str
    image: str


@dataclass(frozen=True, slots=True)
class ImageUnresolved:
    """It did not, and will not."""

    at: float
    id: str
    reason: FailureReason
    message: str


@dataclass(frozen=True, slots=True)
class ImageOffered:
    """The broker has an image, in these blobs."""

    at: float
    image: str
    blobs: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ImageNotOffered:
    """It has not, and will not have."""

    at: float
    image: str
    reason: FailureReason
    message: str


@dataclass(frozen=True, slots=True)
class ClockRead:
    """The wall clock was read.

    Attributes:
        at: When, on the manager's own clock.
        wall: What it showed, in Unix seconds.
    """

    at: float
    wall: float
