"""What phones reach over HTTP, in front of a real core."""

import hashlib
import json
import random
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from socket import create_server
from typing import Any

import httpx
import pytest
from roost.chassis.one_time_tokens import digest
from roost.ios_bridge.adapters import core_requests as asking
from roost.ios_bridge.adapters.core_requests import CoreRequestDispatcher
from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore
from roost.ios_bridge.adapters.http_server import WebServer, bind
from roost.ios_bridge.adapters.mqtt_proxy import MqttProxy
from roost.ios_bridge.adapters.phone_api import PhoneApi
from roost.ios_bridge.core.effects import Answer
from roost.ios_bridge.core.events import AttemptStatusReported, InviteArrived, RevocationRequested
from roost.ios_bridge.core.packet_filter import MAX_PACKET
from roost.ios_bridge.core.state_changes import LINK
from roost.ios_bridge.settings import BridgeSettings
from roost.protocol.phone.messages import InvitePhone

from tests.support.waiting import DEADLINE_S

from .websocket import WebSocketClient
from .world import World, phone_status, world

TOKEN = "A" * 22
CONTENT = random.Random(1).randbytes(10_000)
SHA = hashlib.sha256(CONTENT).hexdigest()
LIMIT = 50_000


class BridgeHarness:
    """A bridge without a broker: core, HTTP side, folders."""

    def __init__(
        self,
        folder: Path,
        limit: int = LIMIT,
        found: Callable[[], tuple[str, int] | None] = lambda: None,
        api: dict[str, Any] | None = None,
        **broker: Any,
    ) -> None:
        self.world: World = world()
        self.silent = False
        self.reported = threading.Event()
        self.posting_threads: dict[type, int] = {}
        self.questions = CoreRequestDispatcher(self.post, "n")
        self.cache, self.handed_in = (
            FileCache(folder / "files", 10**6),
            UploadStore(folder / "outputs"),
        )
        where = {"broker": "mqtt://127.0.0.1:1", **broker}
        settings = BridgeSettings(topic_prefix="p/", phone_port=0, state_dir=folder, **where)
        pipes = MqttProxy(settings, self.questions, lambda: 5.0, (None, None), found)
        self.web = PhoneApi(
            self.questions, self.post, lambda: 5.0, self.cache, self.handed_in, pipes, "p/", limit,
            **(api or {}),
        )  # fmt: skip
        listening = bind(settings)
        self.port: int = listening.getsockname()[1]
        self.server = WebServer(self.web.application(), listening)
        self.http = httpx.Client(base_url=settings.url(self.port), timeout=DEADLINE_S)
        with self.cache.temporary() as path:
            path.write_bytes(CONTENT)
            self.cache.add(path)

    def post(self, event: Any) -> None:
        """Handle an event and deliver its response."""
        if self.silent:
            return
        self.posting_threads[type(event)] = threading.get_ident()
        for effect in self.world.do(event).effects:
            if isinstance(effect, Answer):
                self.questions.answer(effect)
        if isinstance(event, AttemptStatusReported):
            self.reported.set()

    def pair(self) -> tuple[str, str]:
        """Pair a phone and return its credentials."""
        invite = InvitePhone(invite_id="i", token_sha256=digest(TOKEN), device="phone")
        self.world.do(InviteArrived(5.0, invite))
        reply = self.http.post("/pair", json={"token": TOKEN})
        assert reply.status_code == 200, reply.text
        assert reply.headers["cache-control"] == "no-store"
        found = reply.json()
        assert (found["device"], found["topic_prefix"]) == ("phone", "p/")
        return found["device"], found["secret"]


@pytest.fixture
def house(tmp_path: Path) -> Iterator[BridgeHarness]:
    """Return a bridge without a broker."""
    made = BridgeHarness(tmp_path)
    made.server.start()
    with made.http:
        yield made
    made.server.stop()


@pytest.fixture
def phone(house: BridgeHarness) -> tuple[str, str]:
    """Return the credentials of a paired phone."""
    return house.pair()


def test_pairing_token_is_single_use_and_secrets_are_not_stored(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-050, PHONE-051."""
    again = house.http.post("/pair", json={"token": TOKEN})
    assert again.status_code == 403
    assert (again.json()["code"], again.json()["name"]) == (401, "unknown_token")
    secret = phone[1]
    assert len(secret) == 22
    assert secret not in repr(house.world.kinds)
    assert TOKEN not in repr(house.world.kinds)


def test_unpairing_requires_the_password_and_revokes_access(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-054."""
    assert house.http.delete("/pair", auth=(phone[0], "x" * 22)).status_code == 401
    assert house.http.get(f"/images/{SHA}", auth=phone).status_code == 200
    assert house.http.delete("/pair", auth=phone).status_code == 204
    assert house.http.get(f"/images/{SHA}", auth=phone).status_code == 401


@pytest.mark.parametrize(
    ("body", "status"), [(b"hello", 400), (b'{"token": "short"}', 400), (b"x" * 70_000, 413)]
)
def test_malformed_or_oversized_pairing_request_is_rejected(
    house: BridgeHarness, body: bytes, status: int
) -> None:
    """PHONE-040, PHONE-051."""
    reply = house.http.post("/pair", content=body)
    assert reply.status_code == status
    assert reply.json()["name"] in {"malformed", "too_large"}


@pytest.mark.parametrize("path", ["/images/", "/models/"])
def test_download_by_digest_supports_ranges_and_etags(
    house: BridgeHarness, phone: tuple[str, str], path: str
) -> None:
    """PHONE-041."""
    whole = house.http.get(path + SHA, auth=phone)
    assert (whole.status_code, whole.content) == (200, CONTENT)
    assert whole.headers["etag"] == f'"{SHA}"'
    assert "immutable" in whole.headers["cache-control"]
    assert whole.headers["content-type"] == "application/octet-stream"
    assert whole.headers["x-content-type-options"] == "nosniff"
    assert whole.headers["content-security-policy"] == "sandbox"
    part = house.http.get(path + SHA, auth=phone, headers={"range": "bytes=100-199"})
    assert (part.status_code, part.content) == (206, CONTENT[100:200])
    assert part.headers["content-range"] == "bytes 100-199/10000"
    rest = {"range": "bytes=9990-", "if-range": f'"{SHA}"'}
    assert house.http.get(path + SHA, auth=phone, headers=rest).content == CONTENT[9990:]
    other = {"range": "bytes=9990-", "if-range": '"other"'}
    assert house.http.get(path + SHA, auth=phone, headers=other).content == CONTENT
    same = house.http.get(path + SHA, auth=phone, headers={"if-none-match": f'"{SHA}"'})
    assert (same.status_code, same.content) == (304, b"")


@pytest.mark.parametrize("name", ["0" * 64, "..%2fstate.sqlite", "x"])
def test_file_outside_the_cache_returns_404(
    house: BridgeHarness, phone: tuple[str, str], name: str
) -> None:
    """PHONE-041."""
    reply = house.http.get(f"/images/{name}", auth=phone)
    assert reply.status_code == 404


@pytest.mark.parametrize(
    ("method", "path"), [("GET", f"/images/{SHA}"), ("POST", "/status"), ("PUT", "/updates/t/1/f")]
)
@pytest.mark.parametrize(
    "headers",
    [{}, {"authorization": "Basic ?"}, {"authorization": "Basic YWJj"},
     {"authorization": "Bearer cGhvbmU6eA=="}, {"authorization": "Basic cGhvbmU6eA=="}],
)  # fmt: skip
def test_missing_or_wrong_credentials_return_401(
    house: BridgeHarness, phone: tuple[str, str], method: str, path: str, headers: dict[str, str]
) -> None:
    """PHONE-050."""
    assert phone[0] == "phone"
    reply = house.http.request(method, path, headers=headers, content=b"{}")
    assert reply.status_code == 401
    assert reply.json()["name"] == "unknown_phone"


def test_posted_sensor_reading_is_validated_and_stored(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-024, PHONE-026."""
    reply = house.http.post("/status", auth=phone, json={"battery": 77, "on_power": True})
    assert reply.status_code == 204
    senses = house.world.get(LINK, "phone").senses
    assert senses.get("battery", 5.0) == 77.0
    assert house.http.post("/status", auth=phone, json={"battery": 101}).status_code == 400


def test_upload_accepts_only_requested_outputs_within_the_size_limit(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-042."""
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    for content in (b"one", b"two"):
        reply = house.http.put("/updates/r:t/1/f", auth=phone, content=content)
        assert reply.status_code == 204
        assert reply.headers["etag"] == f'"{hashlib.sha256(content).hexdigest()}"'
    assert (house.handed_in.attempt("phone", "r:t", 1) / "f").read_bytes() == b"two"
    for wrong in ("r:t/2/f", "r:t/1/g", "other/1/f"):
        reply = house.http.put(f"/updates/{wrong}", auth=phone, content=b"x")
        assert (reply.status_code, reply.json()["name"]) == (409, "not_wanted")
    large = house.http.put("/updates/r:t/1/f", auth=phone, content=b"x" * (LIMIT + 1))
    assert (large.status_code, large.json()["name"]) == (413, "too_large")
    assert (house.handed_in.attempt("phone", "r:t", 1) / "f").read_bytes() == b"two"
    assert [path.name for path in house.handed_in.folder.iterdir()] == ["phone"]
    assert house.reported.wait(DEADLINE_S)  # it is told after the answer
    assert len(set(house.posting_threads.values())) == 1, "a request could overtake the report"
    (report,) = [
        each for each in house.world.take_published("/report") if each["status"] == "failed"
    ]
    assert report["reason"] == "output_too_large"
    assert "ROOST_OUTPUT_MAX_MB" in report["message"]


def test_upload_is_discarded_if_the_phone_is_revoked_midway(
    house: BridgeHarness, phone: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The phone's tasks are gone, so nothing would remove the file later (PHONE-053)."""
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    entered, answer = threading.Event(), house.questions.answer

    def answer_and_tell(effect: Answer) -> None:
        answer(effect)
        entered.set()

    monkeypatch.setattr(house.questions, "answer", answer_and_tell)

    def sent() -> Iterator[bytes]:
        yield b"the first half"
        assert entered.wait(DEADLINE_S)
        house.world.do(RevocationRequested(5.0, "phone"))
        yield b"the second half"

    reply = house.http.put("/updates/r:t/1/f", auth=phone, content=sent())
    assert (reply.status_code, reply.json()["name"]) == (401, "unknown_phone")
    assert list(house.handed_in.folder.iterdir()) == []


def test_upload_of_twice_the_limit_returns_413(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """The bridge drains part of the body so that the client can read the response (PHONE-046)."""
    house.world.do(phone_status(1.0))
    house.world.run_until_ready("phone", "r:t", 1.0)
    large = house.http.put("/updates/r:t/1/f", auth=phone, content=b"x" * (2 * LIMIT))
    assert large.status_code == 413


def test_unresponsive_core_returns_503(
    house: BridgeHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-040."""
    monkeypatch.setattr(asking, "TIMEOUT_S", 0.01)
    house.silent = True
    reply = house.http.post("/pair", json={"token": TOKEN})
    assert (reply.status_code, reply.json()["name"]) == (503, "busy")
    house.questions.answer(Answer("n-1", "phone"))


def connect(device: bytes, password: bytes) -> bytes:
    """Return an MQTT 5 CONNECT."""

    def field(text: bytes) -> bytes:
        return len(text).to_bytes(2, "big") + text

    body = field(b"MQTT") + b"\x05\xc2\x00\x0f\x00" + field(b"i") + field(device) + field(password)
    return bytes([0x10, len(body)]) + body


@pytest.mark.parametrize(
    ("frame", "code"), [(connect(b"phone", b"wrong"), 1008), (b"\xc0\x00", 1008), ("text", 1008)]
)
def test_websocket_closes_on_wrong_password_or_invalid_first_frame(
    house: BridgeHarness, phone: tuple[str, str], frame: bytes | str, code: int
) -> None:
    """PHONE-055."""
    assert phone[0] == "phone"
    with WebSocketClient(house.port) as socket:
        socket.send(frame)
        assert socket.receive() is None
        assert socket.code == code


def test_oversized_frame_before_authentication_closes_the_websocket(house: BridgeHarness) -> None:
    """PHONE-055."""
    with WebSocketClient(house.port) as socket:
        socket.send(bytes(2 * MAX_PACKET + 1))
        assert socket.receive() is None
        assert socket.code == 1009


def test_password_is_checked_before_packets_that_follow_connect(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-055."""
    too_long = b"\x30\xff\xff\xff\x7f"
    with WebSocketClient(house.port) as socket:
        socket.send(connect(phone[0].encode(), b"wrong") + too_long)
        assert socket.receive() is None
        assert (socket.code, socket.reason) == (1008, "unknown_phone: phone")


def test_phone_revoked_while_connecting_is_disconnected(
    house: BridgeHarness, phone: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-055."""
    answer = house.questions.answer

    def answer_and_revoke(effect: Answer) -> None:
        answer(effect)
        if house.world.do(RevocationRequested(5.0, phone[0])).effects:
            house.web.mqtt_proxy.disconnect(phone[0])

    with create_server(("127.0.0.1", 0)) as broker, WebSocketClient(house.port) as socket:
        at = f"mqtt://127.0.0.1:{broker.getsockname()[1]}"
        monkeypatch.setattr(house.web.mqtt_proxy, "_settings", BridgeSettings(broker=at))
        monkeypatch.setattr(house.questions, "answer", answer_and_revoke)
        socket.send(connect(b"phone", phone[1].encode()))
        assert socket.receive() is None


def test_websocket_without_the_mqtt_subprotocol_returns_403(house: BridgeHarness) -> None:
    """PHONE-055."""
    with WebSocketClient(house.port, protocol="chat") as socket:
        assert (socket.accepted, socket.status) == (False, 403)


def test_websocket_closes_with_1001_when_the_broker_is_unreachable(
    house: BridgeHarness, phone: tuple[str, str]
) -> None:
    """PHONE-055."""
    with WebSocketClient(house.port) as socket:
        socket.send(connect(b"phone", phone[1].encode()))
        assert socket.receive() is None
        assert socket.code == 1001


def test_error_response_has_code_name_and_suggested_fix(house: BridgeHarness) -> None:
    """PHONE-040, WIRE-021."""
    reply = house.http.post("/pair", json={"token": "B" * 22})
    assert json.loads(reply.content) == {
        "code": 401,
        "name": "unknown_token",
        "reason": "unknown_token (401): this token does not match an open invitation. "
        "Request a new invitation: a token works only once and expires soon.",
    }
