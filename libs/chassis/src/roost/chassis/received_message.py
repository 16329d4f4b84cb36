"""The representation of an incoming MQTT message."""

from dataclasses import dataclass, field, replace

from roost.wire.refusal import BAD_TOPIC, UNSUPPORTED_RELEASE, RejectedError
from roost.wire.releases import RELEASE_PROPERTY, describe_skew, find_skew
from roost.wire.requester import (
    ATTRIBUTED_PREFIX,
    COPY_PROPERTY,
    SENDER_PROPERTY,
    SHARED_NAMES,
    Requester,
    RequesterRole,
    split_attributed_topic,
)

_MIN_ATTRIBUTED_SLASHES = 4


@dataclass(frozen=True, slots=True)
class ReceivedMessage:
    """An incoming MQTT message.

    Attributes:
        topic: The topic, without the configured prefix.
        payload: The payload.
        retain: Whether it came from the broker's retained store, rather than being published live.
        content_type: MQTT 5 content type.
        properties: MQTT 5 user properties, in order.
        correlation: MQTT 5 correlation data.
        response_topic: MQTT 5 response topic, without the prefix.
        expiry_s: The remaining lifetime in seconds, or None if it does not expire.
        requester: The user who sent a request, once `resolve_requester` has found one.
        is_redelivery: Whether the broker may have delivered it before (the DUP flag).
        packet_id: The MQTT packet identifier, which a redelivery repeats; None at QoS 0.
    """

    topic: str
    payload: bytes = b""
    retain: bool = False
    content_type: str | None = None
    properties: tuple[tuple[str, str], ...] = ()
    correlation: bytes | None = None
    response_topic: str | None = None
    expiry_s: float | None = None
    requester: Requester | None = None
    is_redelivery: bool = field(default=False, compare=False)
    packet_id: int | None = field(default=None, compare=False)

    def property(self, name: str) -> str | None:
        """Return the value of the last user property with this name, or None."""
        result = None
        for key, value in self.properties:
            if key == name:
                result = value
        return result


def resolve_requester(received: ReceivedMessage) -> ReceivedMessage | None:
    """Map an attributed request to its ordinary topic and its requester (AUDIT-002).

    Returns:
        The message as a service should see it, or None if it is only a copy for observers.

    Raises:
        RejectedError: If an attributed topic has an invalid role or user name (bad_topic).
    """
    topic = received.topic
    # A task named `by` has shorter topics, such as tasks/by/cancel.
    if not topic.startswith(ATTRIBUTED_PREFIX) or topic.count("/") < _MIN_ATTRIBUTED_SLASHES:
        return _resolve_ordinary(received) if received.properties else received
    parts = split_attributed_topic(topic)
    if parts is None:
        raise RejectedError(BAD_TOPIC, f"{topic} does not name a role and a user")
    return replace(received, requester=parts[0], topic=parts[1])


def require_supported_release(received: ReceivedMessage) -> None:
    """Reject a request whose client states a release that this server does not support (WIRE-131).

    Raises:
        RejectedError: If the release is too old or too new (unsupported_release).
    """
    if (release := received.property(RELEASE_PROPERTY)) and find_skew(release):
        raise RejectedError(UNSUPPORTED_RELEASE, f"the client {describe_skew(release)}")


def _resolve_ordinary(received: ReceivedMessage) -> ReceivedMessage | None:
    """Drop a copy, or apply a shared credential's label. No property can name a person."""
    if received.property(COPY_PROPERTY) is not None:
        return None
    name = received.property(SENDER_PROPERTY) or ""
    if name not in SHARED_NAMES:
        return received
    return replace(received, requester=Requester(RequesterRole.OPERATOR, name))
