"""The shared exchanges over HTTP: a bridge answers as written, and a phone understands."""

import base64
import hashlib
import json
from pathlib import Path
from typing import Any

import httpx
import pytest
from roost.chassis.one_time_tokens import digest
from roost.ios_bridge.adapters import core_requests as asking
from roost.ios_bridge.core.events import InviteArrived
from roost.ios_bridge.core.pairing import derive_sensor_password
from roost.ios_bridge.simulator.client import (
    BridgeRejectedError,
    BridgeUnreachableError,
    Credentials,
    OutputTooLargeError,
    download_file,
    pair,
    upload_output,
)
from roost.protocol.phone.messages import InvitePhone, PhoneFile

from .test_http_api import BridgeHarness
from .world import phone_status

VECTORS = json.loads(
    (Path(__file__).parents[2] / "specs" / "vectors" / "phone" / "http.json").read_text()
)
CASES: list[dict[str, Any]] = VECTORS["cases"]
MINE = [
    case
    for case in CASES + VECTORS["proxy_cases"]
    if case["call"] in ("pair", "fetch", "hand_in") and "headers" not in case["request"]
]
"""The simulated phone asks for whole files only, and for nothing else."""
FILE = base64.b64decode(VECTORS["file"])
SHA = hashlib.sha256(FILE).hexdigest()


def is_said(wanted: dict[str, Any], said: dict[str, Any]) -> bool:
    """Tell whether all fields are there, with these values; * is any text."""
    return all(said.get(k) == v or (v == "*" and said.get(k)) for k, v in wanted.items())


def test_bridge_responses_match_the_vectors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-002, PHONE-040."""
    house = BridgeHarness(tmp_path, limit=8)
    with house.cache.temporary() as path:
        path.write_bytes(FILE)
        house.cache.add(path)
    invite = InvitePhone(invite_id="i", token_sha256=digest("T" * 22), device="phone")
    house.world.do(InviteArrived(5.0, invite))
    house.server.start()
    passwords = {"other": "x" * 22}
    with house.http, monkeypatch.context() as patched:
        for case in CASES:
            if case["reply"]["status"] == 503:
                patched.setattr(asking, "TIMEOUT_S", 0.01)
            house.silent = case["reply"]["status"] == 503
            reply = ask(house.http, case["request"], passwords)
            check(reply, case)
            if case["means"] == "paired":
                passwords["phone"] = reply.json()["secret"]
                passwords["reader"] = derive_sensor_password(digest(passwords["phone"]))
                house.world.do(phone_status(1.0))
                house.world.run_until_ready("phone", "r:t", 1.0)
            patched.undo()
    house.server.stop()


def ask(http: httpx.Client, request: dict[str, Any], passwords: dict[str, str]) -> httpx.Response:
    """Send a request of the vectors."""
    body = json.dumps(request["body"]) if "body" in request else request.get("text")
    auth = ("phone", passwords[request["auth"]]) if "auth" in request else None
    headers = {name: text.format(sha256=SHA) for name, text in request.get("headers", {}).items()}
    path = request["path"].format(sha256=SHA)
    return http.request(request["method"], path, content=body, auth=auth, headers=headers)


def check(reply: httpx.Response, case: dict[str, Any]) -> None:
    """Compare a reply with the one of the vectors."""
    wanted = case["reply"]
    assert reply.status_code == wanted["status"], case["name"]
    headers = {name: text.format(sha256=SHA) for name, text in wanted.get("headers", {}).items()}
    assert is_said(headers, dict(reply.headers)), case["name"]
    if "body" in wanted:
        assert is_said(wanted["body"], reply.json()), case["name"]
    if "file" in wanted:
        assert (
            reply.content == FILE[int(wanted["file"].removeprefix("from ").replace("all", "0")) :]
        )


@pytest.mark.parametrize("case", MINE, ids=[case["name"] for case in MINE])
def test_simulated_phone_interprets_responses_as_the_vectors_specify(
    case: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-002, PHONE-040."""
    wanted = case["reply"]
    reply = httpx.Response(wanted["status"], json=wanted.get("body"))
    if "file" in wanted:
        reply = httpx.Response(wanted["status"], content=FILE)
    monkeypatch.setattr(httpx, "request", lambda *_args, **_more: reply)
    assert understood(case, tmp_path) == case["means"]


@pytest.mark.parametrize(("header", "wait_s"), [("7", 7), ("86400", 120), ("soon", 0)])
def test_simulated_phone_reads_retry_after(
    header: str, wait_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PHONE-040."""
    reply = httpx.Response(429, headers={"retry-after": header}, text="<html>")
    monkeypatch.setattr(httpx, "request", lambda *_args, **_more: reply)
    with pytest.raises(BridgeUnreachableError) as caught:
        pair("http://bridge", "T" * 22)
    assert caught.value.retry_after_s == wait_s


def understood(case: dict[str, Any], folder: Path) -> str:
    """Let the simulated phone ask, and return what it makes of the reply."""
    request, who = case["request"], Credentials("http://bridge", "phone", "secret", "p/")
    try:
        if case["call"] == "pair":
            assert pair(who.url, request["body"]["token"]).prefix == who.prefix
            return "paired"
        if case["call"] == "fetch":
            assert download_file(
                who, PhoneFile(name="g", sha256=SHA, size=len(FILE)), folder
            ).is_file()
            return "fetched"
        _, _, task_id, attempt, name = request["path"].split("/")
        (folder / "out").write_text(request["text"])
        upload_output(who, (task_id, int(attempt)), name, folder / "out")
    except OutputTooLargeError:
        return "too_large"
    except BridgeRejectedError:
        return "refused"
    except BridgeUnreachableError:
        return "away"
    return "taken"


def test_derived_sensor_password_matches_the_vector() -> None:
    """PHONE-047."""
    reader = VECTORS["reader"]
    assert derive_sensor_password(digest(reader["secret"])) == reader["password"]


def test_vectors_cover_every_route_and_error() -> None:
    """The WebSocket and the web page are excluded (PHONE-002)."""
    asked = {(c["request"]["method"], c["request"]["path"].split("/")[1]) for c in CASES}
    assert asked == {
        ("POST", "pair"), ("DELETE", "pair"), ("POST", "status"), ("GET", "images"),
        ("GET", "models"), ("PUT", "updates"),
    }  # fmt: skip
    refused = {c["reply"]["body"]["name"] for c in CASES if c["means"] in ("refused", "forgotten")}
    assert refused == {"unknown_token", "unknown_phone", "not_wanted", "malformed"}
