"""The receiving side of a connection: subscriptions and acknowledgement order.

The broker keeps the session while the client is offline. A subscription removed during that time
must be unsubscribed after the next connect, or its messages would keep arriving with no handler.
All changes are sent under one lock, so the broker receives them in the order they were made.

A filter can be added twice, such as when fetching a topic that is already subscribed. The newer
handler receives its messages until it is removed, and then the older handler is restored.

A command often removes a filter and adds it again. A cluster can apply the two changes in the wrong
order, so a command's removed filters linger at the broker for a moment (WIRE-084).
"""

import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Final, TypeAlias

from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.mqtt.rereads import RereadSchedule
from roost.chassis.mqtt.stale_retained import StaleRetainedFilter
from roost.chassis.mqtt.subscription_retries import SubscriptionRetries
from roost.chassis.ports import Handler
from roost.chassis.received_message import ReceivedMessage
from roost.wire.topic_syntax import has_wildcard, overlaps

FILTERS_PER_PACKET: Final = 8
"""The most filters in one packet. Brokers do not announce their limit; this is the lowest known."""
_RETAINED_WITHIN_S: Final = 60.0
"""How long after connecting a retained message may still be overtaken by a live one."""
_MAX_STRAY_TOPICS: Final = 1000
LINGER_S: Final = 2.0
MAX_LINGERING: Final = 8
_REPLIES: Final = "replies/"
_SHARED: Final = "$share/"

Subscribe: TypeAlias = Callable[[list[tuple[str, SubscribeOptions]]], int | None]
Unsubscribe: TypeAlias = Callable[[list[str]], int | None]
"""Functions that send a packet and return its ID, or None if it could not be sent."""


class Subscriptions:
    """A thread-safe map of topic filters to handlers, kept in sync with the broker's session."""

    def __init__(
        self,
        subscribe: Subscribe,
        unsubscribe: Unsubscribe,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Store the functions that send packets. They must not block on the network thread."""
        self._subscribe, self._unsubscribe = subscribe, unsubscribe
        self._lock = threading.RLock()
        self._answered = threading.Condition(self._lock)
        self._wanted: dict[str, tuple[Handler, SubscribeOptions]] = {}
        self._earlier: dict[str, tuple[Handler, SubscribeOptions]] = {}
        self._wild = _WildcardMatcher(())
        # Insertion-ordered sets.
        self._gone: dict[str, None] = {}
        self._joining: dict[int, Sequence[str]] = {}
        self._leaving: dict[int, Sequence[str]] = {}
        self._strays: set[str] = set()
        self._open = False
        self._stale = StaleRetainedFilter()
        self._awaiting_retained: set[str] = set()
        self._rechecked: set[str] = set()
        self._opened_at = 0.0
        self._clock = clock
        self._rereads = RereadSchedule()
        self._retries = SubscriptionRetries()
        self._lingering: dict[str, float] = {}
        self._lingers = False

    def use_for_commands(self, *, lingers: bool) -> None:
        """Reread state for as long as it is subscribed to, and let removed filters linger."""
        self._rereads.is_continuous, self._lingers = True, lingers

    def add(self, names: Sequence[str], handler: Handler, options: SubscribeOptions) -> None:
        """Subscribe to topic filters now, if connected, and after every connect."""
        with self._lock:
            for name in names:
                previous = self._wanted.get(name)
                if previous is not None and previous[0] != handler:
                    self._earlier[name] = previous
                self._wanted[name] = (handler, options)
                self._gone.pop(name, None)
                self._lingering.pop(name, None)
            self._release(
                [old for old in self._lingering if any(overlaps(old, name) for name in names)]
            )
            self._find_wild(names)
            for name in filter(_has_wildcard, names):
                self._rereads.expect_retained(self._overlapping(name))
            self._awaiting_retained.difference_update(names)
            self._stale.forget(names)
            if self._open:
                self._send(names)

    def remove(self, names: Sequence[str]) -> None:
        """Unsubscribe now or after the next connect, retrying until the broker confirms."""
        with self._lock:
            restored = [name for name in names if name in self._earlier]
            removed = [name for name in names if name not in self._earlier]
            for name in restored:
                self._wanted[name] = self._earlier.pop(name)
            for name in removed:
                self._wanted.pop(name, None)
                self._gone[name] = None
            self._find_wild(removed)
            if self._open and restored:
                self._send(restored)  # Resubscribe with the earlier handler's options.
            self._rereads.stop(removed)
            if self._open and removed:
                self._leave_or_linger(removed)

    def _leave_or_linger(self, names: Sequence[str]) -> None:
        if self._lingers and len(names) < MAX_LINGERING:
            # An overlapping filter's handler would receive the lingering filter's copies.
            alone = [name for name in names if not self._overlapping(name)]
            self._lingering.update(dict.fromkeys(alone, self._clock() + LINGER_S))
        self._release(
            [
                *(name for name in names if name not in self._lingering),
                *list(self._lingering)[:-MAX_LINGERING],
            ]
        )

    def _release(self, names: Sequence[str]) -> None:
        for name in names:
            self._lingering.pop(name, None)
        self._leave(names)

    def _overlapping(self, name: str) -> list[str]:
        """Return the other wanted filters that share a topic with this one."""
        others = self._wanted if _has_wildcard(name) else self._wild.names
        return [other for other in others if other != name and overlaps(name, other)]

    def tick(self) -> None:
        """Send the repetitions and removals that are due. Call this about once a second."""
        now = self._clock()
        if now < self._rereads.due_at and not self._lingering and not self._retries.failed:
            return
        with self._lock:
            if not self._open:
                return
            self._release([name for name, until in self._lingering.items() if until <= now])
            self._join(self._retries.take_due(now, self._wanted))
            if now >= self._rereads.due_at:
                self._join(self._rereads.take_due(now), retained=False)

    def opened(self) -> set[int]:
        """Send all subscription changes on a new connection; return the SUBSCRIBE packets' IDs."""
        with self._lock:
            self._open = True
            self._joining.clear()
            self._leaving.clear()
            self._strays.clear()
            self._stale.clear()
            self._rechecked.clear()
            self._opened_at = time.monotonic()
            self._awaiting_retained = {
                name
                for name, (_, options) in self._wanted.items()
                if _is_state_subscription(options)
            }
            self._leave(list(self._gone))
            self._send(list(self._wanted))
            # No UNSUBSCRIBE precedes these, so only those with state need repeating.
            self._rereads.stop(self._wanted.keys() - self._awaiting_retained)
            return set(self._joining)

    def closed(self) -> None:
        """Stop sending subscription changes until the next connection opens."""
        with self._lock:
            self._open = False
            self._lingering.clear()
            self._answered.notify_all()

    def pending_filters(self, mid: int) -> Sequence[str]:
        """Return the topic filters of a SUBSCRIBE packet that awaits its SUBACK, in order."""
        with self._lock:
            return self._joining.get(mid, ())

    def on_suback(self, mid: int, refused: Iterable[str] = (), failed: Sequence[str] = ()) -> None:
        """Record a SUBACK, given the filters that were refused and those to try again."""
        with self._lock:
            self._rereads.stop(refused)
            now = self._clock()
            due = []
            for name in self._joining.pop(mid, ()):
                self._retries.record(name, now, has_failed=name in failed)
                if name in failed:
                    self._rereads.expect_repetition(name)
                elif self._rereads.acknowledge(name, now):
                    due.append(name)
            # A wildcard's retained messages could reach a handler that has not requested any.
            self._join(
                [name for name in due if not (_has_wildcard(name) and self._overlapping(name))]
            )
            self._answered.notify_all()

    def on_unsuback(self, mid: int) -> None:
        """Forget the filters of an UNSUBSCRIBE that the broker has confirmed."""
        with self._lock:
            for name in self._leaving.pop(mid, ()):
                self._gone.pop(name, None)
            self._answered.notify_all()

    def wait_acknowledged(self, timeout_s: float, name: str | None = None) -> bool:
        """Wait until the changes so far are acked or the connection closes; False on timeout.

        Later changes do not count, because another thread's download makes them continuously.
        With ``name``, only subscriptions to that filter count.
        """
        with self._lock:
            if name is None:
                awaited = {*self._joining, *self._leaving}
            else:
                awaited = {mid for mid, names in self._joining.items() if name in names}
            return self._answered.wait_for(
                lambda: not self._open or awaited.isdisjoint((*self._joining, *self._leaving)),
                timeout_s,
            )

    def round_trip(self, timeout_s: float) -> bool:
        """Repeat one subscription, which changes nothing, and return whether a SUBACK arrived."""
        with self._lock:
            filters = [(n, _without_retained(options)) for n, (_, options) in self._wanted.items()]
            if not (self._open and filters) or (mid := self._subscribe(filters[:1])) is None:
                return False
            self._joining[mid] = ()
            return self.wait_acknowledged(timeout_s) and self._open

    def unsubscribe_stray(self, topic: str) -> None:
        """Unsubscribe from a topic whose message has no handler.

        Such a subscription is left by a process that was killed while fetching that exact topic.
        A wildcard filter cannot be derived from the topic, so its messages are just dropped.
        """
        with self._lock:
            skip = topic in self._strays or len(self._strays) >= _MAX_STRAY_TOPICS
            if not skip and self._open and self.handler_for(topic) is None:
                self._strays.add(topic)
                self._unsubscribe([topic])

    def handler_for(self, topic: str) -> Handler | None:
        """Return a single handler for a topic. The broker sends one copy per overlapping filter."""
        with self._lock:
            entry = self._wanted.get(topic)
            if entry is None and (name := self._wild.find(topic)) is not None:
                entry = self._wanted[name]
            return None if entry is None else entry[0]

    def admit(self, received: ReceivedMessage) -> ReceivedMessage | None:
        """Return a message as its handler should see it, or None if it is repeated or stale."""
        with self._lock:
            topic = received.topic
            name = topic if topic in self._wanted else self._wild.find(topic)
            admitted = self._rereads.admit(name or "", received, self._clock())
            return None if admitted is None or self.is_stale(admitted) else admitted

    def is_stale(self, received: ReceivedMessage) -> bool:
        """Return whether a live message overtook this retained one after connecting (WIRE-026).

        The first time that happens for a filter, its retained messages are requested again.
        """
        if not self._awaiting_retained:
            return False
        with self._lock:
            if time.monotonic() > self._opened_at + _RETAINED_WITHIN_S:
                self._awaiting_retained.clear()
                self._stale.clear()
                return False
            topic = received.topic
            name = topic if topic in self._wanted else self._wild.find(topic)
            if name not in self._awaiting_retained or not self._stale.is_stale(received):
                return False
            if name not in self._rechecked:
                self._rechecked.add(name)
                self._stale.recheck(name, topic)
                self._send([name])
            return True

    def _find_wild(self, changed: Iterable[str]) -> None:
        if any(map(_has_wildcard, changed)):
            self._wild = _WildcardMatcher(filter(_has_wildcard, self._wanted))

    def _send(self, names: Sequence[str]) -> None:
        for name in names:
            # The retained message on a reply topic marks the end of a listing.
            is_state = _is_state_subscription(self._wanted[name][1]) and not name.startswith(
                _REPLIES
            )
            self._rereads.start(name, is_state=is_state, is_exact=not _has_wildcard(name))
        self._join(names)

    def _join(self, names: Sequence[str], *, retained: bool = True) -> None:
        for batch in _packets(names):
            filters = [(name, self._wanted[name][1]) for name in batch]
            if not retained:
                filters = [(name, _without_retained(options)) for name, options in filters]
            mid = self._subscribe(filters)
            if mid is not None:
                self._joining[mid] = batch

    def _leave(self, names: Sequence[str]) -> None:
        for batch in _packets(names):
            mid = self._unsubscribe(list(batch))
            if mid is not None:
                self._leaving[mid] = batch


class _WildcardMatcher:
    """Wildcard filters compiled into one regex, since every incoming message is matched."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = tuple(names)

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        """The regex, compiled on first use because a service adds dozens of filters in a row."""
        return re.compile("|".join(f"({_expression(name)})" for name in self.names), re.DOTALL)

    def find(self, topic: str) -> str | None:
        """Return the first filter that matches a topic, or None."""
        match = self._pattern.fullmatch(topic)
        return None if match is None or not match.lastindex else self.names[match.lastindex - 1]


def _is_state_subscription(options: SubscribeOptions) -> bool:
    """Return whether a subscription reads retained state, as opposed to requests or events."""
    wants_retained = options.retainHandling == options.RETAIN_SEND_ON_SUBSCRIBE
    return wants_retained and not options.retainAsPublished


def _without_retained(options: SubscribeOptions) -> SubscribeOptions:
    return SubscribeOptions(
        options.QoS,
        retainAsPublished=options.retainAsPublished,
        retainHandling=options.RETAIN_DO_NOT_SEND,
    )


def _has_wildcard(name: str) -> bool:
    """Return whether a filter has a wildcard or is shared, and so differs from its topics."""
    return has_wildcard(name) or name.startswith(_SHARED)


def _expression(name: str) -> str:
    """Convert an MQTT topic filter to a regular expression (MQTT 5.0, section 4.7)."""
    if name.startswith(_SHARED):  # The share name follows the prefix (section 4.8.2).
        name = name.split("/", 2)[-1]
    levels = name.removesuffix("/#").split("/")
    parts = [{"+": "[^/]*", "#": ".*"}.get(level, re.escape(level)) for level in levels]
    exclude_system = r"(?!\$)" if levels[0] in ("+", "#") else ""
    return exclude_system + "/".join(parts) + ("(?:/.*)?" if name.endswith("/#") else "")


def as_filter_list(topic_filters: str | Sequence[str]) -> Sequence[str]:
    """Wrap a single filter in a list, and return a sequence of filters unchanged."""
    return [topic_filters] if isinstance(topic_filters, str) else topic_filters


def _packets(names: Iterable[str]) -> Iterator[Sequence[str]]:
    filters = list(names)
    for start in range(0, len(filters), FILTERS_PER_PACKET):
        yield filters[start : start + FILTERS_PER_PACKET]


class OrderedAcks:
    """A queue that sends acknowledgements in the order the messages arrived ([MQTT-4.6.0-2]).

    Messages can finish on any thread and in any order: a fetched chunk immediately, an event after
    its commit. A broker may disconnect a client whose PUBACKs are out of order, so each one waits
    for those before it.
    """

    def __init__(self, send: Callable[[int], object]) -> None:
        """Store ``send``, the function that acknowledges a message by its packet ID."""
        self._send = send
        self._lock = threading.Lock()
        self._came: deque[int] = deque()
        self._unfinished: dict[int, int] = {}  # The number of messages, by packet ID.
        self._generation = 0

    def restart(self, generation: int) -> None:
        """Forget the previous connection's unacknowledged messages; the broker redelivers them."""
        with self._lock:
            self._generation = generation
            self._came.clear()
            self._unfinished.clear()

    def is_pending(self, mid: int) -> bool:
        """Return whether a message with this packet ID has arrived and is not acknowledged yet."""
        with self._lock:
            return mid in self._came

    def record_arrival(self, mid: int) -> None:
        """Record a message's position in the arrival order, which its ack must follow."""
        with self._lock:
            self._came.append(mid)
            self._unfinished[mid] = self._unfinished.get(mid, 0) + 1

    def finish(self, generation: int, mid: int) -> None:
        """Acknowledge a message once all earlier ones are, unless its connection was replaced."""
        with self._lock:
            if generation != self._generation:
                return
            if (count := self._unfinished.pop(mid, 0)) > 1:
                self._unfinished[mid] = count - 1
            while self._came and self._came[0] not in self._unfinished:
                self._send(self._came.popleft())
