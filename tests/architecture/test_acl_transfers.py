"""On-demand transfers under the current ACL and under the one that existing sites have.

``released.acl`` is the output of ``mosquitto_acl`` at the last release without such transfers.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.errors import BrokerRejectedError, FetchTimeoutError
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.chassis.transfer.server import BlobServer
from roost.manager.bindings import load
from roost.manager.core.bindings.topics import topics_of
from roost.site.acl import mosquitto_acl

from tests.support.waiting import DEADLINE_S

CONTENT = random.Random(1).randbytes(100_000)
FETCH_TIMEOUT_S = 20.0
DENIED_S = 0.3
WORKLOADS = Path(__file__).parents[2] / "workloads"
USERS = {"phone-1": "ios-bridge"}
"""The users that act for another owner."""


@pytest.fixture(scope="module", params=["released", "current"])
def acl(request: pytest.FixtureRequest) -> str:
    """Return which ACL the broker uses."""
    return str(request.param)


@pytest.fixture(scope="module")
def port(
    acl: str, tmp_path_factory: pytest.TempPathFactory, start_mosquitto: Callable[[Path, str], Any]
) -> Iterator[int]:
    """Start mosquitto with two devices and a viewer."""
    folder = tmp_path_factory.mktemp("acl-broker")
    rules = (
        Path(__file__).with_name("released.acl").read_text()
        if acl == "released"
        else mosquitto_acl(topics_of(load(WORKLOADS)), proplets=["p1", "p2"], viewers=["eye"])
    )
    (folder / "acl").write_text(rules)
    (folder / "acl").chmod(0o600)
    yield from start_mosquitto(folder, f"acl_file {folder}/acl\n")


def transfer(
    port: int, folder: Path, owner: str, user: str, reader: str, timeout_s: float = FETCH_TIMEOUT_S
) -> bytes:
    """Offer a blob as its owner, and fetch it as a user that requests under a reader's name."""
    (folder / "blob").write_bytes(CONTENT)
    manifest = build_manifest(owner, folder / "blob", on_demand=True, retained=False)
    with ExitStack() as stack:

        def connect(name: str) -> Session:
            settings = BrokerSettings(broker=f"mqtt://127.0.0.1:{port}", username=name)
            session = Session(settings, name, rng=random.Random(1), clean=True)
            session.start()
            stack.callback(session.stop)
            assert session.wait_connected(DEADLINE_S)
            return session

        server = BlobServer(serving := connect(USERS.get(owner, owner)))
        server.offer(manifest, folder / "blob")
        stack.callback(server.withdraw, manifest)
        assert serving.wait_subscribed(DEADLINE_S)
        return bytes(RetainedFetcher(connect(user), reader=reader).fetch_bytes(manifest, timeout_s))


@pytest.mark.parametrize(
    ("owner", "reader"),
    [
        ("p1", "coordinator"),
        ("p1", "sum-server"),
        ("sum-server", "coordinator"),
        ("p1", "operator"),
        ("phone-1", "coordinator"),
        ("coordinator", "model-server"),
        ("operator", "model-server"),
        ("model-server", "p1"),
        ("model-server", "coordinator"),
        ("model-server", "operator"),
        ("model-server", "dashboard"),
        ("model-server", "ios-bridge"),
    ],
)
def test_transfers_need_no_new_rule(port: int, tmp_path: Path, owner: str, reader: str) -> None:
    """A user that may read a retained blob may also request it (BLOB-023)."""
    assert transfer(port, tmp_path, owner, reader, reader) == CONTENT


@pytest.mark.parametrize("user", ["p2", "ios-bridge"])
def test_a_devices_blob_stays_private(port: int, tmp_path: Path, user: str) -> None:
    """Another device gets no answer, and cannot request under a service's name (BLOB-023)."""
    with pytest.raises(FetchTimeoutError, match="byte 0"):
        transfer(port, tmp_path, "p1", user, user, DENIED_S)
    with pytest.raises((BrokerRejectedError, FetchTimeoutError)):
        transfer(port, tmp_path, "p1", user, "coordinator", DENIED_S)


def test_a_viewer_needs_the_current_acl(acl: str, port: int, tmp_path: Path) -> None:
    """The viewer's only new permission is to request public blobs (BLOB-023)."""
    if acl == "current":
        assert transfer(port, tmp_path, "model-server", "eye", "operator") == CONTENT
    else:
        with pytest.raises(BrokerRejectedError, match="the broker's ACL must let this user"):
            transfer(port, tmp_path, "model-server", "eye", "operator")
    with pytest.raises(BrokerRejectedError):
        transfer(port, tmp_path, "p1", "eye", "operator")
