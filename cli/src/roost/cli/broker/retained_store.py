"""The embedded broker's retained messages.

rumqttd's own store is not used. At every subscription, it subtracts each message's whole age from
its expiry. It also deletes a message on any empty publish, and delivers at most 100 at QoS 1.
"""

import math
import re
import threading
from collections.abc import Callable
from typing import Final

from roost.cli.broker.packet_fields import Message
from roost.wire.topic import matches

SWEEP_INTERVAL_S: Final = 10.0


class RetainedStore:
    """A thread-safe store of the latest retained message on each topic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        """Create an empty store that measures expiry with `clock`, in seconds."""
        self._clock, self._swept_at = clock, clock()
        self._lock = threading.Lock()
        self._entries: dict[str, tuple[Message, float]] = {}

    def __len__(self) -> int:
        """Return the number of messages in memory."""
        return len(self._entries)

    def put(self, message: Message) -> None:
        """Replace a topic's message, or delete it if the payload is empty."""
        lifetime_s = math.inf if message.expiry_s is None else message.expiry_s
        with self._lock:
            if message.payload:
                self._entries[message.topic] = message, self._clock() + lifetime_s
            else:
                self._entries.pop(message.topic, None)

    def matching(self, topic_filter: str) -> list[Message]:
        """Return a filter's unexpired messages, each with its remaining lifetime."""
        prefix = re.split(r"\+|/?#", topic_filter)[0]
        with self._lock:
            if prefix == topic_filter:
                entries = [self._entries[prefix]] if prefix in self._entries else []
            else:
                entries = [entry for t, entry in self._entries.items() if t.startswith(prefix)]
        now = self._clock()
        return [
            message
            if deadline == math.inf
            else message._replace(expiry_s=math.ceil(deadline - now))
            for message, deadline in entries
            if deadline > now and matches(topic_filter, message.topic)
        ]

    def sweep(self) -> None:
        """Free the expired messages, unless the previous sweep was recent."""
        if (now := self._clock()) >= self._swept_at + SWEEP_INTERVAL_S:
            with self._lock:
                self._entries = {t: entry for t, entry in self._entries.items() if entry[1] > now}
                self._swept_at = now
