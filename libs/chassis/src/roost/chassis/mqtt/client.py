"""The MQTT client for all Roost connections: MQTT 5, manual acks, TLS and TCP_NODELAY."""

import socket
import time
from collections.abc import Callable
from typing import Any, Final, Literal

import paho.mqtt.client as paho
from paho.mqtt.enums import CallbackAPIVersion, MessageState, MQTTErrorCode, MQTTProtocolVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.effects import Publish
from roost.chassis.mqtt.broker_locator import BrokerLocator
from roost.chassis.mqtt.packets import ExpiringProperties, publish_properties, read_publish
from roost.chassis.mqtt.socket_io import BufferedClient
from roost.chassis.mqtt.tls import tls_context
from roost.chassis.network.connector import open_connection
from roost.chassis.settings import BrokerSettings

RECEIVE_MAXIMUM: Final = 128
"""The maximum number of unacknowledged incoming messages. The broker queues the rest."""
SEND_MAXIMUM: Final = 20
"""The maximum number of outgoing messages in flight, unless the broker's limit is lower."""

_MAX_QUEUED: Final = 60_000
"""The size of paho's queue, which leaves some of the 65,535 packet IDs for subscriptions."""
_NONE_IN_FLIGHT: Final = -1  # To paho, 0 means unlimited.
_MID_BYTES: Final = 2
_FAILURE: Final = b"\x80"
_SUCCESS: Final = ReasonCode(PacketTypes.PUBACK)
_NO_PROPERTIES: Final = Properties(PacketTypes.PUBACK)  # type: ignore[no-untyped-call]
_OLD_CONNACK_BYTES: Final = 2
_UNSUPPORTED_VERSION: Final = b"\0\1"


class Client(BufferedClient):
    """A paho client with workarounds for paho's bugs and inefficiencies.

    Attributes:
        on_expired: Called with the packet ID of each message that expired before it was sent.
        on_tick: Called on the network thread at least once a second while connected.
        resends: Whether a new connection resends the previous one's unacknowledged messages.
    """

    on_expired: Callable[[int], None] = staticmethod(lambda _mid: None)
    on_tick: Callable[[], None] = staticmethod(lambda: None)
    resends = True
    _held_until: float | None = None
    _released_limit = SEND_MAXIMUM

    def hold_messages(self, timeout_s: float) -> None:
        """Queue outgoing messages until ``release_messages``, the timeout or the next CONNACK.

        Call this once from ``on_connect``, after ``apply_broker_limits``.
        """
        self._held_until = time.monotonic() + timeout_s
        self._released_limit = self._max_inflight_messages
        self._max_inflight_messages = _NONE_IN_FLIGHT

    def release_messages(self) -> None:
        """Send the messages that ``hold_messages`` has queued, if it is in effect."""
        if self._held_until is None:
            return
        with self._out_message_mutex:
            self._held_until, self._max_inflight_messages = None, self._released_limit
            if self.is_connected():
                self._update_inflight()

    def loop_misc(self) -> MQTTErrorCode:
        """Run the timers, such as that of held messages. paho calls this at least once a second."""
        self.on_tick()
        if (until := self._held_until) is not None and time.monotonic() >= until:
            self.release_messages()
        return super().loop_misc()

    def end_session(self) -> None:
        """Disconnect a client without a network thread, and make the broker discard its session."""
        properties = Properties(PacketTypes.DISCONNECT)  # type: ignore[no-untyped-call]
        properties.SessionExpiryInterval = 0
        self.disconnect(properties=properties)
        self.loop_write()
        self.close_sockets()

    def close_sockets(self) -> None:
        """Close all sockets without sending DISCONNECT, so the broker publishes the last will."""
        self._sock_close()
        self._reset_sockets()

    def _handle_publish(self) -> MQTTErrorCode:
        """Parse an incoming PUBLISH without using paho's parser.

        paho disconnects on strings that brokers accept, after which the message is redelivered.
        Before 2.2.1, its parsing time is also quadratic in the length of the sender's properties.
        """
        try:
            message = read_publish(self._in_packet["command"], self._in_packet["packet"])
        except IndexError:
            return MQTTErrorCode.MQTT_ERR_PROTOCOL
        self._handle_on_message(message)
        return MQTTErrorCode.MQTT_ERR_SUCCESS

    def _handle_connack(self) -> MQTTErrorCode:
        """Handle a CONNACK, then send queued messages first and within the in-flight limit.

        A CONNACK without properties comes from an MQTT 3.1.1 broker. paho can only parse one that
        rejects the protocol version, so it is rewritten to that form.
        """
        is_old = len(self._in_packet["packet"]) == _OLD_CONNACK_BYTES
        if is_old and self.protocol == paho.MQTTv5:
            self._in_packet["packet"] = bytearray(_UNSUPPORTED_VERSION)
        with self._out_message_mutex:
            self._held_until = None
            if not self.resends:
                self._out_messages.clear()
            for message in self._out_messages.values():
                message.state = MessageState.MQTT_MS_QUEUED
            error_code = super()._handle_connack()
            return error_code or self._update_inflight()

    def _handle_pubackcomp(self, cmd: Literal["PUBACK", "PUBCOMP"]) -> MQTTErrorCode:
        """Handle a successful publish ack without paho, which builds 6 kB of tables for each."""
        packet = self._in_packet["packet"]
        if len(packet) < _MID_BYTES or packet[_MID_BYTES:] >= _FAILURE:
            return super()._handle_pubackcomp(cmd)
        mid = int.from_bytes(packet[:_MID_BYTES])
        with self._out_message_mutex:
            if mid in self._out_messages:
                return self._do_on_publish(mid, _SUCCESS, _NO_PROPERTIES)
        return MQTTErrorCode.MQTT_ERR_SUCCESS

    def _update_inflight(self) -> MQTTErrorCode:
        """Send queued messages up to the in-flight limit, dropping any that have expired."""
        if self._inflight_messages == len(self._out_messages):
            return MQTTErrorCode.MQTT_ERR_SUCCESS
        expired = self._expired()
        for mid in expired:
            del self._out_messages[mid]
        error_code = super()._update_inflight()
        for mid in expired:
            self.on_expired(mid)
        # While disconnecting, this error would close the socket before the DISCONNECT is written.
        is_held_back = error_code == MQTTErrorCode.MQTT_ERR_NO_CONN
        return MQTTErrorCode.MQTT_ERR_SUCCESS if is_held_back else error_code

    def _expired(self) -> list[int]:
        """Return the packet IDs of expired messages among those next in line to be sent."""
        free_slots = self._max_inflight_messages - self._inflight_messages
        expired = []
        for message in self._out_messages.values():
            if free_slots <= 0:
                break
            if message.state == paho.mqtt_ms_queued:
                properties = message.properties
                if isinstance(properties, ExpiringProperties) and properties.left_s <= 0:
                    expired.append(message.mid)
                else:
                    free_slots -= 1
        return expired

    def _create_socket_connection(self) -> socket.socket:
        """Connect directly. paho would use a proxy from the environment if PySocks is installed."""
        return open_connection((self.host, self.port), self.connect_timeout)

    def _send_publish(self, *packet: Any, **more: Any) -> MQTTErrorCode:
        """Hold back messages until the broker has accepted the connection and sent its limits."""
        if not self.is_connected():
            return MQTTErrorCode.MQTT_ERR_NO_CONN
        return super()._send_publish(*packet, **more)


class DiscoveringClient(Client):
    """A client that finds the broker with a ``BrokerLocator``, ignoring its own host and port.

    paho has no public hook for this. It verifies TLS against its host attribute, so that is set to
    the expected server name.
    """

    locator: BrokerLocator

    def _create_socket(self) -> socket.socket:
        sock = self.locator.dial(self._connect_timeout)
        self._host = self.locator.server_name
        try:
            return self._ssl_wrap_socket(sock) if self._ssl else sock
        except OSError as error:
            sock.close()
            self.locator.discard_address(error)
            raise


def make_client(
    settings: BrokerSettings,
    client_id: str,
    *,
    username: str | None,
    password: str | None = None,
    reconnects: bool = True,
    will: Publish | None = None,
    protocol: MQTTProtocolVersion = paho.MQTTv5,
) -> Client:
    """Return a client that is not connected yet.

    Args:
        settings: The broker's address and connection settings.
        client_id: The MQTT client ID. The topic prefix is prepended, because deployments with
            different prefixes use the same IDs.
        username: The username, or None to connect anonymously.
        password: Overrides the password in the settings.
        reconnects: Whether paho reconnects automatically.
        will: The last will, which the broker publishes if the client disappears.
        protocol: The MQTT version. Always 5, except when probing a broker's version.

    Raises:
        TLSConfigError: If a certificate or key file cannot be used.
    """
    client_class = DiscoveringClient if settings.address_may_change or settings.tunnel else Client
    client = client_class(
        CallbackAPIVersion.VERSION2,
        client_id=settings.topic_prefix + client_id,
        protocol=protocol,
        manual_ack=True,
        reconnect_on_failure=reconnects,
    )
    if username is not None:
        secret = settings.password.get_secret_value() if settings.password else None
        client.username_pw_set(username, secret if password is None else password)
    if settings.tls:
        client.tls_set_context(tls_context(settings))
    if isinstance(client, DiscoveringClient):
        client.locator = BrokerLocator(settings)
    if will is not None:
        set_will(client, settings.topic_prefix, will)
    client.max_queued_messages = _MAX_QUEUED
    client.on_socket_open = disable_nagle
    return client


def set_will(client: paho.Client, prefix: str, will: Publish) -> None:
    """Set the last will for the next connection."""
    properties = publish_properties(will)
    topic = prefix + will.topic
    client.will_set(topic, will.payload, qos=1, retain=will.retain, properties=properties)


def apply_broker_limits(
    client: paho.Client, properties: Properties | None, configured_bytes: int | None = None
) -> int | None:
    """Apply the limits in the broker's CONNACK. Call this as soon as the CONNACK arrives.

    paho ignores the broker's Receive Maximum ([MQTT-3.3.4-9]), and does not allow changing its own
    limit once connected. It does apply the Server Keep Alive.

    Args:
        client: The client whose connection was accepted.
        properties: The CONNACK properties.
        configured_bytes: A packet size limit that the broker enforces but does not announce.

    Returns:
        The maximum packet size in bytes, or None if there is no limit.
    """
    receive_maximum = getattr(properties, "ReceiveMaximum", SEND_MAXIMUM)
    client._max_inflight_messages = min(SEND_MAXIMUM, receive_maximum)  # noqa: SLF001
    announced: int | None = getattr(properties, "MaximumPacketSize", None)
    return min(filter(None, (announced, configured_bytes)), default=None)


def session_expiry_properties(seconds: int) -> Properties:
    """Return CONNECT properties for a session that outlives the connection by ``seconds``."""
    properties = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
    properties.SessionExpiryInterval = seconds
    properties.ReceiveMaximum = RECEIVE_MAXIMUM
    return properties


def disable_nagle(_client: paho.Client, _userdata: Any, sock: Any) -> None:
    """Turn Nagle's algorithm off: with delayed ACKs it costs 40 ms for every small message."""
    if isinstance(sock, socket.socket) and sock.family in (socket.AF_INET, socket.AF_INET6):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
