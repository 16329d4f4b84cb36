"""The state of one client ID, which can outlive its connection (section 4.1)."""

import logging
import math
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from roost.site.broker.embedded.handshake import Handshake
from roost.site.broker.embedded.packets import DUPLICATE, PUBLISH, PUBREL, QOS, Message, frame

MAX_QUEUED_MESSAGES: Final = 1_000_000
_MAX_UNSENT_BYTES: Final = 8 * 1024**2
"""The bytes beyond a full write buffer after which messages wait even if the window has room."""
_MAX_PACKET_ID: Final = 0xFFFF
_log = logging.getLogger(__name__)


class Link(Protocol):
    """A client's network connection, which the router closes at its `deadline`."""

    deadline: float

    def flush(self) -> None:
        """Send the pending replies and messages."""

    def close(self, reason: int | None = None) -> None:
        """Close the connection, after sending the reason code if there is one."""


class Delivery(NamedTuple):
    """A message for one subscription.

    Attributes:
        flags: The QoS and retain bits of its packet.
        size: The estimated bytes of memory that it occupies in a queue.
    """

    message: Message
    flags: int
    subscription_id: bytes
    size: int


@dataclass(slots=True)
class QueueBudget:
    """The bytes that all sessions' queues together may occupy, and now occupy."""

    limit: int
    used: int = 0


class Session:
    """A client's subscriptions, queued and unacknowledged messages, and last will.

    Attributes:
        link: The connection, or None while the client is offline.
        options: The options of the latest connection.
        unreleased: The IDs of the client's QoS 2 messages that await their PUBREL.
        queued_bytes: The part of the budget that its queue occupies.
    """

    def __init__(self, options: Handshake, budget: QueueBudget) -> None:
        """Create an empty, offline session."""
        self.options, self._budget = options, budget
        self.link: Link | None = None
        self.offline_since = math.inf
        self.filters: set[str] = set()
        self.unreleased: set[bytes] = set()
        self._queue: deque[Delivery] = deque()
        self.queued_bytes = self._last_id = 0
        self._is_dropping = False
        self._in_flight: dict[bytes, Delivery | None] = {}  # None awaits a PUBCOMP.
        self._to_resend: dict[bytes, None] = {}

    def attach(self, link: Link, options: Handshake) -> None:
        """Continue on a new connection, which receives the unacknowledged packets first."""
        self.link, self.options, self.offline_since = link, options, math.inf
        self._to_resend = dict.fromkeys(self._in_flight)

    def enqueue(self, delivery: Delivery) -> None:
        """Queue a message, unless the queue is full, or it has QoS 0 and the client is offline."""
        if len(self._queue) >= MAX_QUEUED_MESSAGES:
            self._warn_once()
        elif self.link is not None or delivery.flags & QOS:
            self._queue.append(delivery)
            self._charge(delivery.size)

    def drop_newest(self) -> None:
        """Discard the last queued message, to free memory."""
        self._charge(-self._queue.pop().size)
        self._warn_once()

    def clear_queue(self) -> None:
        """Discard all queued messages, because the session ends."""
        self._queue.clear()
        self._charge(-self.queued_bytes)

    def _charge(self, size: int) -> None:
        self.queued_bytes += size
        self._budget.used += size

    def _warn_once(self) -> None:
        if not self._is_dropping:
            _log.warning(
                "the queue of client %r is full; dropping its messages", self.options.client_id
            )
        self._is_dropping = True

    def take_packets(self, now: float, room: int) -> Iterator[bytes]:
        """Yield the packets that fit into the client's window, in order.

        Args:
            now: The current time in seconds.
            room: The bytes after which QoS 0 messages wait, since no window limits them.
        """
        window, queue, in_flight = self.options.window, self._queue, self._in_flight
        while self._to_resend:
            if len(in_flight) - len(self._to_resend) >= window:
                return
            del self._to_resend[packet_id := next(iter(self._to_resend))]
            if (delivery := in_flight[packet_id]) is None:
                yield frame(PUBREL, packet_id)
            else:
                yield self._encode(delivery, packet_id, now, DUPLICATE)
        while queue and (
            len(in_flight) < window and room > -_MAX_UNSENT_BYTES
            if queue[0].flags & QOS
            else room > 0
        ):
            delivery = queue.popleft()
            self._charge(-delivery.size)
            if delivery.message.deadline >= now:
                packet_id = self._register(delivery) if delivery.flags & QOS else b""
                packet = self._encode(delivery, packet_id, now)
                room -= len(packet)
                yield packet
        if not queue:
            self._is_dropping = False

    def complete(self, packet_id: bytes) -> None:
        """Free the window slot of an acknowledged message."""
        self._in_flight.pop(packet_id, None)
        self._to_resend.pop(packet_id, None)

    def mark_received(self, packet_id: bytes) -> None:
        """Forget a QoS 2 message, but hold its window slot until the PUBCOMP."""
        if packet_id in self._in_flight:
            self._in_flight[packet_id] = None

    def _register(self, delivery: Delivery) -> bytes:
        while True:
            self._last_id = self._last_id % _MAX_PACKET_ID + 1
            if (packet_id := self._last_id.to_bytes(2)) not in self._in_flight:
                self._in_flight[packet_id] = delivery
                return packet_id

    def _encode(self, delivery: Delivery, packet_id: bytes, now: float, flags: int = 0) -> bytes:
        """Return a PUBLISH packet, or no bytes if it exceeds the client's size limit."""
        message = delivery.message
        fields = message.encoded_topic + packet_id
        if self.options.is_mqtt5:
            fields += message.encode_properties(now, delivery.subscription_id)
        packet = frame(PUBLISH | delivery.flags | flags, fields, message.payload)
        if len(packet) <= self.options.max_packet_bytes:
            return packet
        self.complete(packet_id)
        return b""
