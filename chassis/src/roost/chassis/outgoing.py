"""Messages on their way to the broker, from ``publish`` until they are answered."""

import threading
from collections import deque
from collections.abc import Callable
from typing import Any, TypeAlias

import paho.mqtt.client as paho
from paho.mqtt.enums import MQTTErrorCode
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.client import Client
from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.packets import Expiring, publish_properties, too_large
from roost.chassis.ports import Done

Prepared: TypeAlias = tuple[Publish, Properties | None]
"""A message, and its properties, which know since when it waits."""


class Outgoing:
    """Publishes over one connection with QoS 1; used by any thread.

    Attributes:
        max_packet_bytes: What the broker takes; None: anything, or it is not known yet.
    """

    def __init__(
        self, client: Client, client_id: str, prefix: str, clock: Callable[[], float]
    ) -> None:
        """Take over the client's answers to what is published.

        Args:
            client: The connection.
            client_id: For the log.
            prefix: Goes before all topics.
            clock: Seconds, running evenly and through suspensions too.
        """
        self._client, self._prefix, self._clock = client, prefix, clock
        self._log = get_logger(client_id=client_id)
        self.max_packet_bytes: int | None = None
        self.forget()
        client.on_publish = self._on_publish
        client.on_expired = self._on_expired

    def forget(self) -> None:
        """Await no answers any more: what was published is not sent again."""
        self._confirmations = Confirmations()
        self._queue = SendQueue(self._send)

    def publish(self, message: Publish, done: Done | None) -> None:
        """Publish as ``Session.publish`` says."""
        reason = self.too_large(message)
        if reason is not None:
            self._log.error("publish.too_large", why=reason)
            if done is not None:
                done(reason)
            return
        expires = message.expiry_s is not None
        properties = Expiring(message, self._clock) if expires else publish_properties(message)
        prepared = (message, properties)
        if done is None:
            self._send(prepared, None)
        elif self._queue or not self._send(prepared, done):
            self._queue.put(prepared, done)

    def _send(self, prepared: Prepared, done: Done | None) -> bool:
        """Hand a message to paho; False: its queue is full."""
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
            self._confirmations.expect(info.mid, _about(message.topic, done))
        elif done is not None:
            done(f"{message.topic}: {paho.error_string(info.rc)}")
        return True

    def too_large(self, message: Publish) -> str | None:
        """Say by how much a message is larger than the broker takes; None: it is not."""
        return too_large(self._prefix, message, self.max_packet_bytes)

    def _on_publish(
        self,
        _client: paho.Client,
        _userdata: Any,
        mid: int,
        reason: ReasonCode,
        _properties: Properties | None,
    ) -> None:
        self._answered(mid, f"the broker refused it: {reason}" if reason.is_failure else None)

    def _on_expired(self, mid: int) -> None:
        self._log.info("publish.expired", why="it waited for the broker longer than it was valid")
        self._answered(mid, None)

    def _answered(self, mid: int, problem: str | None) -> None:
        self._confirmations.came(mid, problem)
        self._queue.go_on()


class Confirmations:
    """Brings answers to those who wait; used by any thread.

    The network thread may have the answer before the publishing one knows the packet id to wait
    for, so an early answer is kept.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: dict[int, Done] = {}
        self._early: dict[int, str | None] = {}

    def expect(self, mid: int, done: Done | None) -> None:
        """Call ``done`` when the message with this packet id is answered, or has been."""
        with self._lock:
            if mid not in self._early:
                self._waiting[mid] = done or _ignore
                return
            problem = self._early.pop(mid)
        if done is not None:
            done(problem)

    def came(self, mid: int, problem: str | None) -> None:
        """Take an answer: None if the broker has the message, else what is wrong."""
        with self._lock:
            done = self._waiting.pop(mid, None)
            if done is None:
                self._early[mid] = problem
                return
        done(problem)


class SendQueue:
    """Messages that found paho's own queue full, and wait for room; used by any thread."""

    def __init__(self, send: Callable[[Prepared, Done], bool]) -> None:
        """Send by this function, which tells whether there was room."""
        self._send = send
        self._waiting: deque[tuple[Prepared, Done]] = deque()
        self._sending = threading.Lock()

    def __bool__(self) -> bool:
        """Whether any wait: who comes now goes behind them."""
        return bool(self._waiting)

    def put(self, message: Prepared, done: Done) -> None:
        """Let a message wait."""
        self._waiting.append((message, done))
        self.go_on()

    def go_on(self) -> None:
        """Send in order, as far as there is room.

        Who finds another thread at it leaves it to that one, which looks again afterwards: to wait
        for it would be a deadlock, for the network thread comes here with paho's own lock.
        """
        has_room = True
        while has_room and self._waiting and self._sending.acquire(blocking=False):
            try:
                has_room = not self._waiting or self._send_first(*self._waiting[0])
            finally:
                self._sending.release()

    def _send_first(self, message: Prepared, done: Done) -> bool:
        try:
            if not self._send(message, done):
                return False
        except Exception as error:  # noqa: BLE001 - it would end the network thread
            done(repr(error))
        self._waiting.popleft()
        return True


def _about(topic: str, done: Done | None) -> Done | None:
    """Have whoever waits for an answer told what it is about, if it is a refusal."""
    if done is None:
        return None
    return lambda problem: done(problem and f"{topic}: {problem}")


def _ignore(_problem: str | None) -> None:
    """Nobody waits for this answer."""
