"""Reading and writing MQTT packets with few system calls and copies.

paho makes at least three reads per incoming packet, and two writes per outgoing one. Each call also
hands the interpreter lock to another thread, which costs more than a small packet itself.
"""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import Any, Final

import paho.mqtt.client as paho
from paho.mqtt.enums import MQTTErrorCode
from paho.mqtt.properties import Properties
from roost.chassis.mqtt.large_packets import (
    LARGE_PACKET_BYTES,
    MAX_BUFFER_BYTES,
    PacketBuffer,
    keep_freed_buffers,
)

BATCH_BYTES: Final = 16_384
"""The most bytes of small packets in one read: the size of a TLS record."""
_PACKET_TYPE: Final = 0xF0
_SHORT_HEADER_BYTES: Final = 3
"""The longest fixed header of a packet under 16,384 bytes."""
_CONTINUES: Final = 0x80


class BufferedClient(paho.Client):
    """A paho client that reads small packets in batches, and large ones into a reusable buffer."""

    _read_ahead = memoryview(b"")
    _is_draining = False
    _is_awake = False
    """Whether the network thread will check for outgoing packets before it next waits."""
    _batching_thread: int | None = None

    @cached_property
    def _buffer(self) -> PacketBuffer:
        return PacketBuffer()

    def _loop(self, timeout: float = 1.0) -> MQTTErrorCode:
        self._is_awake = False  # This must precede paho's check for outgoing packets.
        return super()._loop(timeout)

    def _sock_close(self) -> None:
        self._read_ahead = memoryview(b"")
        super()._sock_close()

    def loop_read(self, max_packets: int = 1) -> MQTTErrorCode:  # noqa: ARG002 - paho ignores it
        """Read one packet, then all that were read ahead, which ``select`` would not report."""
        if self._sock is None:
            return MQTTErrorCode.MQTT_ERR_NO_CONN
        self._is_awake = True
        error_code = self._packet_read()
        self._is_draining = True  # Read no further, or a flood would starve writes and pings.
        try:
            while error_code <= 0 and self._read_ahead:
                error_code = self._packet_read()
        finally:
            self._is_draining = False
        if error_code > 0:
            return self._loop_rc_handle(error_code)
        return MQTTErrorCode.MQTT_ERR_SUCCESS

    def _sock_recv(self, bufsize: int) -> bytes:
        """Read for paho, except the body of a large PUBLISH, which ``_packet_read`` reads."""
        if bufsize > 1 and self._is_reading_large_body():
            raise BlockingIOError
        data = self._read_ahead
        if not data:
            if self._is_draining:
                raise BlockingIOError
            data = memoryview(super()._sock_recv(max(bufsize, BATCH_BYTES)))
            if data:
                self._ping_t = 0.0  # See ``_packet_read``.
        self._read_ahead = data[bufsize:] or memoryview(b"")
        return bytes(data[:bufsize])

    def _take_whole_packet(self) -> bool:
        """Pass the next packet to paho in one step, if all of it was read ahead."""
        data, packet = self._read_ahead, self._in_packet
        if packet["command"] or len(data) < _SHORT_HEADER_BYTES or not data[0]:
            return False
        size, start = data[1], 2
        if size & _CONTINUES:
            if data[2] & _CONTINUES:
                return False
            size, start = size - _CONTINUES + (data[2] << 7), 3
        end = start + size
        if end > len(data):
            return False
        packet["command"], packet["have_remaining"], packet["remaining_length"] = data[0], 1, size
        packet["packet"] = bytearray(data[start:end])
        self._read_ahead = data[end:] or memoryview(b"")
        return True

    def _is_reading_large_body(self) -> bool:
        packet = self._in_packet
        return (
            LARGE_PACKET_BYTES <= packet["remaining_length"] <= MAX_BUFFER_BYTES
            and bool(packet["have_remaining"])
            and packet["command"] & _PACKET_TYPE == paho.PUBLISH
            and isinstance(self._sock, socket.socket)
        )

    def _packet_read(self) -> MQTTErrorCode:
        """Read a packet, using a reusable buffer if it is a large PUBLISH.

        Any received byte counts as the response to a ping. On a slow link, the real response can
        wait behind a large packet for longer than the keep-alive interval.
        """
        if self._take_whole_packet():
            return super()._packet_read()
        if not self._is_reading_large_body():
            error_code = super()._packet_read()
            if error_code != MQTTErrorCode.MQTT_ERR_AGAIN or not self._is_reading_large_body():
                return error_code
        packet = self._in_packet
        size = packet["remaining_length"]
        before = size - packet["to_process"]
        # A large body is longer than the read-ahead buffer, so all of that belongs to it.
        head, self._read_ahead = self._read_ahead, memoryview(b"")
        try:
            filled = self._buffer.receive(self._sock, before, size, head)  # type: ignore[arg-type]
        except (OSError, AttributeError):  # Another thread may have closed the socket.
            return MQTTErrorCode.MQTT_ERR_CONN_LOST
        if filled > before:
            self._ping_t, self._last_bytes_received = 0.0, time.monotonic()
        packet["to_process"] = size - filled
        if filled < size:
            return MQTTErrorCode.MQTT_ERR_AGAIN
        packet["packet"] = self._buffer.view(size)  # type: ignore[typeddict-item]
        return super()._packet_read()

    def _packet_queue(
        self, command: int, packet: Any, mid: int, qos: int, info: Any = None
    ) -> MQTTErrorCode:
        """Queue a packet, and wake the network thread unless it is awake.

        The packet becomes a memoryview, or paho would copy the rest after each partial write.
        """
        if len(packet) >= LARGE_PACKET_BYTES:
            keep_freed_buffers()
        view: Any = memoryview(packet)
        if self._thread is None:
            return super()._packet_queue(command, view, mid, qos, info)
        return self._enqueue(_out_packet(command, view, mid, qos, info))

    def _enqueue(self, *entries: Any) -> MQTTErrorCode:
        self._out_packet.extend(entries)  # This is atomic, so no other packet gets between them.
        if self._batching_thread != threading.get_ident():
            self._wake_network_thread()
        return MQTTErrorCode.MQTT_ERR_SUCCESS

    def _wake_network_thread(self) -> None:
        if not self._is_awake and (wakeup := self._sockpairW) is not None:
            self._is_awake = True
            with suppress(OSError):  # The socket is full, or `loop_stop` has just closed it.
                wakeup.send(b"0")

    @contextmanager
    def batch_writes(self) -> Iterator[None]:
        """Wake the network thread once for this thread's packets. The block must not wait."""
        self._batching_thread = threading.get_ident()
        try:
            yield
        finally:
            self._batching_thread = None
            if self.want_write():
                self._wake_network_thread()

    def _send_publish(
        self,
        mid: int,
        topic: bytes,
        payload: bytes | bytearray = b"",
        qos: int = 0,
        retain: bool = False,
        dup: bool = False,
        info: paho.MQTTMessageInfo | None = None,
        properties: Properties | None = None,
    ) -> MQTTErrorCode:
        """Queue a PUBLISH. A large payload is queued after its header, instead of being copied."""
        is_large = len(payload) >= LARGE_PACKET_BYTES and qos and self._protocol == paho.MQTTv5
        if not is_large or self._thread is None or self._sock is None:
            return super()._send_publish(mid, topic, payload, qos, retain, dup, info, properties)
        keep_freed_buffers()
        fields = len(topic).to_bytes(2) + topic + mid.to_bytes(2)
        fields += b"\0" if properties is None else properties.pack()  # type: ignore[no-untyped-call]
        header = bytearray([paho.PUBLISH | dup << 3 | qos << 1 | retain])
        self._pack_remaining_length(header, len(fields) + len(payload))
        parts = (header + fields, payload)
        return self._enqueue(
            *(_out_packet(paho.PUBLISH, memoryview(part), mid, qos, info) for part in parts)
        )


def _out_packet(command: int, packet: Any, mid: int, qos: int, info: Any) -> Any:
    """Return an entry of paho's queue of outgoing packets."""
    return {
        "command": command,
        "mid": mid,
        "qos": qos,
        "pos": 0,
        "to_process": len(packet),
        "packet": packet,
        "info": info,
    }
