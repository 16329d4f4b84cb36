"""What costs the bridge little though nobody has shown a password: raw bytes to its port."""

import asyncio
import base64
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import httpx
import pytest
from roost.ios_bridge.adapters import file_stores, http_server, mqtt_proxy, phone_api
from roost.ios_bridge.adapters.http_server import WebServer
from roost.ios_bridge.core.events import AuthRequested
from roost.site.tls.certificates import create_ca, issue_certificate
from starlette.applications import Starlette
from wsproto.events import CloseConnection

from tests.support.waiting import DEADLINE_S, wait_until

from .test_http_api import CONTENT, SHA, BridgeHarness
from .websocket import WebSocketClient
from .world import phone_status, world

NOW = datetime.now(UTC)
HEAD = b"GET /index.html HTTP/1.1\r\nhost: bridge\r\n"
Outwait = Callable[[socket.socket], bytes]


@pytest.fixture
def outwait(monkeypatch: pytest.MonkeyPatch) -> Outwait:
    """Return what reads a connection to its end; whenever nothing comes, the bridge's time jumps.

    So whoever keeps to the rules has all the time that a bridge gives, however busy this machine.
    """
    ahead = 0.0
    for where, other in ((phone_api, "STALL_TIMEOUT_S"), (mqtt_proxy, "_CONNECT_TIMEOUT_S")):
        monkeypatch.setattr(where, other, 1e6)
    # Uvicorn prefers uvloop, which Flax installs and which would ignore this clock.
    monkeypatch.setitem(sys.modules, "uvloop", None)
    monkeypatch.setattr(asyncio.BaseEventLoop, "time", lambda _loop: time.monotonic() + ahead)

    def read(line: socket.socket) -> bytes:
        nonlocal ahead
        found = b""
        line.settimeout(0.05)
        for _ in range(int(DEADLINE_S * 20)):
            try:
                data = line.recv(65_536)
            except TimeoutError:
                ahead += http_server.REQUEST_HEAD_TIMEOUT_S
            except ConnectionResetError:
                return found
            else:
                found += data
                if not data:
                    return found
        raise AssertionError("it never ends")

    return read


@pytest.fixture
def house(tmp_path: Path, outwait: Outwait) -> Iterator[BridgeHarness]:
    """Return a bridge whose time a test can let pass."""
    made = BridgeHarness(tmp_path)
    made.server.start()
    with made.http:
        yield made
    made.server.stop()


def half_an_output(device: str, secret: str) -> bytes:
    """Return a request to hand in two bytes, of which one comes."""
    login = base64.b64encode(f"{device}:{secret}".encode())
    put = b"PUT /updates/r:t/1/f HTTP/1.1\r\nhost: bridge\r\ncontent-length: 2\r\n"
    return put + b"authorization: Basic " + login + b"\r\n\r\na"


def read_until(line: socket.socket, wanted: bytes) -> None:
    """Read an answer up to these bytes."""
    found = b""
    while wanted not in found:
        data = line.recv(65_536)
        assert data, found[-300:]
        found += data


def answer_to(house: BridgeHarness, *parts: bytes) -> bytes:
    """Send bytes, and return all that came until the other side ended the connection."""
    found = b""
    with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as stranger:
        for part in parts:
            try:
                stranger.sendall(part)
            except OSError:  # it has hung up already
                break
        try:
            while data := stranger.recv(65_536):
                found += data
        except ConnectionResetError:
            pass
    return found


def let_time_pass(house: BridgeHarness, outwait: Outwait) -> None:
    """Wait until the bridge has no more patience with one who says nothing."""
    with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as silent:
        assert outwait(silent) == b""


@pytest.mark.parametrize("begin", [b"", b"GET / HT", HEAD])
@pytest.mark.parametrize("is_second", [False, True])
def test_incomplete_request_head_times_out(
    house: BridgeHarness, outwait: Outwait, begin: bytes, *, is_second: bool
) -> None:
    """PHONE-058."""
    with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as line:
        if is_second:
            line.sendall(HEAD + b"\r\n")
            read_until(line, b"</html>")
        line.sendall(begin)
        assert outwait(line) == b""


def test_closed_tls_connection_logs_nothing(
    tmp_path: Path, outwait: Outwait, caplog: pytest.LogCaptureFixture
) -> None:
    """Regression: each closed TLS connection logged a traceback."""
    authority = create_ca("Roost authority of a test", NOW)
    for name, text in zip(
        ("cert", "key"), issue_certificate(authority, ["127.0.0.1"], NOW), strict=True
    ):
        (tmp_path / name).write_bytes(text)
    listening = socket.create_server(("127.0.0.1", 0))
    server = WebServer(Starlette(), listening, (tmp_path / "cert", tmp_path / "key"))
    server.start()
    trust = ssl.create_default_context(cadata=authority.certificate.decode())
    url = f"https://127.0.0.1:{server.port}"
    with httpx.Client(base_url=url, verify=trust, timeout=DEADLINE_S) as phone:
        assert phone.get("/").status_code == 404
    with trust.wrap_socket(
        socket.create_connection(listening.getsockname(), DEADLINE_S), server_hostname="127.0.0.1"
    ) as later:
        assert outwait(later) == b""  # its time is over, so the one before it had its turn
    server.stop()
    assert caplog.text == ""


def test_oversized_request_head_is_rejected(house: BridgeHarness) -> None:
    """PHONE-058."""
    with_header = answer_to(house, HEAD, b"x: " + b"y" * 1_000_000)
    assert b" 200 " not in with_header
    assert b" 200 " not in answer_to(house, HEAD, b"a: b\r\n" * 100_000)


def test_stalled_pairing_body_returns_503(
    house: BridgeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-040."""
    monkeypatch.setattr(phone_api, "BODY_TIMEOUT_S", 0.2)
    head = b"POST /pair HTTP/1.1\r\nhost: bridge\r\ncontent-length: 40\r\n\r\n{"
    with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as line:
        line.sendall(head)
        read_until(line, b" 503 ")


def test_websocket_and_slow_upload_outlive_the_header_timeout(
    house: BridgeHarness, outwait: Outwait
) -> None:
    """PHONE-058."""
    phone = house.pair()
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)

    def slowly() -> Iterator[bytes]:
        yield b"a"
        await_uploads(house, 1)
        let_time_pass(house, outwait)
        yield b"b"

    with WebSocketClient(house.port) as line:
        reply = house.http.put("/updates/r:t/1/f", auth=phone, content=slowly())
        assert reply.status_code == 204
        line.send("text")
        assert line.receive() is None
        assert line.code == 1008


def test_bridge_sends_no_websocket_pings(house: BridgeHarness, outwait: Outwait) -> None:
    """Regression: paho answers pings with an invalid frame and was dropped every 20 s.

    PHONE-055.
    """
    with WebSocketClient(house.port) as line:
        for _ in range(3):
            let_time_pass(house, outwait)
        line.send("text")
        assert isinstance(line.next(), CloseConnection)


def test_pipelined_upload_outlives_the_header_timeout(
    house: BridgeHarness, outwait: Outwait
) -> None:
    """PHONE-058."""
    device, secret = house.pair()
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    first = HEAD + b"\r\n" + half_an_output(device, secret)
    with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as line:
        line.sendall(first)
        await_uploads(house, 1)
        let_time_pass(house, outwait)
        line.sendall(b"b")
        read_until(line, b" 204 ")


def test_stalled_upload_returns_503_and_frees_its_slot(
    house: BridgeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-046."""
    phone = house.pair()
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    with monkeypatch.context() as impatient:
        impatient.setattr(phone_api, "STALL_TIMEOUT_S", 0.2)
        for _ in range(phone_api.MAX_UPLOADS + 1):
            with socket.create_connection(("127.0.0.1", house.port), DEADLINE_S) as line:
                line.sendall(half_an_output(*phone))
                read_until(line, b" 503 ")
    assert list(house.handed_in.folder.iterdir()) == []
    assert house.http.put("/updates/r:t/1/f", auth=phone, content=b"ab").status_code == 204


def test_uploads_beyond_the_concurrency_limit_return_503(house: BridgeHarness) -> None:
    """PHONE-046."""
    phone = house.pair()
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    with ExitStack() as lines:
        for number in range(1, phone_api.MAX_UPLOADS + 1):
            line = socket.create_connection(("127.0.0.1", house.port), DEADLINE_S)
            lines.enter_context(line).sendall(half_an_output(*phone))
            await_uploads(house, number)
        late = house.http.put("/updates/r:t/1/f", auth=phone, content=b"ab")
        assert (late.status_code, late.json()["name"]) == (503, "busy")
    await_uploads(house, 0)
    assert house.http.put("/updates/r:t/1/f", auth=phone, content=b"ab").status_code == 204


def test_slow_disk_sync_does_not_block_other_requests(
    house: BridgeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-059."""
    phone = house.pair()
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    began, answered = threading.Event(), threading.Event()

    def sync(_path: Path) -> None:
        began.set()
        assert answered.wait(DEADLINE_S)

    monkeypatch.setattr(file_stores, "sync", sync)
    with ThreadPoolExecutor(1) as other:
        put = other.submit(house.http.put, "/updates/r:t/1/f", auth=phone, content=b"ab")
        assert began.wait(DEADLINE_S)
        house.http.get("/index.html", timeout=DEADLINE_S / 2)
        answered.set()
        assert put.result(DEADLINE_S).status_code == 204


def await_uploads(house: BridgeHarness, number: int) -> None:
    """Wait until a phone hands in so many outputs at once; each look is a request to the bridge."""

    def count_uploads() -> int:
        if house.web.uploads["phone"] != number:
            house.http.get("/index.html")
        return house.web.uploads["phone"]

    wait_until(count_uploads, f"{number} uploads are open", accept=lambda seen: seen == number)


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/../../etc/passwd", {}), ("/assets/../../settings.py", {}), ("/%2e%2e/settings.py", {}),
        ("//etc/passwd", {}), ("/%00", {}), (f"/images/{SHA.upper()}", {}),
        (f"/images/{SHA}%00", {}), (f"/images/..%2f{SHA}", {}), (f"/updates/t/{'9' * 5000}/f", {}),
    ],
)  # fmt: skip
def test_path_traversal_and_noncanonical_digests_return_404(
    house: BridgeHarness, path: str, headers: dict[str, str]
) -> None:
    """PHONE-041, PHONE-043."""
    assert house.http.get(path, auth=house.pair(), headers=headers).status_code == 404


def test_range_requests_never_return_more_than_the_file(house: BridgeHarness) -> None:
    """PHONE-040, PHONE-041."""
    phone, found = house.pair(), {}
    many = ",".join(f"{at}-{at}" for at in range(0, 9_000, 2))
    for asked in ("0-0", "-5", "9999-99999", "10000-", "0-" + ",0-" * 900, many):
        reply = house.http.get(f"/images/{SHA}", auth=phone, headers={"range": f"bytes={asked}"})
        found[asked] = (reply.status_code, len(reply.content))
    *several, first, second = found.values()
    assert several == [(206, 1), (206, 5), (206, 1), (416, 0)]
    assert first == second == (200, len(CONTENT))


def test_cross_origin_request_is_refused_without_cors_headers_or_cookies(
    house: BridgeHarness,
) -> None:
    """PHONE-040."""
    house.pair()
    foreign = {"origin": "http://elsewhere.example"}
    for method, path in (("DELETE", "/pair"), ("POST", "/status"), ("GET", f"/images/{SHA}")):
        reply = house.http.request(method, path, headers=foreign)
        assert (reply.status_code, reply.json()["name"]) == (403, "origin_not_allowed")
        assert "access-control-allow-origin" not in reply.headers
        assert "set-cookie" not in reply.headers
    assert house.http.options("/pair", headers=foreign).status_code == 403


def test_long_user_name_is_truncated_in_the_log() -> None:
    """PHONE-058."""
    effects = world().do(AuthRequested(1.0, "q", "x" * 60_000, "0" * 64)).effects
    (logged,) = [repr(effect) for effect in effects if "entry.refused" in repr(effect)]
    assert "x" * 64 in logged
    assert "x" * 65 not in logged
