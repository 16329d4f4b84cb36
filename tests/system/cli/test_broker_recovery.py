"""A site outlives a damaged broker store and a subscriber that stops reading."""

import resource
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress

import psutil
import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.broker.embedded.packets import frame
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir

from tests.support.cli import RunningRoost, up
from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system

MIB = 1024**2
START_BROKER = """
import os, resource, sys
from roost.site.broker.selection import plan_broker
from roost.site.state_dir import StateDir
resource.setrlimit(resource.RLIMIT_AS, (512 * 1024**2,) * 2)
argv = plan_broker(sys.argv[1], int(sys.argv[2]), StateDir.at(sys.argv[3])).argv
os.execv(argv[0], argv)
"""
needs_mosquitto = pytest.mark.skipif(not find_mosquitto(), reason="mosquitto is not installed")


def connect(port: int) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), DEADLINE_S)
    client.sendall(frame(0x10, b"\0\4MQTT\4\2\2\x58\0\0"))
    assert client.recv(4) == b"\x20\2\0\0"
    return client


def subscribe_and_stall(port: int, qos: int) -> socket.socket:
    client = connect(port)
    client.sendall(frame(0x82, b"\0\1\0\3big" + bytes([qos])))
    assert client.recv(5)[-1] == qos
    return client


def publish_mebibytes(port: int, count: int) -> None:
    packet = frame(0x32, b"\0\3big\0\1", bytes(MIB))
    with connect(port) as client:
        for _ in range(count):
            client.sendall(packet)
            if not client.recv(4):
                raise ConnectionResetError("the broker disconnected the publisher")


@pytest.mark.parametrize(
    ("kind", "levels"),
    [("embedded", (0, 1)), pytest.param("mosquitto", (1,), marks=needs_mosquitto)],
)
def test_publisher_outlasts_a_stalled_subscriber_in_512_mib(
    kind: str, levels: tuple[int, ...], state: StateDir
) -> None:
    """BROKER-008."""
    port = free_port()
    with Process([sys.executable, "-c", START_BROKER, kind, str(port), state.root]) as broker:
        try:
            assert wait_open("127.0.0.1", port, DEADLINE_S)
            for qos in levels:
                with subscribe_and_stall(port, qos):
                    publish_mebibytes(port, 550)
        finally:
            broker.kill()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningRoost]:
    """A site that started with a store full of zeros."""
    state, port = StateDir.at(tmp_path_factory.mktemp("recovery") / "state"), free_port()
    state.broker.mkdir(parents=True)
    (state.broker / "mosquitto.db").write_bytes(bytes(4096))
    with up(state, "--broker", "mosquitto", "--port", port, "--proplets", 0) as ready:
        yield RunningRoost(state, {**ready, "port": port})


@needs_mosquitto
def test_damaged_store_is_set_aside_and_the_site_starts(site: RunningRoost) -> None:
    """BROKER-098."""
    damaged = site.state.broker / "mosquitto.db.damaged"
    assert site.ready["missing"] == []
    assert damaged.read_bytes() == bytes(4096)
    assert f"moved it to {damaged}" in (site.state.logs / "broker.log").read_text()


@needs_mosquitto
def test_qos_0_backlog_restarts_mosquitto_with_its_retained_messages(site: RunningRoost) -> None:
    """BROKER-097."""
    port, broker = site.ready["port"], psutil.Process(site.ready["pids"]["broker"])
    with BrokerConnection.connect(url := f"mqtt://127.0.0.1:{port}") as connection:
        connection.publish("note", b"kept", retain=True, expiry_s=None)
    resource.prlimit(broker.pid, resource.RLIMIT_AS, (256 * MIB,) * 2)
    with subscribe_and_stall(port, qos=0):
        with suppress(ConnectionError):
            publish_mebibytes(port, 160)
        broker.wait(DEADLINE_S)
    assert wait_open("127.0.0.1", port, DEADLINE_S)
    with BrokerConnection.connect(url) as connection:
        assert connection.retained("note").payload == b"kept"
