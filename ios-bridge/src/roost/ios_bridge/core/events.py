"""Events that the bridge's core handles. Each event has its time, in seconds, in ``at``."""

from dataclasses import dataclass
from enum import StrEnum

from roost.agent.events import AttemptEvent
from roost.chassis.core import Event
from roost.protocol.phone.messages import (
    InvitePhone,
    PhoneAnswer,
    PhoneAsk,
    PhoneFile,
    PhoneKeys,
    PhoneReport,
    PhoneState,
    PhoneSum,
    Reading,
)
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.secure_sum.sums import Card
from roost.wire.refusal import Refusal


@dataclass(frozen=True, slots=True)
class PhoneStateReceived(Event):
    """An awake phone published its state."""

    device: str
    state: PhoneState


@dataclass(frozen=True, slots=True)
class KeysCertified(Event):
    """A phone's public secure sum keys are ready to be published.

    Attributes:
        device: The phone's id.
        keys: The phone's public keys.
        card: Certificate for the keys, or None if none could be issued.
    """

    device: str
    keys: PhoneKeys
    card: Card | None


@dataclass(frozen=True, slots=True)
class UnmaskRequested(Event):
    """The sum server asked a phone to help unmask the total of a secure sum."""

    device: str
    ask: PhoneAsk


@dataclass(frozen=True, slots=True)
class UnmaskAnswered(Event):
    """A phone answered a request to help unmask a secure sum, or refused it with a reason."""

    device: str
    answer: PhoneAnswer


@dataclass(frozen=True, slots=True)
class AttemptStatusReported(Event):
    """A phone reported the status of an attempt."""

    device: str
    report: PhoneReport


@dataclass(frozen=True, slots=True)
class PhoneDisconnected(Event):
    """A phone's connection ended."""

    device: str
    connection_id: str


@dataclass(frozen=True, slots=True)
class SensorReadingReceived(Event):
    """A sensor reading arrived from a source other than the phone's Roost app."""

    device: str
    reading: Reading


@dataclass(frozen=True, slots=True)
class InviteArrived(Event):
    """An operator created an invitation that lets a phone pair with the bridge."""

    invite: InvitePhone


@dataclass(frozen=True, slots=True)
class RevocationRequested(Event):
    """An operator asked to revoke a phone."""

    device: str


@dataclass(frozen=True, slots=True)
class OperatorRequestRejected(Event):
    """An operator's request was invalid."""

    refusal: Refusal
    detail: str


@dataclass(frozen=True, slots=True)
class InvitationRequested(Event):
    """A client presented a token to read its invitation. The core replies with ``Answer``.

    Attributes:
        request: Request id.
        token_sha256: Digest of the token.
    """

    request: str
    token_sha256: str


@dataclass(frozen=True, slots=True)
class PairingRequested(Event):
    """A client presented an invitation token to pair. The core replies with ``Answer``.

    Attributes:
        request: Request id.
        token_sha256: Digest of the token.
        secret_sha256: Digest of the password that the phone gets if the token is valid.
    """

    request: str
    token_sha256: str
    secret_sha256: str


@dataclass(frozen=True, slots=True)
class AuthRequested(Event):
    """A client presented a phone's password. The core replies with ``Answer``.

    Attributes:
        request: Request id.
        device: The device id that the client claims.
        secret_sha256: Digest of the password.
        output: Task id, attempt and file name of an upload, or None to authenticate only.
        reading: Whether the client only wants to submit a sensor reading.
    """

    request: str
    device: str
    secret_sha256: str
    output: tuple[str, int, str] | None = None
    reading: bool = False


class PhoneTaskTrigger(StrEnum):
    """State machine triggers that apply only to tasks on phones."""

    PREPARED = "prepared"
    UNPREPARED = "image or inputs not to be had"
    CONSENT_READ = "consent request read"
    PAUSED = "phone rests"
    MISSING = "outputs missing"


@dataclass(frozen=True, slots=True)
class TaskFilesPrepared(AttemptEvent):
    """The image, the inputs and any secure sum files are ready for the phone to download."""

    image: PhoneFile
    inputs: tuple[PhoneFile, ...]
    sum: PhoneSum | None = None

    trigger = PhoneTaskTrigger.PREPARED


@dataclass(frozen=True, slots=True)
class PreparationFailed(AttemptEvent):
    """The image or an input could not be fetched."""

    outcome: AttemptOutcome

    trigger = PhoneTaskTrigger.UNPREPARED


@dataclass(frozen=True, slots=True)
class ConsentRequestRead(AttemptEvent):
    """The request of a consent task was read, so the task has succeeded.

    Attributes:
        request: The request as it was sent.
        subject: The name of its purpose, or its image as ``sha256:HEX``.
    """

    request: ConsentRequest
    subject: str

    trigger = PhoneTaskTrigger.CONSENT_READ
    outcome = AttemptOutcome(None)


@dataclass(frozen=True, slots=True)
class PhonePausedTask(AttemptEvent):
    """The phone paused an unfinished task."""

    why: str

    trigger = PhoneTaskTrigger.PAUSED


@dataclass(frozen=True, slots=True)
class OutputsMissing(AttemptEvent):
    """The phone reported success, but an output that it should have uploaded is missing."""

    trigger = PhoneTaskTrigger.MISSING


@dataclass(frozen=True, slots=True)
class Tick(Event):
    """The periodic timer fired, as it does every few seconds."""
