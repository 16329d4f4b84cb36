"""An MQTT 5 connection with resubscription, manual acks and jittered reconnect backoff.

The broker keeps the session while the client is offline (``expiry_s``), but nothing relies on
that: every connect resubscribes all filters, and the ``on_connected`` callback lets publishers
republish their retained topics. All callbacks run on paho's network thread, except for results
that are known before ``publish`` returns.
"""

import random
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from paho.mqtt.subscribeoptions import SubscribeOptions
from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.errors import TLSConfigError
from roost.chassis.logs import get_logger
from roost.chassis.mqtt.broker_faults import (
    BrokerFault,
    BrokerFaultClassifier,
    ResponseWatchdog,
    detect_mqtt3_broker,
    format_reason,
)
from roost.chassis.mqtt.client import (
    Client,
    apply_broker_limits,
    disable_nagle,
    make_client,
    session_expiry_properties,
    set_will,
)
from roost.chassis.mqtt.incoming import OrderedAcks
from roost.chassis.mqtt.macos_permission import probe_permission
from roost.chassis.mqtt.outage_log import OutageLog
from roost.chassis.mqtt.outgoing import OutgoingMessages
from roost.chassis.mqtt.packet_loss import TcpSegmentCounts, count_segments
from roost.chassis.mqtt.packets import from_paho_message
from roost.chassis.mqtt.redacted_copies import make_redacted_copies
from roost.chassis.mqtt.session_base import SessionBase
from roost.chassis.mqtt.subscription_retries import UNSPECIFIED_ERROR
from roost.chassis.mqtt.tls import add_trusted_cas, diagnose_no_response, diagnose_tls_failure
from roost.chassis.network.graceful_close import await_broker_close
from roost.chassis.ports import SUBSCRIBE_TIMEOUT_S, AckToken, PublishCallback
from roost.chassis.settings import BrokerSettings
from roost.wire.service_messages import OPTIONAL_TOPICS
from roost.wire.topic import Topic

SESSION_EXPIRY_S: Final = 86_400
MIN_BACKOFF_S: Final = (0.1, 0.5)
MAX_BACKOFF_S: Final = (15.0, 30.0)
_NO_CONNECTION: Final = 0  # Generations start at 1.


class Session(SessionBase):
    """An MQTT 5 connection that reconnects automatically.

    Attributes:
        client_id: The MQTT client ID, without the topic prefix.
        fault: The fatal broker fault, or None if there is none.
        is_resumed: Whether the broker still had the session at the last connect.
        deliveries: The number of QoS 1 messages received, including those without a handler.
        on_refused: Called with the reason when the broker refuses the connection, which is then
            retried. If None, a refusal is fatal unless it is transient.
        reconnect_delay_s: Returns the shortest wait before reconnecting, when a connection is lost.
        on_forbidden: Called with the filter and reason for each rejected subscription.
        redacted_topics: The topics whose messages are also published as redacted copies.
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
        port_retry_s: float | None = None,
        clock: Callable[[], float] = boot_time,
    ) -> None:
        """Prepare the connection; ``start`` opens it.

        Args:
            settings: The broker's address and connection settings.
            client_id: The MQTT client ID. It must be stable across restarts, unless ``clean``.
            rng: The source of backoff jitter.
            will: The last will, which the broker publishes if the client disappears.
            clean: Whether to discard the session on disconnect, for short-lived clients.
            expiry_s: How long the broker keeps the session while the client is offline.
            resends: If False, messages left unacknowledged by a lost connection are dropped without
                a callback. This avoids duplicates for callers that republish by themselves.
            port_retry_s: The wait between attempts while the broker's port is closed, as during
                its restart. If None, the wait grows as after any other failure.
            clock: A monotonic clock in seconds that includes time spent suspended.
        """
        super().__init__(self._send_subscribe, self._send_unsubscribe)
        self._prefix = settings.topic_prefix
        self._settings = settings
        self.client_id = client_id
        self._clean, self._expiry_s = clean, 0 if clean else expiry_s
        self._resends, self._port_retry_s, self._clock = resends, port_retry_s, clock
        self._log = get_logger(client_id=client_id)
        self._acks = OrderedAcks(lambda mid: self._client.ack(mid, 1))
        self._faults = BrokerFaultClassifier(client_id, holds_lease=settings.holds_lease)
        self._silence = ResponseWatchdog(
            lambda: detect_mqtt3_broker(settings, client_id), self._on_no_response
        )
        self._outages = OutageLog(client_id, f"{settings.host}:{settings.port}", clock)
        self._initial_subscribes: set[int] = set()
        self._is_stopping = False
        self._has_will = will is not None
        self._distrust: str | None = None
        self._blocked: str | None = None
        self.fault: BrokerFault | None = None
        self.on_refused: Callable[[str], None] | None = None
        self.on_forbidden: Callable[[str, str], None] = lambda _topic_filter, _reason: None
        self.reconnect_delay_s: Callable[[], float] = float
        self.redacted_topics: Sequence[Topic] = ()
        self._probed: str | None = None
        self.deliveries = 0
        self.probe_delivered = self.is_resumed = False
        self._client = self._make_client(rng, will)
        self._outgoing = OutgoingMessages(self._client, client_id, self._prefix, clock)
        self.max_packet_bytes = settings.max_packet_bytes

    def set_will(self, will: Publish) -> None:
        """Change the last will.

        A will can only be set when connecting, so this reconnects. Do not call it on paho's thread.
        """
        set_will(self._client, self._prefix, will)
        self._has_will = True
        if self._client.socket() is not None:  # The old will may already have been sent.
            self.stop()
            self.start()

    def _make_client(self, rng: random.Random, will: Publish | None) -> Client:
        username = self._settings.username
        client = make_client(self._settings, self.client_id, username=username, will=will)
        client.resends = self._resends
        self._backoff_s = rng.uniform(*MIN_BACKOFF_S), rng.uniform(*MAX_BACKOFF_S)
        client.reconnect_delay_set(*self._backoff_s)  # type: ignore[arg-type] # fractions work
        client.on_connect = self._on_connect
        client.on_connect_fail = self._on_connect_fail
        client.on_disconnect = self._on_disconnect
        client.on_socket_open = self._on_socket_open
        client.on_message = lambda _client, _userdata, message: self.dispatch_message(message)
        client.on_tick = self._subscriptions.tick
        client.on_subscribe = self._on_subscribe
        client.on_unsubscribe = lambda _client, _userdata, mid, *_: self._subscriptions.on_unsuback(
            mid
        )
        return client

    def start(self) -> None:
        """Open the connection, and keep it open until ``stop``."""
        self._is_stopping = False
        self._client.on_socket_close = None
        self._client.connect_async(
            self._settings.host,
            self._settings.port,
            keepalive=self._settings.keepalive_s,
            clean_start=self._clean,
            properties=session_expiry_properties(self._expiry_s),
        )
        self._client.loop_start()

    def stop(self) -> None:
        """Disconnect cleanly, without triggering the last will, and stop the network thread."""
        self._is_stopping = True
        if self._has_will and self._client.is_connected():
            self._client.on_socket_close = await_broker_close
        self._client.release_messages()
        self._client.disconnect()
        with suppress(AttributeError):  # paho's thread may exit between its check and its join.
            self._client.loop_stop()
        self._silence.cancel()  # Do this last: a new connection may open until the loop stops.
        # paho would keep its wake-up sockets open until it is garbage collected.
        self._client._reset_sockets()  # noqa: SLF001

    @property
    def username(self) -> str | None:
        """The username used to connect."""
        return self._settings.username

    @property
    def peer(self) -> tuple[str, int] | None:
        """The broker's address and port (as configured, in a tunnel); None while disconnected."""
        if self.connected and self._settings.tunnel is not None:
            return self._settings.host, self._settings.port
        sock = self._client.socket() if self.connected else None
        try:
            address = sock.getpeername() if isinstance(sock, socket.socket) else None
        except OSError:  # The connection just closed.
            return None
        return None if address is None else (str(address[0]), int(address[1]))

    def segments(self) -> TcpSegmentCounts | None:
        """Return the counts of sent and retransmitted TCP segments, or None if unavailable."""
        sock = self._client.socket() if self.connected else None
        return count_segments(sock) if isinstance(sock, socket.socket) else None

    def _send_subscribe(self, filters: list[tuple[str, SubscribeOptions]]) -> int | None:
        prefixed = [(self._prefix + name, options) for name, options in filters]
        return self._client.subscribe(prefixed)[1]

    def _send_unsubscribe(self, filters: list[str]) -> int | None:
        return self._client.unsubscribe([self._prefix + name for name in filters])[1]

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Publish at QoS 1, queueing the message in memory while disconnected.

        Its expiry counts from now. A message that expires before it can be sent is dropped.

        Args:
            message: The message to publish.
            done: Called when the broker acknowledges or rejects the message, when it expires, or
                if it exceeds the broker's size limit.
        """
        for copy in make_redacted_copies(self.redacted_topics, message):
            # It goes first, so that ``done`` covers it. A callback makes it wait in a full queue.
            self._outgoing.publish(copy, lambda _problem: None)
        self._outgoing.publish(message, done)

    def batch_writes(self) -> AbstractContextManager[None]:
        """Return a context whose messages and acknowledgements are sent together at its end."""
        return self._client.batch_writes()

    def probe_read_access(self, topic: str) -> None:
        """Request a topic's retained message once, and set `probe_delivered` if it arrives.

        A denial is not an error.
        """
        self._probed, self.probe_delivered = topic, False
        if topic not in self._held:
            self._subscribe_packet([(topic, SubscribeOptions(qos=0))])
            self._unsubscribe_packet([topic])

    def round_trip(self, timeout_s: float) -> bool:
        """Wait for the broker's response to a packet that follows all earlier ones.

        It needs a subscription, and no permission. Return False on a timeout or a disconnect.
        """
        generation = self.generation
        return self._subscriptions.round_trip(timeout_s) and generation == self.generation

    def denied_topics(self) -> tuple[str, ...]:
        """Return topics on which the broker's ACL denied the last message."""
        return tuple(sorted(self._outgoing.denied_topics.copy()))

    def too_large(self, message: Publish) -> str | None:
        """Return an error message if a message exceeds the broker's size limit, otherwise None."""
        return self._outgoing.too_large(message)

    @property
    def max_packet_bytes(self) -> int | None:
        """The broker's packet size limit, or None if unlimited or not yet known."""
        return self._outgoing.max_packet_bytes

    @max_packet_bytes.setter
    def max_packet_bytes(self, limit: int | None) -> None:
        self._outgoing.max_packet_bytes = limit

    def ack(self, token: AckToken) -> None:
        """Acknowledge a message, unless the connection that delivered it has closed."""
        if token.qos:
            self._acks.finish(token.generation, token.mid)

    def _on_connect(
        self,
        _client: paho.Client,
        _userdata: Any,
        flags: paho.ConnectFlags,
        reason: ReasonCode,
        properties: Properties | None,
    ) -> None:
        self._silence.cancel()
        if reason.is_failure:
            description = format_reason(reason, properties)
            fault = self._faults.on_refused(reason, properties)
            log = self._log.warning if fault is None else self._log.error
            log("broker.refused", reason=description)
            if self.on_refused is None:
                self._give_up(fault)
            else:
                self.on_refused(description)
            return
        if self._give_up(self._faults.on_accepted(self._clock(), properties)):
            return
        configured = self._settings.max_packet_bytes
        self.max_packet_bytes = apply_broker_limits(self._client, properties, configured)
        granted_s = getattr(properties, "SessionExpiryInterval", self._expiry_s)
        if granted_s < self._expiry_s and not self.generation:
            self._log.info("broker.session_shortened", asked_s=self._expiry_s, granted_s=granted_s)
        if not self._resends:
            self._outgoing.reset()
        self.generation += 1
        self.is_resumed = flags.session_present
        self._acks.restart(self.generation)
        self._initial_subscribes = self._resubscribe(properties)
        if self._initial_subscribes:  # A response to an earlier message could be lost (WIRE-029).
            self._client.hold_messages(SUBSCRIBE_TIMEOUT_S)
        self._connected.set()
        self._outages.record_success()
        self._log.info("broker.connected", generation=self.generation)
        self.on_connected(self.generation)

    def _give_up(self, fault: BrokerFault | None) -> bool:
        """Report a fatal broker fault to ``on_fatal`` and return True; return False for None."""
        if fault is None:
            return False
        self.fault = fault
        self.on_fatal(fault.why)
        return True

    def _on_socket_open(self, client: paho.Client, userdata: Any, sock: Any) -> None:
        disable_nagle(client, userdata, sock)
        self._silence.begin()

    def _on_no_response(self, fault: BrokerFault | None) -> None:
        if not self._give_up(fault):
            hint = diagnose_no_response(self._settings)
            self._log.warning("broker.silent", broker=self._settings.broker, why=hint)

    def _on_connect_fail(self, _client: paho.Client, _userdata: Any) -> None:
        self._silence.cancel()
        self._outages.record_failure(sys.exception())  # paho calls this while handling the error.
        if self._is_stopping:  # Each diagnosis connects again, which would delay the shutdown.
            return
        is_direct = not self._settings.uses_discovery and self._settings.tunnel is None
        if self._blocked is None and is_direct:
            self._blocked = probe_permission(self._settings.host, self._settings.port)
            if self._blocked is not None:
                self._log.error("broker.blocked", why=self._blocked)
        if self._port_retry_s is not None and isinstance(sys.exception(), ConnectionRefusedError):
            delays_s = self._port_retry_s, self._backoff_s[1]
            self._client.reconnect_delay_set(*delays_s)  # type: ignore[arg-type] # fractions work
        try:
            problem = diagnose_tls_failure(self._settings)
            if problem is None and self._settings.tls and self._settings.ca_file is not None:
                add_trusted_cas(self._settings.ca_file)  # The file may have been replaced.
        except (TLSConfigError, OSError) as error:
            problem = str(error)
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
        delays_s = [max(delay_s, self.reconnect_delay_s()) for delay_s in self._backoff_s]
        self._client.reconnect_delay_set(*delays_s)  # type: ignore[arg-type] # fractions work
        broker_reason = reason if flags.is_disconnect_packet_from_server else None
        if not self._is_stopping:  # A deliberate disconnect is no sign of a duplicate client ID.
            self._give_up(self._faults.on_disconnected(self._clock(), broker_reason))
        if reason.is_failure:
            description = (
                "connection lost"
                if broker_reason is None
                else format_reason(broker_reason, properties)
            )
            self._log.warning("broker.disconnected", reason=description)
        self.on_disconnected()

    def dispatch_message(self, message: paho.MQTTMessage) -> None:
        """Dispatch an incoming message to its subscription's handler."""
        token = AckToken(self.generation, message.mid, message.qos, message.dup)
        if token.qos:
            self.deliveries += 1
            if message.dup and self._acks.is_pending(token.mid):
                return  # Some brokers resend within a connection. One ack covers both copies.
            self._acks.record_arrival(token.mid)
        received = self.copy_reader.substitute(from_paho_message(message, self._prefix))
        handler = None if received is None else self._subscriptions.handler_for(received.topic)
        if received is not None and handler is not None:
            if (admitted := self._subscriptions.admit(received)) is None:
                self.ack(token)
                self._log.debug("message.stale", topic=message.topic)
            else:
                handler(admitted, token)
            return
        # An unacknowledged message would block the acks of all later ones.
        self.ack(token)
        if received is not None and received.topic == self._probed:
            self.probe_delivered = True
            return
        self._log.debug("message.unexpected", topic=message.topic)
        if received is not None and not self._clean:  # A clean session inherits no subscriptions.
            self._subscriptions.unsubscribe_stray(received.topic)

    def _on_subscribe(
        self,
        _client: paho.Client,
        _userdata: Any,
        mid: int,
        reasons: list[ReasonCode],
        _properties: Properties | None,
    ) -> None:
        refused, failed = [], []
        for topic, reason in zip(self._subscriptions.pending_filters(mid), reasons, strict=False):
            if reason.value == UNSPECIFIED_ERROR:
                self._log.warning("subscription.failed", topic=topic, reason=str(reason))
                self.on_forbidden(topic, str(reason))
                failed.append(topic)
            elif reason.is_failure:
                is_optional = any(topic == optional.filter for optional in OPTIONAL_TOPICS)
                log = self._log.info if is_optional else self._log.error
                log("subscription.refused", topic=topic, reason=str(reason))
                self.on_forbidden(topic, str(reason))
                refused.append(topic)
        self._initial_subscribes.discard(mid)
        if not self._initial_subscribes:
            self._client.release_messages()
        self._subscriptions.on_suback(mid, refused, failed)
