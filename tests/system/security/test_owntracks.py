"""The OwnTracks app at a broker with users: what it says of a phone counts at the bridge."""

from __future__ import annotations

import json
import os
import sys
from typing import TYPE_CHECKING, Any

import httpx
import pytest
from roost.ios_bridge.invitation import build_invite
from roost.site.accounts.users import Role

from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.secured_broker import Client, SecuredBroker, await_connected
from tests.support.waiting import DEADLINE_S

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

pytestmark = pytest.mark.system
TOKEN = "T" * 22


def phones_said(operator: Client, wanted: Callable[[Any], bool]) -> None:
    """Wait until the bridge says this of its phones."""
    while True:
        message = operator.inbox.get(timeout=DEADLINE_S)
        if message.topic == "phones/state" and wanted(json.loads(message.payload)):
            return


def test_owntracks_battery_report_reaches_the_bridge(
    secured_broker: SecuredBroker, connect: Callable[..., Client], tmp_path: Path
) -> None:
    """PHONE-026, BROKER-017."""
    port, log = free_port(), tmp_path / "log"
    environment = {
        **os.environ, **secured_broker.settings_of("services", "ios-bridge"),
        "ROOST_OWNTRACKS": "true", "ROOST_PHONE_PORT": str(port),
        "ROOST_STATE_DIR": str(tmp_path / "bridge"),
    }  # fmt: skip
    with log.open("wb") as out:
        bridge = Process(
            [sys.executable, "-m", "roost.ios_bridge"], env=environment, stdout=out, stderr=out
        )
    try:
        await_connected(log, bridge)
        operator = connect(secured_broker, "operator")
        operator.subscribe("phones/bridge", "phones/state")
        operator.until("phones/bridge")
        operator.publish("phones/invite", build_invite(TOKEN, "iphone-1", 60).encode())
        phones_said(operator, lambda said: said["invites"])
        pair = f"http://127.0.0.1:{port}/pair"
        assert httpx.post(pair, json={"token": TOKEN}, timeout=DEADLINE_S).is_success
        secured_broker.add("anna", Role.SENSOR)
        app = connect(secured_broker, "anna")
        for power, why in ((2, "charging"), (1, "good_battery")):
            report = {"_type": "location", "batt": 80, "bs": power}
            app.publish("owntracks/anna/iphone-1", json.dumps(report).encode(), retain=True)
            phones_said(operator, lambda said, why=why: said["phones"][0]["why"].startswith(why))
    finally:
        bridge.kill()
        bridge.wait(DEADLINE_S)
