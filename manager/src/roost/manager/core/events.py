"""Events that the manager handles in addition to those of the chassis."""

from dataclasses import dataclass
from enum import Enum, auto

from roost.manager.core.bindings.model import Bindings
from roost.manager.core.placement.node_pressure import NodePressure
from roost.protocol.task.fleet import FleetPage
from roost.protocol.task.input_faults import InputFault
from roost.protocol.task.presence import Presence
from roost.protocol.task.report import FailureReason, Report
from roost.protocol.task.workloads import LaunchConsumer
from roost.wire.requester import Requester


@dataclass(frozen=True, slots=True)
class RequestReceived:
    """A message arrived on a request topic or on the topic of a launch rule.

    Attributes:
        at: The time of arrival.
        topic: The message's topic.
        payload: The undecoded payload.
        retain: Whether it is a retained message.
        response_topic: The topic on which the sender expects a reply.
        correlation: The correlation data to include in the reply.
        requester: The user who sent it, or None if it is anonymous.
        packet_id: The MQTT packet identifier, or None at QoS 0.
        is_redelivery: Whether the broker may have delivered the message before.
    """

    at: float
    topic: str
    payload: bytes
    retain: bool = False
    response_topic: str | None = None
    correlation: bytes | None = None
    requester: Requester | None = None
    packet_id: int | None = None
    is_redelivery: bool = False


@dataclass(frozen=True, slots=True)
class ConsumerAnnounced:
    """A service announced which launches it confirms. None withdraws its announcement."""

    at: float
    consumer: str
    announcement: LaunchConsumer | None


@dataclass(frozen=True, slots=True)
class LaunchDecided:
    """A consumer accepted or declined the launch message with this SHA-256.

    `retries` is the number of retries that it may request per task; None means none.
    """

    at: float
    sha256: str
    accepted: bool
    retries: int | None = None


@dataclass(frozen=True, slots=True)
class ReportArrived:
    """A proplet reported the status of a task attempt."""

    at: float
    proplet: str
    task_id: str
    report: Report


@dataclass(frozen=True, slots=True)
class PresenceArrived:
    """A proplet's presence arrived, either live or as a retained message."""

    at: float
    presence: Presence
    retained: bool


@dataclass(frozen=True, slots=True)
class PresenceCleared:
    """A proplet's retained presence was cleared: by its removal, or else by a broker cleanup."""

    at: float
    proplet: str
    is_removal: bool = True


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A heartbeat: live telemetry from a proplet."""

    at: float
    proplet: str
    memory_free_mb: int | None = None
    trouble: str | None = None
    ended: bool = False
    rests: str | None = None
    strain: NodePressure = NodePressure.NONE
    clock: float | None = None
    period_s: float | None = None
    input_faults: tuple[InputFault, ...] = ()


@dataclass(frozen=True, slots=True)
class BindingsRead:
    """The workload bindings were read and are well formed."""

    at: float
    bindings: Bindings
    reload_id: str | None = None
    folders: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class BindingsRefused:
    """The workload bindings were read but are invalid; the previous ones stay active."""

    at: float
    why: str
    reload_id: str | None = None


@dataclass(frozen=True, slots=True)
class BindingsApplied:
    """The MQTT subscriptions now match the workload bindings, unless ``problem`` gives an error."""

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
    """A registry resolved an image reference; ``image`` is pinned to the digest."""

    at: float
    id: str
    image: str


@dataclass(frozen=True, slots=True)
class ImageUnresolved:
    """An image reference could not be resolved, and the lookup will not be retried."""

    at: float
    id: str
    reason: FailureReason
    message: str


@dataclass(frozen=True, slots=True)
class ImageInspected:
    """An image's format was checked; ``is_component`` is None if the image could not be read."""

    at: float
    image: str
    is_component: bool | None


@dataclass(frozen=True, slots=True)
class ImageOffered:
    """An image is available from the broker as the listed blobs."""

    at: float
    image: str
    blobs: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ImageNotOffered:
    """A task image could not be published to the broker, and publishing will not be retried."""

    at: float
    image: str
    reason: FailureReason
    message: str


class InputOrigin(Enum):
    """The way in which a message on a followed topic reached the manager."""

    LIVE = auto()
    RETAINED = auto()
    ECHO = auto()  # The manager has just republished it.


@dataclass(frozen=True, slots=True)
class InputChanged:
    """A message arrived on a topic that a service follows. See `InputHistory` for the fields."""

    at: float
    topic: str
    fingerprint: str = ""
    origin: InputOrigin = InputOrigin.LIVE
    has_owner: bool = False


@dataclass(frozen=True, slots=True)
class InputCopied:
    """A followed topic's message was copied, unless `problem` is set. No digest means cleared."""

    at: float
    topic: str
    sha256: str | None = None
    problem: str | None = None
    fingerprint: str = ""


@dataclass(frozen=True, slots=True)
class FleetQueried:
    """A client's page of proplets. `state_bytes` is the room for their states, or None for none."""

    at: float
    client: str
    page: FleetPage
    state_bytes: int | None = None
