"""Publishing and reading the redacted copies of states (`roost.wire.redaction`)."""

from collections.abc import Iterable
from dataclasses import replace

from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.wire.redaction import REDACTED_SUFFIX, redact_payload, topics_with_copies
from roost.wire.topic import Topic, matches, overlaps


def make_redacted_copy(topics: Iterable[Topic], message: Publish) -> Publish | None:
    """Return the redacted copy of a message, or None if none of ``topics`` requires one."""
    payload = redact_payload(topics, message.topic, message.payload)
    if payload is None:
        return None
    return replace(message, topic=message.topic + REDACTED_SUFFIX, payload=payload)


class RedactedCopyReader:
    """The substitution of copies for states, in a client that may be a viewer.

    A client does not know its role. It subscribes to both topics, and the ACL delivers one.
    """

    def __init__(self, topics: Iterable[Topic] = ()) -> None:
        """Read the copies of those ``topics`` that have any."""
        self._filters = [topic.filter for topic in topics_with_copies(topics)]
        self._has_originals = False

    def filter_for_copies(self, name: str) -> str | None:
        """Return the additional filter that a subscription needs, or None if it needs none."""
        is_state = any(overlaps(name, state) for state in self._filters)
        return name + REDACTED_SUFFIX if is_state and not name.endswith("#") else None

    def substitute(self, received: ReceivedMessage | None) -> ReceivedMessage | None:
        """Give a copy the topic of its state, unless the client also receives the originals."""
        if received is None or self._has_originals or not self._filters:
            return received
        topic = received.topic.removesuffix(REDACTED_SUFFIX)
        if not any(matches(state, topic) for state in self._filters):
            return received
        self._has_originals = topic == received.topic
        return replace(received, topic=topic)
