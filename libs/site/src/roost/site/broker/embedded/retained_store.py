"""The embedded broker's retained messages."""

import re
from collections.abc import Callable
from typing import Final

from roost.site.broker.embedded.packets import Message
from roost.wire.topic_syntax import matches

SWEEP_INTERVAL_S: Final = 10.0


class RetainedStore:
    """The latest retained message on each topic."""

    def __init__(self, clock: Callable[[], float]) -> None:
        """Create an empty store that measures expiry with `clock`, in seconds."""
        self._clock, self._swept_at = clock, clock()
        self._messages: dict[str, Message] = {}

    def __len__(self) -> int:
        """Return the number of messages in memory."""
        return len(self._messages)

    def put(self, message: Message) -> None:
        """Replace a topic's message, or delete it if the payload is empty."""
        if message.payload:
            self._messages[message.topic] = message
        else:
            self._messages.pop(message.topic, None)

    def matching(self, topic_filter: str) -> list[Message]:
        """Return a filter's unexpired messages."""
        prefix = re.split(r"\+|/?#", topic_filter)[0]
        if prefix == topic_filter:
            candidates = [self._messages[prefix]] if prefix in self._messages else []
        else:
            candidates = [m for topic, m in self._messages.items() if topic.startswith(prefix)]
        now = self._clock()
        return [m for m in candidates if m.deadline > now and matches(topic_filter, m.topic)]

    def sweep(self) -> None:
        """Free the expired messages, unless the previous sweep was recent."""
        if (now := self._clock()) >= self._swept_at + SWEEP_INTERVAL_S:
            self._messages = {topic: m for topic, m in self._messages.items() if m.deadline > now}
            self._swept_at = now
