"""An in-memory broker and session for tests, held to the same contract as the real ones."""

import hashlib
import itertools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError, PacketTooLargeError
from roost.chassis.mqtt.incoming import as_filter_list
from roost.chassis.packet_sizes import check_packet_size, packet_size
from roost.chassis.ports import AckToken, Handler, Progress, PublishCallback
from roost.chassis.received_message import ReceivedMessage
from roost.wire.blob import INLINE_LIMIT, MAX_BLOB_BYTES
from roost.wire.refusal import TOO_LARGE, RejectedError
from roost.wire.topic import matches


@dataclass(slots=True)
class _Subscription:
    handler: Handler
    retained: bool
    as_published: bool
    queued: bool


class MemoryBroker:
    """An in-memory broker that retains messages and delivers on the publisher's thread."""

    def __init__(self) -> None:
        self.retained: dict[str, Publish] = {}
        self.published: list[Publish] = []
        self._sessions: list[MemorySession] = []

    def session(self) -> "MemorySession":
        """Return a new client; ``start`` connects it."""
        session = MemorySession(self)
        self._sessions.append(session)
        return session

    def route(self, message: Publish) -> None:
        """Deliver a message to every session with a matching filter."""
        self.published.append(message)
        if message.retain and message.payload:
            self.retained[message.topic] = message
        elif message.retain:
            self.retained.pop(message.topic, None)
        for session in list(self._sessions):
            session.deliver(message)

    def forget(self) -> None:
        """Lose all retained messages, as a killed broker does."""
        self.retained.clear()


@dataclass(slots=True)
class _Unacknowledged:
    received: ReceivedMessage
    handler: Handler = field(repr=False)


class MemorySession:
    """A session on a MemoryBroker. ``drop`` simulates a lost connection; ``start`` reconnects."""

    def __init__(self, broker: MemoryBroker) -> None:
        self._broker, self.client_id = broker, f"client-{id(self)}"
        self._filters: dict[str, _Subscription] = {}
        self._earlier: dict[str, _Subscription] = {}
        self._mids = itertools.count(1)
        self._unacknowledged: dict[int, _Unacknowledged] = {}
        self._waiting: list[tuple[Publish, PublishCallback | None]] = []
        self._queued: list[Publish] = []
        self.generation = 0
        self.max_packet_bytes: int | None = None
        self._connected = False
        self.on_connected: Callable[[int], None] = lambda _generation: None
        self.on_disconnected: Callable[[], None] = lambda: None
        self.on_fatal: Callable[[str], None] = lambda _reason: None

    @property
    def connected(self) -> bool:
        """Whether the session is connected."""
        return self._connected

    def wait_connected(self, timeout_s: float) -> bool:  # noqa: ARG002 - never waits
        """Return whether the session is connected, without waiting."""
        return self._connected

    def start(self) -> None:
        """Connect, receive unacknowledged, retained and queued messages, and send pending ones."""
        self.generation += 1
        self._connected = True
        redeliveries = list(self._unacknowledged.values())
        self._unacknowledged.clear()
        for entry in redeliveries:
            self._hand_over(entry.received, entry.handler)
        for topic_filter in list(self._filters):
            self._send_retained(topic_filter)
        queued, self._queued = self._queued, []
        for message in queued:
            self.deliver(message)
        waiting, self._waiting = self._waiting, []
        for message, done in waiting:
            self.publish(message, done)
        self.on_connected(self.generation)

    def stop(self) -> None:
        """Disconnect cleanly."""
        self._connected = False

    def drop(self) -> None:
        """Simulate a lost connection."""
        self._connected = False
        self.on_disconnected()

    def subscribe(
        self,
        topic_filters: str | Sequence[str],
        handler: Handler,
        *,
        retained: bool = True,
        as_published: bool = False,
        queued: bool = True,
    ) -> None:
        """Subscribe now and after every reconnect."""
        for topic_filter in as_filter_list(topic_filters):
            previous = self._filters.get(topic_filter)
            if previous is not None and previous.handler != handler:
                self._earlier[topic_filter] = previous
            self._filters[topic_filter] = _Subscription(handler, retained, as_published, queued)
            if self._connected:
                self._send_retained(topic_filter)

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """Remove subscriptions, restoring any earlier handler as ``Subscriptions`` does."""
        for topic_filter in as_filter_list(topic_filters):
            self._filters.pop(topic_filter, None)
            if topic_filter in self._earlier:
                self._filters[topic_filter] = self._earlier.pop(topic_filter)
                if self._connected:
                    self._send_retained(topic_filter)

    def wait_subscribed(self, timeout_s: float, topic_filter: str | None = None) -> bool:  # noqa: ARG002 - never waits
        """Return True, because subscriptions take effect immediately."""
        return True

    def _send_retained(self, topic_filter: str) -> None:
        subscription = self._filters[topic_filter]
        if not subscription.retained:
            return
        for topic, message in list(self._broker.retained.items()):
            if matches(topic_filter, topic):
                self._hand_over(_received(message, retain=True), subscription.handler)

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish a message, or queue it until connected.

        Raises:
            ValueError: If the topic contains a wildcard, as in paho.
        """
        if {"+", "#"} & set(message.topic):
            raise ValueError(f"{message.topic!r} is not a valid topic")
        if not self._connected:
            self._waiting.append((message, done))
            return
        self._broker.route(message)
        if done is not None:
            done(None)

    def segments(self) -> None:
        """Return no TCP statistics, as there is no socket."""

    def too_large(self, message: Publish) -> str | None:
        """Return an error message if a message exceeds the broker's size limit, otherwise None."""
        return check_packet_size("", message, self.max_packet_bytes)

    def deliver(self, message: Publish) -> None:
        """Receive a message from the broker, if a filter matches it."""
        filters = self._filters.copy()  # Other threads may subscribe meanwhile.
        matching = [filter_ for filter_ in filters if matches(filter_, message.topic)]
        if not matching:
            return
        if not self._connected:
            if any(filters[filter_].queued for filter_ in matching):
                self._queued.append(message)
            return
        subscription = filters[message.topic if message.topic in matching else matching[0]]
        retain = subscription.as_published and message.retain
        self._hand_over(_received(message, retain=retain), subscription.handler)

    def _hand_over(self, received: ReceivedMessage, handler: Handler) -> None:
        mid = next(self._mids)
        self._unacknowledged[mid] = _Unacknowledged(received, handler)
        handler(received, AckToken(self.generation, mid, 1))

    def ack(self, token: AckToken) -> None:
        """Acknowledge a message, if it arrived on the current connection."""
        if token.generation == self.generation:
            self._unacknowledged.pop(token.mid, None)


def _received(message: Publish, *, retain: bool) -> ReceivedMessage:
    return ReceivedMessage(
        topic=message.topic,
        payload=message.payload,
        retain=retain,
        content_type=message.content_type,
        properties=message.properties,
        correlation=message.correlation,
        expiry_s=message.expiry_s,
    )


def _write(into: Path, body: bytes, progress: Progress | None) -> None:
    into.write_bytes(body)
    if progress is not None and len(body) > INLINE_LIMIT:
        progress(len(body), len(body))


@dataclass
class MemoryTransport:
    """A fake transport backed by dictionaries.

    Attributes:
        topics: Payloads by topic.
        blobs: Payloads by (owner, digest).
        sent: The published messages, in order.
        problem: An exception for the next ``send`` to raise, once.
        fetched: The requested topics and blobs, in order.
        waited: The timeout of each call, in order.
        limit: The maximum packet size in bytes, or None for no limit.
        away: Whether to simulate an unreachable broker.
    """

    topics: dict[str, bytes] = field(default_factory=dict)
    blobs: dict[tuple[str, str], bytes] = field(default_factory=dict)
    sent: list[Publish] = field(default_factory=list)
    problem: Exception | None = None
    fetched: list[str] = field(default_factory=list)
    waited: list[float] = field(default_factory=list)
    limit: int | None = None
    away: bool = False

    def offer(self, owner: str, body: bytes) -> str:
        """Store a blob and return its digest."""
        sha256 = hashlib.sha256(body).hexdigest()
        self.blobs[owner, sha256] = body
        return sha256

    def until(self, over: Callable[[], bool]) -> "MemoryTransport":  # noqa: ARG002 - never waits
        """Return this transport, which never waits and so needs no cancellation."""
        return self

    def fetch_topic(
        self,
        topic: str,
        into: Path,
        timeout_s: float,
        *,
        progress: Progress | None = None,
        link: bool = False,  # noqa: ARG002 - always copies
    ) -> None:
        """Write the payload that this fake transport holds for a topic to a file."""
        self._ask(topic, timeout_s)
        if self.away or topic not in self.topics:
            raise FetchTimeoutError(
                f"timed out after {timeout_s:.2g} s waiting for a message on {topic}"
            )
        _write(into, self.topics[topic], progress)

    def fetch_blob(
        self,
        owner: str,
        sha256: str,
        into: Path,
        timeout_s: float,
        max_bytes: int = MAX_BLOB_BYTES,
        *,
        progress: Progress | None = None,
    ) -> None:
        """Write a blob that this fake transport holds to a file."""
        self._ask(f"{owner}/{sha256}", timeout_s)
        body = None if self.away else self.blobs.get((owner, sha256))
        if body is None:
            raise FetchTimeoutError(
                f"timed out after {timeout_s:.2g} s waiting for blob {owner}/{sha256}"
            )
        if len(body) > max_bytes:
            raise RejectedError(TOO_LARGE, f"{len(body)} bytes, the limit is {max_bytes}")
        _write(into, body, progress)

    def packet_limit(self, timeout_s: float) -> int | None:  # noqa: ARG002 - never waits
        """Return ``limit``."""
        return self.limit

    def send(self, messages: Iterable[Publish], timeout_s: float) -> None:
        """Record the messages in ``sent``."""
        self.waited.append(timeout_s)
        if self.away:
            raise FetchTimeoutError(f"timed out after {timeout_s:.2g} s connecting to the broker")
        if self.problem is not None:
            problem, self.problem = self.problem, None
            raise problem
        for message in messages:
            size = packet_size("", message)
            if self.limit is not None and size > self.limit:
                raise PacketTooLargeError(
                    f"{message.topic}: {size} bytes, {self.limit} are allowed"
                )
            self.sent.append(message)

    def _ask(self, name: str, timeout_s: float) -> None:
        self.fetched.append(name)
        self.waited.append(timeout_s)
