"""Tracking of outgoing messages, from ``publish`` until the broker responds."""

import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

import paho.mqtt.client as paho
from paho.mqtt.enums import MQTTErrorCode
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.effects import Publish
from roost.chassis.errors import PublishDenial
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.client import Client
from roost.chassis.mqtt.packets import ExpiringProperties, publish_properties
from roost.chassis.packet_sizes import check_packet_size
from roost.chassis.ports import PublishCallback
from roost.wire.service_messages import MAX_DENIED_TOPICS

_NOT_AUTHORIZED = 135

Prepared: TypeAlias = tuple[Publish, Properties | None]
"""A message and its MQTT properties, which track its remaining lifetime."""


class OutgoingMessages:
    """A thread-safe QoS 1 publisher for one connection.

    Attributes:
        max_packet_bytes: The broker's packet size limit, or None if unlimited or not yet known.
        denied_topics: The first topics whose last message the broker's ACL denied.
    """

    def __init__(
        self, client: Client, client_id: str, prefix: str, clock: Callable[[], float]
    ) -> None:
        """Install the client's publish and expiry callbacks.

        Args:
            client: The MQTT client.
            client_id: The client ID, for log messages.
            prefix: The prefix for all topics.
            clock: A monotonic clock in seconds that includes time spent suspended.
        """
        self._client, self._prefix, self._clock = client, prefix, clock
        self._log = get_logger(client_id=client_id)
        self.max_packet_bytes: int | None = None
        self.denied_topics: set[str] = set()
        self.reset()
        client.on_publish = self._on_publish
        client.on_expired = self._on_expired

    def reset(self) -> None:
        """Discard queued messages and pending confirmations, so that nothing is resent."""
        self._confirmations = PublishConfirmations()
        self._queue = SendQueue(self._send)

    def publish(self, message: Publish, done: PublishCallback | None) -> None:
        """Publish a message. See ``Session.publish``."""
        reason = self.too_large(message)
        if reason is not None:
            self._log.error("publish.too_large", why=reason)
            if done is not None:
                done(reason)
            return
        expires = message.expiry_s is not None
        properties = (
            ExpiringProperties(message, self._clock) if expires else publish_properties(message)
        )
        prepared = (message, properties)
        if done is None:
            self._send(prepared, None)
        elif self._queue or not self._send(prepared, done):
            self._queue.put(prepared, done)

    def _send(self, prepared: Prepared, done: PublishCallback | None) -> bool:
        """Pass a message to paho. Return False if its queue is full."""
        message, properties = prepared
        info = self._client.publish(
            self._prefix + message.topic,
            message.payload,
            qos=1,
            retain=message.retain,
            properties=properties,
        )
        if info.rc == MQTTErrorCode.MQTT_ERR_QUEUE_SIZE:
            return False
        if info.rc in (MQTTErrorCode.MQTT_ERR_SUCCESS, MQTTErrorCode.MQTT_ERR_NO_CONN):
            self._confirmations.expect(info.mid, partial(self._confirmed, message.topic, done))
        elif done is not None:
            done(f"{message.topic}: {paho.error_string(info.rc)}")
        return True

    def _confirmed(self, topic: str, done: PublishCallback | None, problem: str | None) -> None:
        if not isinstance(problem, PublishDenial):
            self.denied_topics.discard(topic)
        elif len(self.denied_topics) < MAX_DENIED_TOPICS:
            self.denied_topics.add(topic)
        if done is not None:
            done(problem and type(problem)(f"{topic}: {problem}"))

    def too_large(self, message: Publish) -> str | None:
        """Return an error message if a message exceeds the broker's size limit, otherwise None."""
        return check_packet_size(self._prefix, message, self.max_packet_bytes)

    def _on_publish(
        self,
        _client: paho.Client,
        _userdata: Any,
        mid: int,
        reason: ReasonCode,
        _properties: Properties | None,
    ) -> None:
        kind = PublishDenial if reason.value == _NOT_AUTHORIZED else str
        self._answered(mid, kind(f"the broker refused it: {reason}") if reason.is_failure else None)

    def _on_expired(self, mid: int) -> None:
        self._log.info("publish.expired", why="the message expired before it could be sent")
        self._answered(mid, None)

    def _answered(self, mid: int, problem: str | None) -> None:
        self._confirmations.resolve(mid, problem)
        self._queue.flush()


class PublishConfirmations:
    """A thread-safe dispatcher of the broker's publish acknowledgements to their callbacks.

    The network thread may get a response before the publishing thread knows the packet ID, so
    early responses are buffered.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: dict[int, PublishCallback] = {}
        self._early: dict[int, str | None] = {}

    def expect(self, mid: int, done: PublishCallback) -> None:
        """Call ``done`` when the broker responds to a publish, or now if it already has."""
        with self._lock:
            if mid not in self._early:
                self._waiting[mid] = done
                return
            problem = self._early.pop(mid)
        done(problem)

    def resolve(self, mid: int, problem: str | None) -> None:
        """Record the broker's response to a publish: None if it was accepted, else the error."""
        with self._lock:
            done = self._waiting.pop(mid, None)
            if done is None:
                self._early[mid] = problem
                return
        done(problem)


class SendQueue:
    """A thread-safe overflow queue for messages that did not fit in paho's queue."""

    def __init__(self, send: Callable[[Prepared, PublishCallback], bool]) -> None:
        """Store the send function, which returns False if paho's queue is full."""
        self._send = send
        self._waiting: deque[tuple[Prepared, PublishCallback]] = deque()
        self._sending = threading.Lock()

    def __bool__(self) -> bool:
        """Return whether any messages are waiting. New messages must queue behind them."""
        return bool(self._waiting)

    def put(self, message: Prepared, done: PublishCallback) -> None:
        """Queue a message and try to send it."""
        self._waiting.append((message, done))
        self.flush()

    def flush(self) -> None:
        """Send queued messages in order until paho's queue is full.

        If another thread is already sending, return and let it recheck the queue. Waiting for it
        could deadlock, because the network thread calls this while holding paho's lock.
        """
        has_room = True
        while has_room and self._waiting and self._sending.acquire(blocking=False):
            try:
                has_room = not self._waiting or self._send_first(*self._waiting[0])
            finally:
                self._sending.release()

    def _send_first(self, message: Prepared, done: PublishCallback) -> bool:
        try:
            if not self._send(message, done):
                return False
        except Exception as error:  # noqa: BLE001 - it would kill the network thread
            done(repr(error))
        self._waiting.popleft()
        return True
