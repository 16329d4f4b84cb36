"""`AsyncioSession` against a scripted broker, which decides when each response arrives."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

import pytest
from paho.mqtt.client import MQTTMessage
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from roost.chassis.effects import Publish
from roost.chassis.mqtt.packets import from_paho_message
from roost.chassis.settings import BrokerSettings
from roost.client.mqtt.asyncio_session import AsyncioSession

from tests.support.waiting import DEADLINE_S

CONNECT, PUBLISH, SUBSCRIBE, UNSUBSCRIBE = 1, 3, 8, 10
CONNACK: Final = b"\x20\x03\x00\x00\x00"
TOPIC: Final = "news"


async def receive(connection: socket.socket, packet_type: int) -> bytes:
    """Return the body of the next packet of a type. All packets must be under 128 bytes."""

    async def read(size: int) -> bytes:
        data = b""
        while len(data) < size:
            chunk = await asyncio.get_running_loop().sock_recv(connection, size - len(data))
            assert chunk, "the session closed the connection"
            data += chunk
        return data

    while True:
        first_byte, size = await read(2)
        body = await read(size)
        if first_byte >> 4 == packet_type:
            return body


def acknowledgement(packet_type: int, body: bytes) -> bytes:
    """Return the PUBACK, SUBACK or UNSUBACK that reports a request's success."""
    start = 2 + len(TOPIC) if packet_type == PUBLISH else 0
    return bytes([(packet_type + 1) << 4, 4]) + body[start : start + 2] + b"\x00\x00"


@pytest.mark.parametrize(
    ("packet_type", "send"),
    [
        (SUBSCRIBE, lambda session: session.subscribe(TOPIC, lambda *_: None)),
        (UNSUBSCRIBE, lambda session: session.unsubscribe(TOPIC)),
        (PUBLISH, lambda session: session.publish(Publish(TOPIC, b"x"))),
    ],
    ids=["subscribe", "unsubscribe", "publish"],
)
def test_response_to_a_cancelled_request_logs_nothing(
    packet_type: int, send: Callable[[AsyncioSession], None], caplog: pytest.LogCaptureFixture
) -> None:
    """`asyncio.run` ends by cancelling every task, while the connection is still being read."""

    async def main(listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{listener.getsockname()[1]}")
        session = AsyncioSession(settings, "test", loop)
        connected = asyncio.Event()
        session.on_connected = lambda _generation: connected.set()
        session.start()
        connection, _ = await loop.sock_accept(listener)
        with connection:
            await receive(connection, CONNECT)
            connection.sendall(CONNACK)
            await connected.wait()
            send(session)
            body = await receive(connection, packet_type)

            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            connection.sendall(acknowledgement(packet_type, body))
            await asyncio.wait(tasks)

    async def main_with_deadline() -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.setblocking(False)  # noqa: FBT003
            async with asyncio.timeout(DEADLINE_S):
                await main(listener)

    asyncio.run(main_with_deadline())
    assert caplog.messages == []


def test_correlation_data_from_pahos_parser_is_bytes() -> None:
    """This session uses paho's parser, which returns a view of the packet."""
    message = MQTTMessage(topic=TOPIC.encode())
    message.properties, _ = Properties(PacketTypes.PUBLISH).unpack(b"\x05\x09\x00\x02id")
    assert from_paho_message(message, "").correlation.decode() == "id"
