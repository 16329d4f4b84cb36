"""A mailbox for the retained messages of several topics that are fetched together."""

import threading
from collections.abc import Sequence

from roost.chassis.received_message import ReceivedMessage


class Inbox:
    """A thread-safe holder of the first message on each of some topics.

    Later messages are dropped, so flooding a topic cannot exhaust memory.

    Attributes:
        topics: The topics, without duplicates.
    """

    def __init__(self, topics: Sequence[str]) -> None:
        """Start with no messages."""
        self.topics = tuple(dict.fromkeys(topics))
        self._missing = set(topics)
        self._messages: dict[str, ReceivedMessage] = {}
        self._awaited: str | None = None
        self._changed = threading.Condition(threading.Lock())

    def put(self, message: ReceivedMessage) -> None:
        """Store a message, and wake the reader only if it has what it is waiting for."""
        with self._changed:
            if message.topic in self._missing:
                self._missing.remove(message.topic)
                self._messages[message.topic] = message
                if not self._missing or message.topic == self._awaited:
                    self._changed.notify()

    def wait_for_all(self, timeout_s: float) -> set[str]:
        """Wait until every topic has had a message, and return the topics that have."""
        with self._changed:
            self._awaited = None
            self._changed.wait_for(lambda: not self._missing, timeout_s)
            return set(self.topics) - self._missing

    def take(self, topic: str, timeout_s: float) -> ReceivedMessage | None:
        """Remove and return a topic's message, or return None if it does not arrive in time."""
        with self._changed:
            self._awaited = topic
            self._changed.wait_for(lambda: topic in self._messages, timeout_s)
            return self._messages.pop(topic, None)
