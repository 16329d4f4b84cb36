"""A bridge whose broker is elsewhere than its settings say, against a real mosquitto."""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import httpx
import pytest
from roost.chassis.mqtt.discovery import Advertiser
from roost.ios_bridge.invitation import build_invite
from roost.site.mdns import build_advertisement

from tests.ios_bridge.test_http_api import connect as connect_packet
from tests.ios_bridge.websocket import WebSocketClient
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.secured_broker import SecuredBroker, await_connected
from tests.support.waiting import DEADLINE_S

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.secured_broker import Client

pytestmark = pytest.mark.system
TOKEN = "T" * 22


def test_phones_connect_through_a_broker_discovered_by_mdns(
    shared_broker: SecuredBroker, connect: Callable[..., Client], tmp_path: Path
) -> None:
    """PHONE-056."""
    port, log = free_port(), tmp_path / "log"
    environment = {
        **os.environ, **shared_broker.settings_of("services", "ios-bridge"),
        "ROOST_BROKER": "mqtts://127.0.0.1:1", "ROOST_SITE": shared_broker.site.name,
        "ROOST_MDNS": "127.0.0.1", "ROOST_PHONE_PORT": str(port),
        "ROOST_CA_FILE": str(shared_broker.authority),
        "ROOST_STATE_DIR": str(tmp_path / "bridge"),
    }  # fmt: skip
    people = replace(build_advertisement(shared_broker.folder), port=shared_broker.site.people_port)
    advertiser = Advertiser(lambda: people, "127.0.0.1")
    advertiser.start()
    with log.open("wb") as out:
        bridge = Process(
            [sys.executable, "-m", "roost.ios_bridge"], env=environment, stdout=out, stderr=out
        )
    try:
        await_connected(log, bridge)
        operator = connect(shared_broker, "operator")
        operator.subscribe("phones/bridge", "phones/state")
        operator.until("phones/bridge")  # sent after its subscriptions: now it hears invitations
        operator.publish("phones/invite", build_invite(TOKEN, "anna", 60).encode())
        while b"anna" not in operator.inbox.get(timeout=DEADLINE_S).payload:
            pass
        reply = httpx.post(
            f"http://127.0.0.1:{port}/pair", json={"token": TOKEN}, timeout=DEADLINE_S
        )
        with WebSocketClient(port) as phone:
            phone.send(connect_packet(b"anna", reply.json()["secret"].encode()))
            answer = phone.receive()
        assert answer is not None, log.read_text()
        assert answer[0] >> 4 == 2  # CONNACK
    finally:
        bridge.kill()
        bridge.wait(DEADLINE_S)
        advertiser.stop()
