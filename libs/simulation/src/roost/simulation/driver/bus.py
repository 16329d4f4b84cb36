"""In-memory message delivery between the components of one simulation."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.ports import AckToken, Handler, PublishCallback, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.settings import BrokerSettings
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection
from roost.wire.topic import matches

_TOKEN: Final = AckToken(generation=1, mid=0, qos=1)


def _prefix(topic_filter: str) -> str:
    return topic_filter.partition("+")[0].partition("/#")[0].removeprefix("#")


class MessageBus:
    """Topics with retained messages. Handlers run on the publisher's thread, so must not block.

    Attributes:
        lock: Orders all deliveries and subscriptions.
        retained: The retained messages by topic, oldest first.
        sessions: The open sessions.
        failure: The error that stopped a component, or None.
    """

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.retained: dict[str, ReceivedMessage] = {}
        self.sessions: list[BusSession] = []
        self.failure: BaseException | None = None

    def publish(self, message: Publish) -> None:
        """Deliver a message to all subscribers."""
        topic = message.topic
        details = message.content_type, message.properties, message.correlation
        received = ReceivedMessage(topic, message.payload, False, *details)  # noqa: FBT003 - live
        with self.lock:
            if message.retain:
                self.retained.pop(topic, None)
                if message.payload:
                    self.retained[topic] = replace(received, retain=True)
            handlers = [handler for session in self.sessions for handler in session.handlers(topic)]
        for handler in reversed(handlers):  # The services must see a launch before the launcher.
            handler(received, _TOKEN)

    def find_retained(self, topic_filter: str) -> list[ReceivedMessage]:
        """Return the retained messages that match a filter."""
        prefix = _prefix(topic_filter)
        with self.lock:
            topics = self.retained if prefix != topic_filter else self.retained.keys() & {prefix}
            return [
                self.retained[topic]
                for topic in topics
                if topic.startswith(prefix) and matches(topic_filter, topic)
            ]

    @contextmanager
    def reporting_failure(self) -> Iterator[None]:
        """Pass a background thread's error on to the connections that are waiting for it."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - a strategy may even call sys.exit
            self.failure = self.failure or error
            for session in self.sessions.copy():
                session.on_fatal(str(error))

    @contextmanager
    def connect(self) -> Iterator[BrokerConnection]:
        """Open a connection for the SDK."""
        with _BusConnection(self).opened() as connection:
            yield connection


class BusSession:
    """A `SessionPort` on a message bus. It is always connected."""

    max_packet_bytes: int | None = None
    generation = 1
    connected = True

    def __init__(self, bus: MessageBus, client_id: str) -> None:
        self._bus, self.client_id = bus, client_id
        self._filters: dict[str, tuple[str, list[Handler]]] = {}
        self.on_connected: Callable[[int], None] = lambda _generation: None
        self.on_disconnected: Callable[[], None] = lambda: None
        self.on_fatal: Callable[[str], None] = lambda _reason: None

    def start(self) -> None:
        """Start receiving messages."""
        with self._bus.lock:
            self._bus.sessions.append(self)
        self.on_connected(self.generation)

    def stop(self) -> None:
        """Stop receiving messages."""
        with self._bus.lock:
            self._bus.sessions.remove(self)

    def handlers(self, topic: str) -> set[Handler]:
        """Return the newest handler of each filter that matches a topic."""
        return {
            handlers[-1]
            for topic_filter, (prefix, handlers) in self._filters.items()
            if topic.startswith(prefix) and matches(topic_filter, topic)
        }

    def subscribe(
        self, topic_filters: str | Sequence[str], handler: Handler, **options: bool
    ) -> None:
        """Add subscriptions, and deliver their retained messages unless `retained` is False."""
        with self._bus.lock:
            for name in [topic_filters] if isinstance(topic_filters, str) else topic_filters:
                _, handlers = self._filters.setdefault(name, (_prefix(name), []))
                handlers[:] = [*(other for other in handlers if other != handler), handler]
                for message in self._bus.find_retained(name) if options.get("retained", 1) else ():
                    handler(message, _TOKEN)

    def unsubscribe(self, topic_filters: str | Sequence[str]) -> None:
        """Remove the newest handler of each filter."""
        with self._bus.lock:
            for name in [topic_filters] if isinstance(topic_filters, str) else topic_filters:
                prefix, handlers = self._filters.pop(name, ("", []))
                if handlers[:-1]:
                    self._filters[name] = prefix, handlers[:-1]

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Deliver a message, then call `done`."""
        self._bus.publish(message)
        if done is not None:
            done(None)

    def wait_connected(self, timeout_s: float) -> bool:  # noqa: ARG002
        """Return True."""
        return True

    def wait_subscribed(self, timeout_s: float, topic_filter: str | None = None) -> bool:  # noqa: ARG002
        """Return True, since subscriptions take effect immediately."""
        return True

    def too_large(self, message: Publish) -> str | None:  # noqa: ARG002
        """Return None, since there is no size limit."""
        return None

    def ack(self, token: AckToken) -> None:
        """Do nothing, since messages are never redelivered."""


class _BusConnection(BrokerConnection):
    """The SDK's connection to a message bus, which ignores the user's broker settings."""

    def __init__(self, bus: MessageBus) -> None:
        self._bus = bus
        super().__init__(BrokerSettings.model_construct())

    def _session(self, connection: str) -> SessionPort:
        return BusSession(self._bus, connection)

    def iter_retained(self, *topic_filters: str) -> Iterator[ReceivedMessage]:
        for topic_filter in topic_filters:
            yield from self._bus.find_retained(topic_filter)

    def next(self, timeout_s: float | None) -> ReceivedMessage | None:
        received = None if self._bus.failure else super().next(timeout_s)
        if (error := self._bus.failure) is not None:
            raise RoostError(f"the simulation stopped: {error}") from error
        return received

    def _on_fatal(self, reason: str) -> None:
        self._inbox.put(ReceivedMessage(reason))  # This wakes `next`.
