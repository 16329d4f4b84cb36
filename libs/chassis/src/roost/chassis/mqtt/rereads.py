"""Recovery of the state changes that a subscription missed (WIRE-083).

On a cluster, a subscription can take effect after its acknowledgement, or be cancelled by the
UNSUBSCRIBE before it. A session therefore repeats its subscriptions with backoff, in two steps. The
first requests no retained messages: it restores a cancelled subscription, and its SUBACK shows that
no large message is still crossing a slow link. The second rereads the retained messages, and the
handler receives only those that it has not seen.
"""

import math
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, repeat
from typing import Final

from roost.chassis.received_message import ReceivedMessage

DELAYS_S: Final = (1.0, 4.0)
"""The waits before the repetitions of a service or device, of which a fleet has thousands."""
CONTINUOUS_DELAYS_S: Final = (1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0)
"""The waits before a command's repetitions. The last one recurs."""
MAX_TOPICS: Final = 1000
MAX_BYTES: Final = 1024**2
"""The amount of state above which a filter is restored but not reread."""
_IN_FLIGHT_S: Final = 600.0
"""How long after the last reread its messages are still recognized."""
_REMEMBERED_PAYLOADS: Final = 16
_IMMUTABLE: Final = "blobs/"


@dataclass
class _Subscription:
    """The schedule of one filter, and the messages that it has delivered."""

    delays_s: Iterator[float]
    is_state: bool
    is_exact: bool
    delay_s: float = 0.0
    due_at: float = math.inf
    is_finished: bool = False
    is_restoring: bool = False
    was_reread: bool = False
    seen: dict[str, deque[int]] = field(default_factory=dict)
    size: int = 0
    changed: set[str] = field(default_factory=set)
    """The topics with a live message since the latest repetition began."""

    def advance(self, now: float) -> None:
        delay_s = next(self.delays_s, None)
        self.is_finished, self.is_restoring = delay_s is None, False
        self.delay_s = _IN_FLIGHT_S * self.was_reread if delay_s is None else delay_s
        self.due_at = now + self.delay_s

    def admit(self, received: ReceivedMessage, now: float) -> ReceivedMessage | None:
        if not (self.is_state or self.was_reread):
            return received
        if (received.retain or self.is_exact) and not self.is_finished:
            # Wait for a pause: the link is busy with the state, or the subscription works.
            self.is_restoring = False
            if self.due_at < math.inf:
                self.due_at = now + self.delay_s
        topic = received.topic
        digest, seen = hash(received.payload), self.seen.get(topic)
        if seen is None:
            self.size += len(received.payload)
            is_full = len(self.seen) >= MAX_TOPICS
            self.is_state &= not is_full and self.size <= MAX_BYTES
            if is_full:
                return received
            seen = self.seen[topic] = deque(maxlen=_REMEMBERED_PAYLOADS)
        elif received.retain and self.was_reread:
            # A node's retained copy can be older than a live message that it has forwarded.
            if digest in seen or topic in self.changed:
                return None
            received = replace(received, retain=False)
        if not received.retain:
            self.changed.add(topic)
        seen.append(digest)
        return received


class RereadSchedule:
    """The repetitions of one connection's subscriptions. Times are monotonic, in seconds.

    Attributes:
        is_continuous: Whether new subscriptions are repeated for as long as they last.
        due_at: A time before which `take_due` has nothing to do.
    """

    def __init__(self) -> None:
        """Start without subscriptions."""
        self._subscriptions: dict[str, _Subscription] = {}
        self.is_continuous = False
        self.due_at = math.inf

    def start(self, name: str, *, is_state: bool, is_exact: bool) -> None:
        """Track a subscription that is being sent. Only one to retained state is reread."""
        endless = chain(CONTINUOUS_DELAYS_S, repeat(CONTINUOUS_DELAYS_S[-1]))
        delays_s = endless if self.is_continuous else iter(DELAYS_S)
        self._subscriptions[name] = _Subscription(delays_s, is_state, is_exact)

    def stop(self, names: Iterable[str]) -> None:
        """Stop repeating some subscriptions."""
        for name in names:
            self._subscriptions.pop(name, None)

    def expect_retained(self, names: Iterable[str]) -> None:
        """Pass on these filters' retained messages, which an overlapping filter has requested."""
        for name in names:
            if subscription := self._subscriptions.get(name):
                subscription.was_reread = False

    def expect_repetition(self, name: str) -> None:
        """Recognize the retained messages that the retry of a failed repetition delivers again."""
        if (subscription := self._subscriptions.get(name)) and subscription.seen:
            subscription.was_reread = True

    def take_due(self, now: float) -> list[str]:
        """Return the filters to subscribe to again now, without their retained messages."""
        names = []
        for name, subscription in list(self._subscriptions.items()):
            if subscription.due_at > now:
                continue
            if subscription.is_finished:
                del self._subscriptions[name]
            else:
                subscription.is_restoring, subscription.due_at = True, math.inf
                subscription.changed.clear()
                names.append(name)
        self.due_at = min((item.due_at for item in self._subscriptions.values()), default=math.inf)
        return names

    def acknowledge(self, name: str, now: float) -> bool:
        """Record a SUBACK, and return whether to reread the filter's retained messages now."""
        subscription = self._subscriptions.get(name)
        if subscription is None or subscription.due_at < math.inf:
            return False
        should_reread = subscription.is_restoring and subscription.is_state
        subscription.was_reread |= should_reread
        subscription.advance(now)
        self.due_at = min(self.due_at, subscription.due_at)
        return should_reread

    def admit(self, name: str, received: ReceivedMessage, now: float) -> ReceivedMessage | None:
        """Return a filter's message as its handler should see it, or None if it is a repetition.

        A missed change to a known topic is returned as the live message that it was.
        """
        subscription = self._subscriptions.get(name)
        if subscription is None:
            return received
        if subscription.is_exact and received.topic.startswith(_IMMUTABLE):
            del self._subscriptions[name]
            return received
        return subscription.admit(received, now)
