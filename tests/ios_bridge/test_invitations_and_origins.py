"""An invitation's details and feed, and access by web apps on other origins."""

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.chassis.errors import ChassisError
from roost.ios_bridge.adapters.feeds import FeedReader
from roost.ios_bridge.adapters.file_stores import FileCache
from roost.ios_bridge.core.events import InviteArrived
from roost.ios_bridge.invitation import build_invite
from roost.ios_bridge.settings import BridgeSettings
from roost.protocol.phone.messages import PhoneActivity, PhoneFeed

from .test_http_api import TOKEN, BridgeHarness
from .websocket import WebSocketClient

APP = "https://app.example"
FILE = b"newest"
ENTRY = {"topic": "maps/2", "sha256": hashlib.sha256(FILE).hexdigest(), "size": len(FILE)}
INDEX = {"maps": [{}, {**ENTRY, "private": 1}], "huge": {**ENTRY, "size": 10**9}, "open": ["a"]}


class RetainedTopics:
    """A transport that serves the index and the file."""

    def fetch_topic(self, topic: str, into: Path, _timeout_s: float) -> None:
        """Write a topic's payload."""
        if topic == "absent":
            raise ChassisError("timed out")
        into.write_bytes(json.dumps(INDEX).encode() if topic == "index" else FILE)


@pytest.fixture
def house(tmp_path: Path) -> Iterator[BridgeHarness]:
    feeds = FeedReader(FileCache(tmp_path / "files", 10**6), RetainedTopics(), 1)
    api = {"feeds": feeds, "origins": (APP,), "url": "https://public.example/phone"}
    bridge = BridgeHarness(tmp_path, api=api)
    bridge.server.start()
    with bridge.http:
        yield bridge
    bridge.server.stop()


def pair(house: BridgeHarness, feed: PhoneFeed | None) -> tuple[str, str]:
    house.world.do(InviteArrived(5.0, build_invite(TOKEN, "phone", 60, feed=feed)))
    return "phone", house.http.post("/pair", json={"token": TOKEN}).json()["secret"]


def test_details_need_an_open_invitation_and_leave_it_open(house: BridgeHarness) -> None:
    """PHONE-067."""

    def read(token: str = TOKEN) -> dict[str, object]:
        return house.http.post("/invitation", json={"token": token}).json()

    house.world.do(InviteArrived(1.0, build_invite(TOKEN, "phone", 4, "expired")))
    assert read()["name"] == "unknown_token"
    house.world.do(InviteArrived(5.0, build_invite(TOKEN, "phone", 60, "Zoë")))
    assert read("z" * 22)["name"] == "unknown_token"
    assert read() == read() == {"device": "phone", "details": "Zoë"}
    assert house.http.post("/pair", json={"token": TOKEN}).status_code == 200
    assert read()["name"] == "unknown_token"


def test_feed_reveals_only_its_entry_and_fetches_an_evicted_file_again(
    house: BridgeHarness,
) -> None:
    """PHONE-069."""
    phone = pair(house, PhoneFeed(topic="index", path=("maps", -1)))
    download = f"/models/{ENTRY['sha256']}"
    assert house.http.post("/feed", auth=("phone", "wrong")).status_code == 401
    assert house.http.get(download, auth=phone).status_code == 404
    assert house.http.post("/feed", auth=phone).json() == {"v": 1, "name": "feed", **ENTRY}
    house.cache.find(ENTRY["sha256"]).unlink()
    assert house.http.post("/feed", auth=phone).status_code == 200
    assert house.http.get(download, auth=phone).content == FILE


@pytest.mark.parametrize(
    ("key", "answers"), [("open", [True, False]), ("missing", [None, None]), (None, [None, None])]
)
def test_activity_reveals_only_whether_a_name_is_listed(
    house: BridgeHarness, key: str | None, answers: list[bool | None]
) -> None:
    """PHONE-069."""
    activity = key and PhoneActivity(topic="index", key=key)
    invite = build_invite(TOKEN, "phone", 60).model_copy(update={"activity": activity})
    house.world.do(InviteArrived(5.0, invite))
    phone = "phone", house.http.post("/pair", json={"token": TOKEN}).json()["secret"]
    assert house.http.post("/activity/a", auth=("phone", "wrong")).status_code == 401
    replies = [house.http.post(f"/activity/{name}", auth=phone).json() for name in "ab"]
    assert replies == [{"active": answer} for answer in answers]


@pytest.mark.parametrize(
    ("feed", "status"),
    [
        (None, 404),
        (PhoneFeed(topic="index", path=("maps", 0)), 404),
        (PhoneFeed(topic="index", path=("huge",)), 404),
        (PhoneFeed(topic="maps/2", path=()), 404),
        (PhoneFeed(topic="absent", path=()), 503),
    ],
)
def test_feed_without_a_usable_entry(
    house: BridgeHarness, feed: PhoneFeed | None, status: int
) -> None:
    assert house.http.post("/feed", auth=pair(house, feed)).status_code == status


def test_only_own_and_allowed_origins_are_served(house: BridgeHarness) -> None:
    """PHONE-070."""
    for origin in (APP, "http://bridge", "https://public.example:443"):
        with WebSocketClient(house.port, origin=origin) as client:
            assert client.accepted, origin
    for origin in ("null", "", f"{APP}.org", "http://app.example", "http://bridge:81"):
        with WebSocketClient(house.port, origin=origin) as client:
            assert client.status == 403, origin
        reply = house.http.post("/pair", json={"token": TOKEN}, headers={"origin": origin})
        assert "ROOST_PHONE_ORIGINS" in reply.json()["reason"]
    reply = house.http.post("/feed", headers={"origin": APP})
    assert (reply.status_code, reply.headers["access-control-allow-origin"]) == (401, APP)


def test_origins_are_normalized_and_wildcards_and_paths_are_rejected() -> None:
    settings = BridgeSettings(phone_origins="https://App.example:443/, http://localhost:5173")
    assert settings.allowed_origins == (APP, "http://localhost:5173")
    for origin in ("*", "null", "app.example", f"{APP}/page", "https://*.example"):
        with pytest.raises(ValueError, match="must list origins"):
            BridgeSettings(phone_origins=origin)
