"""A mailbox for the retained messages of several topics that are fetched together."""

import queue
import threading
from collections.abc import Sequence
from contextlib import suppress

from roost.chassis.received_message import ReceivedMessage


class Inbox:
    """A thread-safe holder of the first message on each of some topics, for one reader.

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
        self._wakeup: queue.SimpleQueue[None] | None = None
        self._lock = threading.Lock()

    def put(self, message: ReceivedMessage) -> None:
        """Store a message, and wake the reader only if it has what it is waiting for."""
        with self._lock:
            if message.topic in self._missing:
                self._missing.remove(message.topic)
                self._messages[message.topic] = message
                if self._wakeup is not None and self._has_awaited():
                    self._wakeup.put(None)

    def wait_for_all(self, timeout_s: float) -> set[str]:
        """Wait until every topic has had a message, and return the topics that have."""
        self._wait(None, timeout_s)
        with self._lock:
            return set(self.topics) - self._missing

    def take(self, topic: str, timeout_s: float) -> ReceivedMessage | None:
        """Remove and return a topic's message, or return None if it does not arrive in time."""
        self._wait(topic, timeout_s)
        with self._lock:
            return self._messages.pop(topic, None)

    def _wait(self, topic: str | None, timeout_s: float) -> None:
        """Wait for a topic's message, or with None for those of all topics."""
        with self._lock:
            self._awaited = topic
            self._wakeup = None if self._has_awaited() else queue.SimpleQueue()
        if self._wakeup is not None:
            with suppress(queue.Empty):
                self._wakeup.get(timeout=timeout_s)

    def _has_awaited(self) -> bool:
        return not self._missing if self._awaited is None else self._awaited in self._messages
