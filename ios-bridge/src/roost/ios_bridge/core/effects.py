"""Effects that the core requests and the adapters perform. All of them are idempotent."""

from dataclasses import dataclass

from roost.agent.effects import Discard, SendOutputs, TaskEffect
from roost.protocol.phone.messages import PhoneActivity, PhoneFeed, PhoneKeys
from roost.protocol.task.request import TaskSpec


@dataclass(frozen=True, slots=True)
class Prepare(TaskEffect):
    """An effect that fetches a task's files. Yields Prepared or PreparationFailed.

    Attributes:
        attempt: Attempt number.
        spec: Task spec that lists the image and inputs.
        until: The task's deadline.
    """

    attempt: int
    spec: TaskSpec
    until: float


@dataclass(frozen=True, slots=True)
class Cut:
    """An effect that closes the connection of a revoked phone."""

    device: str

    @property
    def lane(self) -> str:
        """The execution lane, a queue of effects that run in order: one per phone."""
        return f"cut:{self.device}"


@dataclass(frozen=True, slots=True)
class Vouch:
    """An effect that certifies a phone's keys. Results in KeysCertified.

    Attributes:
        device: The phone's id.
        keys: The phone's public keys.
        token_sha256: Digest of the token that the phone was paired with.
    """

    device: str
    keys: PhoneKeys
    token_sha256: str

    @property
    def lane(self) -> str:
        """The execution lane: one per phone, so its keys are certified in order."""
        return f"vouch:{self.device}"


@dataclass(frozen=True, slots=True)
class Answer:
    """An effect that answers a request from an HTTP handler.

    Attributes:
        request: Request id.
        device: Id of the phone concerned.
        refusal: Name of the refusal, or None if the request is granted.
        details: The details of the requested invitation, or None.
        feed: The feed of the authenticated phone, or None.
        activity: The list in which the phone may look up names, or None.
    """

    request: str
    device: str
    refusal: str | None = None
    details: str | None = None
    feed: PhoneFeed | None = None
    activity: PhoneActivity | None = None

    @property
    def lane(self) -> str:
        """The execution lane, a queue of effects that run in order: one per HTTP request."""
        return f"answer:{self.request}"


SERVICE_EFFECTS = (Prepare, SendOutputs, Discard, Cut, Vouch, Answer)
