"""The MQTT protocol on one client's connection."""

import logging
import uuid
from asyncio import WriteTransport
from typing import Final

from roost.site.broker.embedded import handshake, packets
from roost.site.broker.embedded.packets import Message, Reason, frame, integer_property
from roost.site.broker.embedded.router import Router, Subscription
from roost.site.broker.embedded.session import Session

CONNECT_TIMEOUT_S: Final = 10.0
_KEEPALIVE_FACTOR: Final = 1.5
_WRITE_BYTES: Final = 256 * 1024
"""The size of a full write buffer. It exceeds asyncio's limit, so `resume_writing` follows."""
_log = logging.getLogger(__name__)


class Connection:
    """A decoder of one client's packets, which acts on them and sends the responses."""

    def __init__(self, router: Router, transport: WriteTransport) -> None:
        """Register with the router, and wait for the CONNECT packet."""
        self._router, self._transport = router, transport
        self._session: Session | None = None
        self._splitter = packets.PacketSplitter()
        self._replies: list[bytes] = []
        self._aliases: dict[int, bytes] = {}
        self._is_open = True
        self.deadline = router.clock() + CONNECT_TIMEOUT_S
        router.links.add(self)

    def receive(self, data: bytes | memoryview) -> None:
        """Handle bytes from the client. An invalid packet closes the connection."""
        now = self._router.clock()
        try:
            for header, body in self._splitter.feed(data):
                if not self._is_open:
                    break
                if self._session is None:
                    self._connect(header, body)
                elif header & packets.TYPE == packets.PUBLISH:
                    self._publish(self._session, header, body, now)
                else:
                    self._handle(self._session, header & ~packets.DUPLICATE, body)
        except (IndexError, ValueError) as error:
            name = self._session.options.client_id if self._session else "unknown"
            problem = error if isinstance(error, ValueError) else "it is truncated"
            _log.warning("disconnected client %r for an invalid packet: %s", name, problem)
            is_too_large = isinstance(error, packets.PacketTooLargeError)
            self.close(Reason.PACKET_TOO_LARGE if is_too_large else Reason.MALFORMED_PACKET)
        if self._session is not None:
            self.deadline = now + _KEEPALIVE_FACTOR * self._session.options.keepalive_s
        self._router.unflushed[self] = None
        self._router.flush()

    def flush(self) -> None:
        """Send the replies, then the queued messages that the client can accept."""
        while not self._transport.is_closing():
            self._take_messages()
            data, self._replies = b"".join(self._replies), []
            if not data:
                return
            self._transport.write(data)

    def close(self, reason: int | None = None) -> None:
        """Close the connection. Only MQTT 5 can send the reason code."""
        if not self._is_open:
            return
        self._is_open = False
        self._router.links.discard(self)
        if (session := self._session) is not None:
            if reason is not None and session.options.is_mqtt5:
                self._replies.append(frame(packets.DISCONNECT, bytes([reason, 0])))
            if session.link is self:
                self._router.detach(session)
        self._session = None
        self.flush()
        self._transport.abort()  # `close` would wait for a client that has stopped reading.

    def _take_messages(self) -> None:
        if self._session is not None:
            room = _WRITE_BYTES - self._transport.get_write_buffer_size()
            self._replies += self._session.take_packets(self._router.clock(), room)

    def _connect(self, header: int, body: bytes) -> None:
        options = handshake.decode_connect(body) if header == packets.CONNECT else None
        if options is None or not (options.client_id or options.is_clean or options.is_mqtt5):
            refusal = handshake.REJECTED_CLIENT_ID if options else handshake.UNSUPPORTED_VERSION
            self._replies.append(refusal)
            self.close()
            return
        if is_anonymous := not options.client_id:
            # Clients reconnect with this ID, so it must be unique across broker restarts.
            options.client_id = f"auto-{uuid.uuid4().hex}"
        self._session, existed = self._router.attach(self, options)
        self._replies.append(
            handshake.encode_connack(options, session_existed=existed, is_id_assigned=is_anonymous)
        )

    def _handle(self, session: Session, header: int, body: bytes) -> None:
        packet_id = body[:2]
        match header:
            case packets.PUBACK | packets.PUBCOMP:
                session.complete(packet_id)
            case packets.PUBREC if int.from_bytes(body[2:3]) >= Reason.FAILURE:
                session.complete(packet_id)
            case packets.PUBREC:
                session.mark_received(packet_id)
                self._replies.append(frame(packets.PUBREL, packet_id))
            case packets.PUBREL:
                session.unreleased.discard(packet_id)
                self._replies.append(frame(packets.PUBCOMP, packet_id))
            case packets.SUBSCRIBE:
                self._subscribe(session, body)
            case packets.UNSUBSCRIBE:
                self._unsubscribe(session, body)
            case packets.PINGREQ:
                self._replies.append(frame(packets.PINGRESP, b""))
            case packets.DISCONNECT:
                self._disconnect(session, body)
            case _:
                raise ValueError(f"its first byte {header:#04x} is not allowed here")

    def _publish(self, session: Session, header: int, body: bytes, now: float) -> None:
        topic, offset = packets.read_string(body, 0)
        end = offset + 2 if header & packets.QOS else offset
        packet_id = body[offset:end]
        properties, offset = packets.read_properties(body, end, is_mqtt5=session.options.is_mqtt5)
        if (alias := integer_property(properties, packets.TOPIC_ALIAS)) is not None:
            if not 0 < alias <= handshake.MAX_TOPIC_ALIAS:
                raise ValueError(f"topic alias {alias} is out of range")
            topic = self._aliases[alias] = topic or self._aliases.get(alias, b"")
        message = Message.from_fields(topic, body[offset:], header, properties, now)
        if header & packets.QOS_2:
            self._replies.append(frame(packets.PUBREC, packet_id))
            if packet_id in session.unreleased:
                return
            session.unreleased.add(packet_id)
        elif packet_id:
            self._replies.append(frame(packets.PUBACK, packet_id))
        self._router.publish(message, session)

    def _subscribe(self, session: Session, body: bytes) -> None:
        is_mqtt5 = session.options.is_mqtt5
        properties, offset = packets.read_properties(body, 2, is_mqtt5=is_mqtt5)
        filters = list(packets.read_filters(body, offset, has_options=True))
        identifier = dict(properties).get(packets.SUBSCRIPTION_ID, b"")
        self._take_messages()  # Downloads rely on a SUBACK following the earlier messages.
        for name, options in filters:
            self._router.subscribe(session, name, Subscription(options, identifier))
        granted = bytes(min(options & 3, 2) for _, options in filters)
        self._replies.append(frame(packets.SUBACK, body[:2] + bytes(is_mqtt5) + granted))

    def _unsubscribe(self, session: Session, body: bytes) -> None:
        is_mqtt5 = session.options.is_mqtt5
        offset = packets.read_properties(body, 2, is_mqtt5=is_mqtt5)[1]
        self._take_messages()
        codes = bytes(
            0 if self._router.unsubscribe(session, name) else Reason.NO_SUBSCRIPTION
            for name, _ in packets.read_filters(body, offset, has_options=False)
        )
        self._replies.append(frame(packets.UNSUBACK, body[:2], b"\0" + codes if is_mqtt5 else b""))

    def _disconnect(self, session: Session, body: bytes) -> None:
        if len(body) > 1:
            properties = packets.read_properties(body, 1, is_mqtt5=True)[0]
            expiry_s = integer_property(properties, packets.SESSION_EXPIRY)
            if expiry_s is not None and session.options.expiry_s:
                session.options.expiry_s = expiry_s
        if not any(body[:1]):  # Any other reason code requests the will.
            session.options.will = None
        self.close()
