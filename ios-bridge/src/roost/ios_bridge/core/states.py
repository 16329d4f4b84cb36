"""The bridge's state: phones, invitations and tasks."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from roost.agent.task import HeldTask, Phase
from roost.protocol.phone.messages import (
    ConsentQuestion,
    PhoneActivity,
    PhoneAsk,
    PhoneFeed,
    PhoneFile,
    PhoneKeys,
    PhoneLine,
    PhoneState,
    PhoneSum,
)
from roost.protocol.phone.readiness_policy import ReadinessDecision, SensorState, decide_readiness
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.secure_sum.sums import Card


@dataclass(frozen=True, slots=True)
class HeldForPhone(HeldTask):
    """The bridge's persistent record of a task that it has accepted for one phone.

    Attributes:
        image: The guest module for the phone to download. Set from phase ``ready`` on.
        inputs: The files of ``/in`` for the phone to download. Set from phase ``ready`` on.
        sum: The output that leaves the phone only masked, if any. Set from phase ``ready`` on.
    """

    image: PhoneFile | None = None
    inputs: tuple[PhoneFile, ...] = ()
    sum: PhoneSum | None = None

    @property
    def active(self) -> bool:
        """Whether the task occupies its phone. A phone has at most one active task."""
        return self.phase in (Phase.PREPARING, Phase.READY, Phase.RUNNING)


@dataclass(frozen=True, slots=True)
class Phone:
    """A paired phone. Persisted.

    Attributes:
        device: The phone's id, both as a device and as a proplet.
        secret_sha256: Digest of the phone's password.
        seen: When the phone was last known to be awake. Written when it falls asleep.
        keys: Public keys for secure sums, or None if the phone has none.
        card: Certificate for the keys, or None if they are not certified.
        token_sha256: Digest of the pairing token. Empty for phones that an earlier release paired.
        feed: The file that the phone may download outside of tasks, or None.
        activity: The list in which the phone may look up names, or None.
    """

    device: str
    secret_sha256: str
    seen: float
    keys: PhoneKeys | None = None
    card: Card | None = None
    # Stored: 0.1.0, for the empty default.
    token_sha256: str = ""
    feed: PhoneFeed | None = None
    activity: PhoneActivity | None = None


@dataclass(frozen=True, slots=True)
class Invite:
    """An invitation to pair a phone that has not been used yet. Persisted.

    Attributes:
        invite_id: Id of the invitation.
        token_sha256: Digest of the token.
        device: Id that the invited phone will get.
        until: Expiry time.
        details: Text for the token's holder, or None.
        feed: The feed that the phone will get, or None.
        activity: The list in which the phone may look up names, or None.
    """

    invite_id: str
    token_sha256: str
    device: str
    until: float
    details: str | None = None
    feed: PhoneFeed | None = None
    activity: PhoneActivity | None = None


@dataclass(frozen=True, slots=True)
class SentAssignment:
    """A summary of the last assignment (``PhoneOrder``) sent to a phone.

    Attributes:
        order_id: Id of the assignment.
        task: Id and attempt of the assigned task, or None if there was none.
        verdict: Whether the policy allowed the phone to work, and why.
        at: When the assignment was first sent.
        questions: The requests for consent that the assignment carries.
    """

    order_id: str
    task: tuple[str, int] | None
    verdict: ReadinessDecision
    at: float
    questions: tuple[ConsentQuestion, ...] = ()


@dataclass(frozen=True, slots=True)
class RelayedConsent:
    """A request for the consent of a phone's owner.

    Attributes:
        request: The request as it was sent.
        subject: The name of its purpose, or its image as ``sha256:HEX``.
        task_id: The task that carried the request.
    """

    request: ConsentRequest
    subject: str
    task_id: str


@dataclass(frozen=True, slots=True)
class PhoneConnection:
    """The current state of a phone and its connection. Not persisted.

    Attributes:
        awake: Whether the phone is connected and responsive.
        seen: Time of the phone's last message.
        last_state: The last state that the phone published.
        senses: Latest sensor readings from all sources.
        verdict: The policy's last verdict.
        sent: The last assignment sent.
        presence: The last presence payload published for the phone.
        keys: The last keys payload published for the phone.
        ask: The sum server's last request, or None if the phone has answered it.
        asked_at: When that request arrived.
        unanswered: Id and attempt of the task that was reported as unanswered, or None.
        consents: The latest requests for the owner's consent, oldest first.
    """

    awake: bool = False
    seen: float = 0.0
    last_state: PhoneState | None = None
    senses: SensorState = field(default_factory=SensorState)
    verdict: ReadinessDecision = field(
        default_factory=lambda: decide_readiness(SensorState(), 0.0, low=False)
    )
    sent: SentAssignment | None = None
    presence: bytes = b""
    keys: bytes = b""
    ask: PhoneAsk | None = None
    asked_at: float = 0.0
    unanswered: tuple[str, int] | None = None
    consents: tuple[RelayedConsent, ...] = ()


@dataclass(frozen=True, slots=True)
class BridgeState:
    """The bridge's broker connection and list of phones. Not persisted.

    Attributes:
        connected: Whether the bridge is connected to the broker.
        orders: Number of assignments created, used to generate their ids.
        refusals: Number of rejected operator requests, by reason.
        last_refusal: Description of the most recent rejection.
        lines: Each phone's entry in the published list.
    """

    connected: bool = False
    orders: int = 0
    refusals: tuple[tuple[str, int], ...] = ()
    last_refusal: str | None = None
    lines: Mapping[str, PhoneLine] = field(default_factory=dict)
