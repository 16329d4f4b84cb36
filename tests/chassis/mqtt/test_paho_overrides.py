"""Every override of a private paho method, with its justification.

A workaround has a check that fails on paho's own method. When a new paho passes it, delete the
override. An optimization has a row in `make bench ARGS=overrides`, where it must save 5%.
"""

import inspect
import socket
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final
from unittest.mock import Mock, patch

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from roost.chassis.effects import Publish
from roost.chassis.mqtt.client import Client, DiscoveringClient
from roost.chassis.mqtt.packets import ExpiringProperties
from roost.chassis.mqtt.socket_io import BufferedClient

from benchmarks.overrides import run as benchmark

CONNACK: Final = b"\x20\3\0\0\0"


@contextmanager
def connecting() -> Iterator[tuple[Client, socket.socket]]:
    """Yield a client that awaits its CONNACK and allows one message in flight, and its broker."""
    client = Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    client.max_inflight_messages = 1
    ours, broker = socket.socketpair()
    with ours, broker:
        ours.settimeout(0)
        client._sock = ours
        yield client, broker


def exchange(client: Client, broker: socket.socket, packets: bytes) -> bytes:
    """Deliver packets, and return all bytes that the client has sent since the last exchange."""
    broker.sendall(packets)
    client.loop_read()
    client.loop_write()
    client.socket().sendall(b".")
    return broker.recv(1000)[:-1]


def delivers_a_topic_that_is_not_utf8() -> bool:
    topics: list[str] = []
    with connecting() as (client, broker), suppress(UnicodeDecodeError):
        client.on_message = lambda _client, _userdata, message: topics.append(message.topic)
        broker.sendall(b"\x30\4\0\1\xff\0")
        client.loop_read()
    return topics == ["\ufffd"]


def limits_messages_in_flight_after_connecting() -> bool:
    with connecting() as (client, broker):
        client.publish("first", qos=1)
        client.publish("second", qos=1)
        sent = exchange(client, broker, CONNACK)
    return b"first" in sent and b"second" not in sent


def publishes_nothing_before_the_brokers_limits_arrive() -> bool:
    with connecting() as (client, broker):
        client.publish("early", qos=1)
        return not exchange(client, broker, b"")


def drops_a_message_that_expired_in_the_queue() -> bool:
    clock = Mock(return_value=0)
    with connecting() as (client, broker):
        client.publish("old", qos=1, properties=ExpiringProperties(Publish("", expiry_s=5), clock))
        clock.return_value = 5
        return not exchange(client, broker, CONNACK)


def stays_connected_while_a_slow_packet_delays_the_ping_response() -> bool:
    with connecting() as (client, broker):
        exchange(client, broker, CONNACK)
        client._ping_t, client._keepalive = 0.001, 10  # The ping was sent long ago.
        exchange(client, broker, b"\x30\x7f\0\1t")
        client.loop_misc()
        return client.is_connected()


def verifies_a_name_other_than_the_address(kind: type[paho.Client]) -> bool:
    client, context = kind(CallbackAPIVersion.VERSION2), Mock(ssl.SSLContext)
    client.tls_set_context(context)
    with socket.create_server(("127.0.0.1", 0)) as server:
        host, port = address = server.getsockname()
        client.locator = Mock(server_name="site", dial=lambda _: socket.create_connection(address))
        client.config = {"host": host, "port": port, "server_name": "site"}
        client.connect_async(host, port)
        client._create_socket()
    (sock,), options = context.wrap_socket.call_args
    sock.close()
    return options["server_hostname"] == "site"


def connects_directly_although_paho_finds_a_proxy() -> bool:
    client = Client(CallbackAPIVersion.VERSION2)
    client._get_proxy = Mock(return_value={"proxy_addr": "127.0.0.1"})
    with socket.create_server(("127.0.0.1", 0)) as server, patch.object(paho, "socks") as socks:
        client.connect_async(*server.getsockname())
        client._create_socket().close()
    return not socks.create_connection.called


WORKAROUNDS: Final[dict[tuple[type, str], Callable[[], bool]]] = {
    (Client, "_handle_publish"): delivers_a_topic_that_is_not_utf8,
    (Client, "_create_socket_connection"): connects_directly_although_paho_finds_a_proxy,
    (Client, "_handle_connack"): limits_messages_in_flight_after_connecting,
    (Client, "_send_publish"): publishes_nothing_before_the_brokers_limits_arrive,
    (Client, "_update_inflight"): drops_a_message_that_expired_in_the_queue,
    (BufferedClient, "_sock_recv"): stays_connected_while_a_slow_packet_delays_the_ping_response,
    (DiscoveringClient, "_create_socket"): lambda: verifies_a_name_other_than_the_address(
        DiscoveringClient
    ),
}
if sys.platform == "linux":
    from roost.proplet.idle.__main__ import IdleClient

    WORKAROUNDS[IdleClient, "_create_socket_connection"] = lambda: (
        verifies_a_name_other_than_the_address(IdleClient)
    )
OPTIMIZATIONS: Final = {
    (Client, "_handle_pubackcomp"): "PUBACK parsing",
    (BufferedClient, "_loop"): "fewer wake-ups",
    (BufferedClient, "_packet_queue"): "fewer wake-ups",
    (BufferedClient, "_packet_read"): "batched reads",
    (BufferedClient, "_sock_close"): "batched reads",
    (BufferedClient, "_send_publish"): "uncopied payloads",
}


def subclasses(kind: type) -> Iterator[type]:
    for subclass in kind.__subclasses__():
        yield subclass
        yield from subclasses(subclass)


def test_every_private_override_is_a_listed_workaround_or_optimization() -> None:
    overrides = {
        (kind, name)
        for kind in subclasses(paho.Client)
        if kind.__module__.startswith("roost.")
        for name, value in vars(kind).items()
        if inspect.isfunction(value) and name in vars(paho.Client)
        if name.startswith("_") and not name.startswith("__")
    }
    assert overrides == WORKAROUNDS.keys() | OPTIMIZATIONS.keys()


@pytest.mark.parametrize(("kind", "name"), list(WORKAROUNDS))
def test_check_passes_with_the_workaround_and_fails_with_pahos_method(
    kind: type, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert WORKAROUNDS[kind, name]()
    monkeypatch.setattr(kind, name, getattr(paho.Client, name))
    assert not WORKAROUNDS[kind, name]()


def test_benchmark_compares_every_optimization_with_pahos_method() -> None:
    for (kind, name), row in OPTIMIZATIONS.items():
        _, owner, attributes = benchmark.OPTIMIZATIONS[row]
        assert (owner, attributes[name]) == (kind, getattr(paho.Client, name))
