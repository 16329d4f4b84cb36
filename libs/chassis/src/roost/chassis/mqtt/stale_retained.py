"""Detection of retained messages that a newer live message has overtaken (WIRE-026).

A broker may look up retained messages in the background, and meanwhile forward live ones. A reader
that applied both in arrival order would end up with the older state.

The opposite looks the same: if a session's queue overflowed while the client was offline, its last
live message is older than the retained one. Only a second copy of the retained message resolves it.
"""

import threading
from collections.abc import Sequence
from typing import Final

from roost.chassis.received_message import ReceivedMessage
from roost.wire.topic_syntax import has_wildcard, matches

MAX_TOPICS: Final = 50_000


class StaleRetainedFilter:
    """A thread-safe record of the latest live message on each topic, as a hash of its payload."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._latest: dict[str, int] = {}
        self._rechecking: set[str] = set()

    def is_stale(self, received: ReceivedMessage) -> bool:
        """Record a live message, or return whether a retained one differs from the latest."""
        topic = received.topic
        with self._lock:
            if received.retain:
                is_stale = topic in self._latest and self._latest[topic] != hash(received.payload)
                if is_stale and topic in self._rechecking:
                    del self._latest[topic]
                return is_stale
            self._rechecking.discard(topic)
            if topic in self._latest or len(self._latest) < MAX_TOPICS:
                self._latest[topic] = hash(received.payload)
        return False

    def recheck(self, topic_filter: str, dropped_topic: str) -> None:
        """Prepare for a second copy of a filter's retained messages, which is requested next.

        That copy is at least as new as the live messages so far. Each of those therefore makes only
        one retained message stale, as the one on `dropped_topic` already has.
        """
        with self._lock:
            self._latest.pop(dropped_topic, None)
            self._rechecking.update(topic for topic in self._latest if matches(topic_filter, topic))

    def forget(self, topic_filters: Sequence[str]) -> None:
        """Forget the topics of a new subscription, whose retained messages may be newer."""
        with self._lock:
            for name in topic_filters:
                if has_wildcard(name):
                    self._latest = {t: h for t, h in self._latest.items() if not matches(name, t)}
                else:
                    self._latest.pop(name, None)

    def clear(self) -> None:
        """Forget all topics."""
        with self._lock:
            self._latest.clear()
            self._rechecking.clear()
