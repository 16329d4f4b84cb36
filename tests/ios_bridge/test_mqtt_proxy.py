"""Where the pipe of a phone's connection leads, to a broker whose first packet is read, no more."""

import asyncio
import queue
import ssl
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from socket import create_server
from typing import Any

import pytest
from roost.chassis.errors import TLSConfigError
from roost.ios_bridge.adapters import mqtt_proxy
from roost.ios_bridge.core.packet_filter import Packet, PacketFilter
from roost.site.tls.certificates import create_ca, issue_certificate

from tests.support.waiting import DEADLINE_S

from .test_http_api import BridgeHarness, connect
from .websocket import WebSocketClient

NAME = "attic"
NOW = datetime.now(UTC)
TAKEN_OVER = b"\xe0\x02\x8e\x00"
"""MQTT 5's DISCONNECT with the reason "session taken over"."""
LATER = int((NOW + timedelta(days=36_500)).timestamp())


class Broker:
    """A TLS server that is good for one name; it keeps the first bytes of each connection."""

    def __init__(self, folder: Path) -> None:
        authority = create_ca("Roost authority of a test", NOW)
        certificate, key = issue_certificate(authority, [NAME], NOW, begin=NOW - timedelta(days=1))
        for name, text in {"ca": authority.certificate, "pem": certificate, "key": key}.items():
            (folder / name).write_bytes(text)
        self.ca_file = folder / "ca"
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(folder / "pem", folder / "key")
        self.server = create_server(("127.0.0.1", 0))
        self.server.settimeout(DEADLINE_S)
        self.came: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._serve)

    @property
    def place(self) -> tuple[str, int]:
        """Where it listens."""
        host, port = self.server.getsockname()
        return host, port

    def _serve(self) -> None:
        try:
            plain, _ = self.server.accept()
        except TimeoutError:  # nobody came
            return
        with plain:
            try:
                with self.context.wrap_socket(plain, server_side=True) as connection:
                    self.came.put(connection.recv(1000))
            except OSError:  # who came does not trust it
                self.came.put(b"")

    def close(self) -> None:
        """End it, after its one connection."""
        self.thread.join(DEADLINE_S)
        self.server.close()


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    """Return a broker that nobody knows the address of."""
    made = Broker(tmp_path)
    made.thread.start()
    yield made
    made.close()


def code_of(house: BridgeHarness) -> int | None:
    """Connect a phone until its connection ends, and return why it did."""
    house.server.start()
    try:
        device, secret = house.pair()
        with WebSocketClient(house.port) as socket:
            socket.send(connect(device.encode(), secret.encode()))
            assert socket.receive() is None
            return socket.code
    finally:
        house.http.close()
        house.server.stop()


@pytest.mark.parametrize("url", ["auto", "mqtts://127.0.0.1:1"])
def test_proxy_connects_to_the_discovered_broker(broker: Broker, tmp_path: Path, url: str) -> None:
    """The certificate is checked against the site name, not the address (PHONE-056)."""
    where: Any = {"broker": url, "site": NAME, "ca_file": broker.ca_file}
    assert code_of(BridgeHarness(tmp_path, found=lambda: broker.place, **where)) == 1001
    packet = broker.came.get(timeout=DEADLINE_S)
    assert packet[0] == 0x10
    assert b"ios:phone" in packet


@pytest.mark.parametrize(
    "wrong", [{"site": "barn"}, {"site": None}, {"ca_file": None}, {"least_time": LATER}]
)
def test_broker_with_wrong_name_ca_or_expired_certificate_gets_no_data(
    broker: Broker, tmp_path: Path, wrong: dict[str, Any]
) -> None:
    """PHONE-056."""
    where: Any = {"broker": "auto", "site": NAME, "ca_file": broker.ca_file, **wrong}
    assert code_of(BridgeHarness(tmp_path, found=lambda: broker.place, **where)) == 1001
    assert broker.came.get(timeout=DEADLINE_S) == b""


def test_websocket_closes_with_1001_before_the_broker_is_discovered(tmp_path: Path) -> None:
    """PHONE-055, PHONE-056."""
    assert code_of(BridgeHarness(tmp_path, broker="auto", site=NAME)) == 1001


def test_forbidden_publish_is_logged_and_closes_with_a_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-055."""
    logged: list[str] = []
    monkeypatch.setattr(mqtt_proxy, "get_logger", lambda: Log(logged))
    with create_server(("127.0.0.1", 0)) as broker:
        broker.settimeout(DEADLINE_S)
        house = BridgeHarness(tmp_path, broker=f"mqtt://127.0.0.1:{broker.getsockname()[1]}")
        house.server.start()
        try:
            device, secret = house.pair()
            with WebSocketClient(house.port) as socket:
                socket.send(connect(device.encode(), secret.encode()))
                carried, _ = broker.accept()
                with carried:
                    assert carried.recv(1000)[0] == 0x10  # its CONNECT: from here on it is in
                    socket.send(b"\x30\x0f\x00\x0ctasks/launch\x00")
                    assert socket.receive() is None
                    assert (socket.code, logged) == (1008, ["phone.refused"])
                    assert "may not publish to tasks/launch" in (socket.reason or "")
        finally:
            house.http.close()
            house.server.stop()


def test_replaced_connection_receives_session_taken_over(tmp_path: Path) -> None:
    """Otherwise the two connections would keep displacing each other (PHONE-055)."""
    with create_server(("127.0.0.1", 0)) as broker:
        broker.settimeout(DEADLINE_S)
        house = BridgeHarness(tmp_path, broker=f"mqtt://127.0.0.1:{broker.getsockname()[1]}")
        house.server.start()
        try:
            device, secret = house.pair()
            login = connect(device.encode(), secret.encode())
            with WebSocketClient(house.port) as older, WebSocketClient(house.port) as newer:
                older.send(login)
                with broker.accept()[0] as carried:
                    assert carried.recv(1000)[0] == 0x10  # its CONNECT: from here on it is in
                    newer.send(login)
                    assert older.receive() == TAKEN_OVER
                    assert older.receive() is None
                    assert (older.code, older.reason) == (1001, "session taken over")
        finally:
            house.http.close()
            house.server.stop()


def test_packet_flood_does_not_block_the_event_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: one frame full of pings blocked all other phones for a minute (PHONE-059)."""
    pings, passed, turn = 10_000, 0, queue.SimpleQueue[int]()
    check = PacketFilter.check

    def checking(guard: PacketFilter, packet: Packet) -> bytes:
        nonlocal passed
        if not passed:  # what else there is to do gets its turn after this
            asyncio.get_running_loop().call_soon(lambda: turn.put(passed))
        passed += 1
        return check(guard, packet)

    monkeypatch.setattr(PacketFilter, "check", checking)
    with create_server(("127.0.0.1", 0)) as broker:
        broker.settimeout(DEADLINE_S)
        house = BridgeHarness(tmp_path, broker=f"mqtt://127.0.0.1:{broker.getsockname()[1]}")
        house.server.start()
        try:
            device, secret = house.pair()
            with WebSocketClient(house.port) as socket:
                socket.send(connect(device.encode(), secret.encode()) + b"\xc0\x00" * pings)
                with broker.accept()[0]:
                    assert turn.get(timeout=DEADLINE_S) < pings // 10
        finally:
            house.http.close()
            house.server.stop()


class Log:
    """Keeps the events that are logged."""

    def __init__(self, events: list[str]) -> None:
        self._events = events

    def warning(self, event: str, **_fields: object) -> None:
        """Keep it."""
        self._events.append(event)

    info = warning


def test_missing_ca_file_fails_startup_and_names_the_setting(tmp_path: Path) -> None:
    """PHONE-056."""
    with pytest.raises(TLSConfigError, match="ROOST_CA_FILE"):
        BridgeHarness(tmp_path, broker="auto", ca_file=tmp_path / "none")
