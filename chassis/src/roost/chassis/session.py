"""One MQTT 5 connection: resubscribes, acknowledges by hand, backs off with jitter.

The broker keeps the session while this side is away (``session_expiry_s``), but nothing relies
on that: after every connect all filters are subscribed again, and the ``connected`` callback
lets owners publish their retained topics again. All callbacks run on paho's network thread, but
for answers that are known before ``publish`` returns.
"""

import random
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.broker_faults import Fault, FaultFinder, Silence, find_old_broker, in_words
from roost.chassis.client import (
    Client,
    keep_to_limits,
    leave,
    make_client,
    send_at_once,
    session_expiry,
)
from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.errors import TrustUnusable
from roost.chassis.incoming import AckOrder
from roost.chassis.local_network import probe_permission
from roost.chassis.logs import get_logger
from roost.chassis.outgoing import Outgoing
from roost.chassis.packet_loss import Segments, count_segments
from roost.chassis.packets import received_from
from roost.chassis.ports import Done, Token
from roost.chassis.session_base import SessionBase
from roost.chassis.settings import BrokerSettings
from roost.chassis.tls import trust_as_well, why_distrusted, why_silent

SESSION_EXPIRY_S: Final = 86_400
MIN_BACKOFF_S: Final = (0.1, 0.5)
MAX_BACKOFF_S: Final = (15.0, 30.0)
_NO_CONNECTION: Final = 0  # they are counted from 1


class Session(SessionBase):
    """One MQTT 5 connection that comes back by itself.

    Attributes:
        fault: Why there is no point in going on; None: there is.
        on_refused: Hears why the broker refused the connection, which is tried again; None: that
            is fatal, unless it passes by itself.
        on_forbidden: Hears of each filter whose messages the broker does not send, and why.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        client_id: str,
        *,
        rng: random.Random,
        will: Publish | None = None,
        clean: bool = False,
        expiry_s: int = SESSION_EXPIRY_S,
        resends: bool = True,
        clock: Callable[[], float] = boot_time,
    ) -> None:
        """Prepare the connection; ``start`` opens it.

        Args:
            settings: Where the broker is and how to speak to it.
            client_id: Stable over restarts, unless ``clean``.
            rng: Source of the backoff's jitter.
            will: What the broker publishes when this side vanishes.
            clean: True: no session survives; for short-lived clients.
            expiry_s: For so long the broker keeps the session while this side is away.
            resends: False: what a lost connection left unanswered is forgotten, and nobody hears
                of it. For who publishes again by himself, as everything then comes twice.
            clock: Seconds, running evenly and through suspensions too.
        """
        super().__init__(self._send_subscribe, self._send_unsubscribe)
        self._prefix = settings.topic_prefix
        self._settings = settings
        self._client_id = client_id
        self._clean, self._expiry_s = clean, 0 if clean else expiry_s
        self._resends, self._clock = resends, clock
        self._log = get_logger(client_id=client_id)
        self._acks = AckOrder(lambda mid: self._client.ack(mid, 1))
        self._faults = FaultFinder(client_id)
        self._silence = Silence(lambda: find_old_broker(settings, client_id), self._tell_silence)
        self._distrust: str | None = None
        self._blocked: str | None = None
        self.fault: Fault | None = None
        self.on_refused: Callable[[str], None] | None = None
        self.on_forbidden: Callable[[str, str], None] = lambda _topic_filter, _reason: None
        self._client = self._make_client(rng, will)
        self._outgoing = Outgoing(self._client, client_id, self._prefix, clock)

    def leave(self, will: Publish) -> None:
        """Change what the broker publishes when this side vanishes.

        It takes that with a connection only, so a new one is opened. Not for paho's own thread.
        """
        leave(self._client, self._prefix, will)
        if self._client.socket() is not None:  # it may have told the broker the old one already
            self.stop()
            self.start()

    def _make_client(self, rng: random.Random, will: Publish | None) -> Client:
        username = self._settings.username
        client = make_client(self._settings, self._client_id, username=username, will=will)
        client.resends = self._resends
        client.reconnect_delay_set(
            rng.uniform(*MIN_BACKOFF_S),  # type: ignore[arg-type] # seconds; fractions work
            rng.uniform(*MAX_BACKOFF_S),  # type: ignore[arg-type]
        )
        client.on_connect = self._on_connect
        client.on_connect_fail = self._on_connect_fail
        client.on_disconnect = self._on_disconnect
        client.on_socket_open = self._on_socket_open
        client.on_message = lambda _client, _userdata, message: self.came(message)
        client.on_subscribe = self._on_subscribe
        client.on_unsubscribe = lambda _client, _userdata, mid, *_: self._subscriptions.left(mid)
        return client

    def start(self) -> None:
        """Open the connection, and keep it open until ``stop``."""
        self._client.connect_async(
            self._settings.host,
            self._settings.port,
            keepalive=self._settings.keepalive_s,
            clean_start=self._clean,
            properties=session_expiry(self._expiry_s),
        )
        self._client.loop_start()

    def stop(self) -> None:
        """Say goodbye (no last will is sent) and end the network thread."""
        self._client.disconnect()
        with suppress(AttributeError):  # paho's thread ended between its look and its wait
            self._client.loop_stop()
        self._silence.over()  # last: until then another connection may be opened
        # paho would keep its wake-up sockets open until it is garbage collected.
        self._client._reset_sockets()  # noqa: SLF001

    @property
    def username(self) -> str | None:
        """As whom it connects."""
        return self._settings.username

    @property
    def peer(self) -> tuple[str, int] | None:
        """The broker's address and port, wherever it was found, while it is connected."""
        sock = self._client.socket() if self.connected else None
        try:
            found = sock.getpeername() if isinstance(sock, socket.socket) else None
        except OSError:  # it has just ended
            return None
        return None if found is None else (str(found[0]), int(found[1]))

    def segments(self) -> Segments | None:
        """Return the connection's TCP counters; None if there are none."""
        sock = self._client.socket() if self.connected else None
        return count_segments(sock) if isinstance(sock, socket.socket) else None

    def wait_subscribed(self, timeout_s: float) -> bool:
        """Wait until the broker has answered all changes of subscriptions; False: not in time.

        Without a connection there is nothing to wait for: the next one begins with them.
        """
        return self._subscriptions.wait_answered(timeout_s)

    def _send_subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> int | None:
        told = [(self._prefix + name, options) for name, options in filters]
        return self._client.subscribe(told)[1]

    def _send_unsubscribe(self, filters: list[str]) -> int | None:
        return self._client.unsubscribe([self._prefix + name for name in filters])[1]

    def publish(self, message: Publish, done: Done | None = None) -> None:
        """Publish with QoS 1; while disconnected it waits in memory.

        Its expiry counts from now. What has expired before it could be sent is dropped.

        Args:
            message: What to publish.
            done: Called when the broker acknowledged or refused it, when it expired, or when it
                is larger than the broker allows.
        """
        self._outgoing.publish(message, done)

    def too_large(self, message: Publish) -> str | None:
        """Say by how much a message is larger than the broker takes; None: it is not."""
        return self._outgoing.too_large(message)

    @property
    def max_packet_bytes(self) -> int | None:
        """What the broker takes; None: anything, or it is not known yet."""
        return self._outgoing.max_packet_bytes

    @max_packet_bytes.setter
    def max_packet_bytes(self, limit: int | None) -> None:
        self._outgoing.max_packet_bytes = limit

    def ack(self, token: Token) -> None:
        """Acknowledge a message; nothing happens if its connection is gone."""
        if token.qos:
            self._acks.finish(token.generation, token.mid)

    def _on_connect(
        self,
        _client: paho.Client,
        _userdata: Any,
        _flags: paho.ConnectFlags,
        reason: ReasonCode,
        properties: Properties | None,
    ) -> None:
        self._silence.over()
        if reason.is_failure:
            said = in_words(reason, properties)
            self._log.error("broker.refused", reason=said)
            if self.on_refused is None:
                self._give_up(self._faults.refused(reason, properties))
            else:
                self.on_refused(said)
            return
        if self._give_up(self._faults.accepted(self._clock(), properties)):
            return
        self.max_packet_bytes = keep_to_limits(self._client, properties)
        if not self._resends:
            self._outgoing.forget()
        self.generation += 1
        self._acks.restart(self.generation)
        self._subscriptions.opened()
        self._connected.set()
        self._log.info("broker.connected", generation=self.generation)
        self.on_connected(self.generation)

    def _give_up(self, fault: Fault | None) -> bool:
        """Tell why there is no point in going on; False: there is."""
        if fault is None:
            return False
        self.fault = fault
        self.on_fatal(fault.why)
        return True

    def _on_socket_open(self, client: paho.Client, userdata: Any, sock: Any) -> None:
        send_at_once(client, userdata, sock)
        self._silence.begin()

    def _tell_silence(self, fault: Fault | None) -> None:
        if not self._give_up(fault):
            why = why_silent(self._settings)
            self._log.warning("broker.silent", broker=self._settings.broker, why=why)

    def _on_connect_fail(self, _client: paho.Client, _userdata: Any) -> None:
        self._silence.over()
        self._log.debug("broker.unreachable", host=self._settings.host, port=self._settings.port)
        if self._blocked is None and not self._settings.is_looked_for:
            self._blocked = probe_permission(self._settings.host, self._settings.port)
            if self._blocked is not None:
                self._log.error("broker.blocked", why=self._blocked)
        try:
            problem = why_distrusted(self._settings)
            if problem is None and self._settings.tls and self._settings.ca_file is not None:
                trust_as_well(self._settings.ca_file)  # somebody may have replaced it
        except (TrustUnusable, OSError) as unusable:
            problem = str(unusable)
        if problem is not None and problem != self._distrust:
            self._log.error("broker.distrusted", why=problem)
        self._distrust = problem

    def _on_disconnect(
        self,
        _client: paho.Client,
        _userdata: Any,
        flags: paho.DisconnectFlags,
        reason: ReasonCode,
        properties: Properties | None,
    ) -> None:
        was_connected = self._connected.is_set()
        self._connected.clear()
        self._acks.restart(_NO_CONNECTION)
        self._subscriptions.closed()
        if not was_connected:
            return
        said = reason if flags.is_disconnect_packet_from_server else None
        self._give_up(self._faults.ended(self._clock(), said))
        if reason.is_failure:
            why = "connection lost" if said is None else in_words(said, properties)
            self._log.warning("broker.disconnected", reason=why)
        self.on_disconnected()

    def came(self, message: paho.MQTTMessage) -> None:
        """Hand a message over to whoever subscribed to it."""
        token = Token(self.generation, message.mid, message.qos)
        if token.qos:
            self._acks.came(token.mid)
        received = received_from(message, self._prefix)
        handler = None if received is None else self._subscriptions.handler(received.topic)
        if received is not None and handler is not None:
            handler(received, token)
            return
        # Not acknowledged, it would hold up all that came after it.
        self.ack(token)
        self._log.debug("message.unexpected", topic=message.topic)
        if received is not None:
            self._subscriptions.stray(received.topic)

    def _on_subscribe(
        self,
        _client: paho.Client,
        _userdata: Any,
        mid: int,
        reasons: list[ReasonCode],
        _properties: Properties | None,
    ) -> None:
        for topic, reason in zip(self._subscriptions.asked(mid), reasons, strict=False):
            if reason.is_failure:
                self._log.error("subscription.refused", topic=topic, reason=str(reason))
                self.on_forbidden(topic, str(reason))
        self._subscriptions.joined(mid)
