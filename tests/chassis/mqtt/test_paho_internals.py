"""The private names of paho that Roost overrides, calls or reads are there, and as they were.

Another paho may move code around them. Nothing would fail then: an override would quietly not be
called any more. So the version is bounded, and a new bound has to pass here.
"""

import inspect
import threading
from collections import deque
from collections.abc import Iterator
from typing import Any, Final

import paho.mqtt.client as paho
import pytest
from paho.mqtt.enums import CallbackAPIVersion
from roost.chassis.mqtt.client import Client, DiscoveringClient
from roost.chassis.mqtt.socket_io import BufferedClient

METHODS: Final = {
    "_create_socket": [],
    "_create_socket_connection": [],
    "_do_on_publish": ["mid", "reason_code", "properties"],
    "_handle_connack": [],
    "_handle_on_message": ["message"],
    "_handle_publish": [],
    "_handle_pubackcomp": ["cmd"],
    "_loop": ["timeout"],
    "_loop_rc_handle": ["rc"],
    "_pack_remaining_length": ["packet", "remaining_length"],
    "_packet_queue": ["command", "packet", "mid", "qos", "info"],
    "_packet_read": [],
    "_reset_sockets": ["sockpair_only"],
    "_send_publish": [
        "mid", "topic", "payload", "qos", "retain", "dup", "info", "properties",
    ],
    "_sock_close": [],
    "_sock_recv": ["bufsize"],
    "_ssl_wrap_socket": ["tcp_sock"],
    "_update_inflight": [],
    "loop_misc": [],
    "loop_read": ["max_packets"],
}  # fmt: skip
ATTRIBUTES: Final = {
    "_connect_timeout": float,
    "_host": str,
    "_in_packet": dict,
    "_inflight_messages": int,
    "_last_bytes_received": float,
    "_max_inflight_messages": int,
    "_out_message_mutex": type(threading.RLock()),
    "_out_messages": dict,
    "_out_packet": deque,
    "_ping_t": float,
    "_protocol": int,
    "_sockpairW": type(None),
    "_ssl": bool,
    "_thread": type(None),
}


@pytest.fixture
def client() -> Iterator[paho.Client]:
    """Return a client of paho's own class."""
    client = paho.Client(CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
    yield client
    client._reset_sockets()


@pytest.mark.parametrize("name", METHODS)
def test_private_method_signature_is_unchanged(name: str) -> None:
    """An override or a call with other arguments would fail in the middle of a connection."""
    method = getattr(paho.Client, name)
    assert [*inspect.signature(method).parameters][1:] == METHODS[name]


@pytest.mark.parametrize("name", ATTRIBUTES)
def test_private_attribute_type_is_unchanged(client: paho.Client, name: str) -> None:
    """If paho renamed the attribute, setting it would have no effect."""
    assert isinstance(getattr(client, name), ATTRIBUTES[name])


def test_incoming_packet_has_the_expected_keys(client: paho.Client) -> None:
    """``read_publish`` depends on these keys."""
    parts = {"command", "packet", "have_remaining", "remaining_length", "to_process"}
    assert parts <= client._in_packet.keys()


@pytest.mark.parametrize("kind", [BufferedClient, Client, DiscoveringClient])
def test_every_override_is_covered_by_the_signature_check(kind: type[Any]) -> None:
    own = {name for name, value in vars(kind).items() if inspect.isfunction(value)}
    assert own & set(dir(paho.Client)) <= METHODS.keys()
