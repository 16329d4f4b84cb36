"""A board whose broker moved, or whose address nobody told it, against a real mosquitto."""

from __future__ import annotations

import functools
import queue
import random
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr
from roost.chassis.mqtt import client
from roost.chassis.mqtt.broker_locator import BrokerLocator
from roost.chassis.mqtt.ca_rotation import CAWatcher
from roost.chassis.mqtt.discovery import Advertiser
from roost.chassis.mqtt.fallback_addresses import known_addresses, store_addresses
from roost.chassis.mqtt.mdns_records import ServiceRecord
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.cli import app
from roost.site.mdns import build_advertisement

from tests.support.secured_broker import SecuredBroker, Serve, make_site, running_broker
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system

DEAD = "mqtts://127.0.0.1:1"


def settings(broker: SecuredBroker, url: str, **more: Any) -> BrokerSettings:
    """Those of the board p1."""
    return BrokerSettings(
        broker=url,
        username="p1",
        password=SecretStr(broker.passwords["p1"]),
        ca_file=broker.authority,
        **more,
    )


@contextmanager
def connecting(with_: BrokerSettings) -> Iterator[Session]:
    """A session that tries without long pauses."""
    session = Session(with_, "p1", rng=random.Random(1))
    session._client.reconnect_delay_set(0.05, 0.05)  # type: ignore[arg-type] # fractions work
    session.start()
    try:
        yield session
    finally:
        session.stop()


@pytest.fixture
def told(monkeypatch: pytest.MonkeyPatch) -> Callable[..., queue.SimpleQueue[str]]:
    """Let the network tell of these brokers; returns what is logged."""

    def tell(*seen: ServiceRecord) -> queue.SimpleQueue[str]:
        look = functools.partial(BrokerLocator, look=lambda _interfaces: list(seen))
        monkeypatch.setattr(client, "BrokerLocator", look)
        said: queue.SimpleQueue[str] = queue.SimpleQueue()
        monkeypatch.setattr(BrokerLocator, "_log_once", lambda _self, event, _why: said.put(event))
        return said

    return tell


def test_moved_broker_is_discovered_by_site_name(shared_broker: SecuredBroker) -> None:
    """Uses real multicast; the certificate is verified against the site name (BROKER-032)."""
    moved = settings(shared_broker, DEAD, site=shared_broker.site.name)
    advertiser = Advertiser(lambda: build_advertisement(shared_broker.folder), "127.0.0.1")
    advertiser.start()
    try:
        with connecting(moved) as session:
            assert session.wait_connected(DEADLINE_S * 3)
            assert session.peer == ("127.0.0.1", shared_broker.site.port)
    finally:
        advertiser.stop()


def test_auto_discovers_the_broker_and_verifies_its_address(
    shared_broker: SecuredBroker, told: Callable[..., queue.SimpleQueue[str]]
) -> None:
    """Without a site name, the certificate must match the discovered address (BROKER-031)."""
    said = told(build_advertisement(shared_broker.folder))
    with connecting(settings(shared_broker, "auto")) as session:
        assert session.wait_connected(DEADLINE_S)
    assert said.empty()


@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")  # paho's, of failed handshakes
def test_broker_with_the_same_name_but_another_ca_is_distrusted(
    shared_broker: SecuredBroker, tmp_path: Any, told: Callable[..., queue.SimpleQueue[str]]
) -> None:
    """BROKER-030."""
    root = tmp_path / "stranger"
    root.mkdir()
    with running_broker(root, make_site(root, name=shared_broker.site.name)) as stranger:
        claimed = replace(build_advertisement(shared_broker.folder), port=stranger.site.port)
        said = told(claimed, build_advertisement(shared_broker.folder))
        with connecting(settings(shared_broker, "auto", site=shared_broker.site.name)) as session:
            assert said.get(timeout=DEADLINE_S) == "broker.distrusted"
            assert session.wait_connected(DEADLINE_S)


@pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
def test_certificate_for_another_site_from_the_same_ca_is_distrusted(
    tmp_path: Any, told: Callable[..., queue.SimpleQueue[str]]
) -> None:
    """BROKER-032."""
    with running_broker(tmp_path, make_site(tmp_path, name="hub")) as broker:
        broker.add("p1")
        said = told(build_advertisement(broker.folder))
        with connecting(settings(broker, DEAD, site="barn")) as session:
            assert said.get(timeout=DEADLINE_S) == "broker.not_found"
        lie = replace(build_advertisement(broker.folder), site="barn")
        said = told(lie)
        with connecting(settings(broker, "auto", site="barn")) as session:
            assert said.get(timeout=DEADLINE_S) == "broker.distrusted"
            assert not session.connected


def test_broker_show_and_doctor_list_discovered_brokers(
    shared_broker: SecuredBroker, capfd: pytest.CaptureFixture[str]
) -> None:
    """BROKER-033."""
    advertiser = Advertiser(lambda: build_advertisement(shared_broker.folder), "127.0.0.1")
    advertiser.start()
    try:
        # Others on this machine may say under its host name that it has more addresses.
        at = rf"[0-9., ]*\b127\.0\.0\.1\b[0-9., ]* port {shared_broker.site.port}\b"
        wanted = re.compile(rf"{shared_broker.site.name} \(broker\) at {at}")
        show = ["broker", "show", "--folder", str(shared_broker.folder.paths.root)]

        def run(command: list[str]) -> str:
            assert app.main(command) == 0 or command is not show
            return capfd.readouterr().out

        for command in (show, ["doctor", "--broker", DEAD]):
            # It looks for a moment: where the machine is busy, the answer may come too late.
            wait_until(partial(run, command), "the broker is listed", accept=wanted.search)
    finally:
        advertiser.stop()


def test_moved_broker_is_reached_at_a_stored_address_without_mdns(
    shared_broker: SecuredBroker, serve: Serve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BROKER-036."""
    site = replace(shared_broker.site, hosts=("127.0.0.1", "localhost"))
    shared_broker.folder.paths.site.write_text(site.dump())
    serve(shared_broker.folder)
    file = tmp_path / "ca.pem"
    file.write_bytes(shared_broker.authority.read_bytes())
    before = settings(
        shared_broker,
        shared_broker.site.url,
        site=shared_broker.site.name,
        join_port=site.join_port,
    )
    before = before.model_copy(update={"ca_file": file})
    peer = ("127.0.0.1", shared_broker.site.port)
    CAWatcher(before, lambda: peer, random.Random(1)).poll()
    assert known_addresses(before) == [peer, ("localhost", shared_broker.site.port)]
    monkeypatch.setattr(
        client, "BrokerLocator", functools.partial(BrokerLocator, look=lambda _where: [])
    )
    with connecting(before.model_copy(update={"broker": DEAD})) as session:
        assert session.wait_connected(DEADLINE_S * 3)


@pytest.mark.parametrize("text", ["{}", '["x"]', '[["", 1]]', '[["x", 0]]', "nonsense"])
def test_invalid_address_list_leaves_stored_addresses_unchanged(tmp_path: Path, text: str) -> None:
    board = BrokerSettings(ca_file=tmp_path / "ca.pem")
    assert store_addresses(board, '[["a", 1]]')
    with pytest.raises(ValueError, match=r"expected a list of hosts|Expecting"):
        store_addresses(board, text)
    assert known_addresses(board) == [("a", 1)]
