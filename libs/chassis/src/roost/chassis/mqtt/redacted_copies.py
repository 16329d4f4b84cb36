"""Publishing and reading the redacted copies of states (`roost.wire.redaction`)."""

from collections.abc import Iterable
from dataclasses import replace

from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.wire.redaction import copy_suffixes, redact_copies, topics_with_copies
from roost.wire.topic import Topic, matches, overlaps


def make_redacted_copies(topics: Iterable[Topic], message: Publish) -> list[Publish]:
    """Return the redacted copies that ``topics`` require of a message, the most detailed first."""
    return [
        replace(message, topic=message.topic + suffix, payload=payload)
        for suffix, payload in redact_copies(topics, message.topic, message.payload).items()
    ]


class RedactedCopyReader:
    """The substitution of copies for states, in a client that may be a viewer or a device.

    A client does not know its role. It subscribes to a state and its copies, and uses the most
    detailed one that the ACL delivers.
    """

    def __init__(self, topics: Iterable[Topic] = ()) -> None:
        """Read the copies of those ``topics`` that have any."""
        self._suffixes = {t.filter: copy_suffixes(t) for t in topics_with_copies(topics)}
        self._has_originals = False
        self._best: dict[str, int] = {}
        """For each state's filter, the index of the most detailed suffix received so far."""

    def filters_for_copies(self, name: str) -> list[str]:
        """Return the additional filters that a subscription needs, the most detailed first."""
        states = [] if name.endswith("#") else [s for s in self._suffixes if overlaps(name, s)]
        return [*dict.fromkeys(name + suffix for s in states for suffix in self._suffixes[s])]

    def substitute(self, received: ReceivedMessage | None) -> ReceivedMessage | None:
        """Give a copy the topic of its state, unless the client receives a more detailed one."""
        if received is None or self._has_originals:
            return received
        for state, suffixes in self._suffixes.items():
            if matches(state, received.topic):
                self._has_originals = True
                break
            for rank, suffix in enumerate(suffixes):
                if matches(state + suffix, received.topic):
                    self._best[state] = best = min(rank, self._best.get(state, rank))
                    topic = received.topic.removesuffix(suffix)
                    return replace(received, topic=topic) if rank == best else received
        return received
