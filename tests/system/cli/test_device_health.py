"""A board that says what keeps it from its work: whoever looks at it is told."""

from __future__ import annotations

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.topics import PRESENCE, TELEMETRY
from roost.site.broker import BrokerLaunchPlan

from tests.support.cli import Roost

pytestmark = pytest.mark.system

FULL = "/var/lib/roost: No space left on device; it is tried again"


def test_list_shows_faults_of_online_devices_only(roost: Roost, broker: BrokerLaunchPlan) -> None:
    with BrokerConnection.connect(broker.url) as wire:
        for name, status in (("full", "online"), ("gone", "offline")):
            card = Presence(proplet_id=name, status=PresenceStatus(status), boot_id="b")
            told = Telemetry(trouble=FULL)
            wire.publish(PRESENCE.format(proplet_id=name), card, retain=True, expiry_s=None)
            wire.publish(TELEMETRY.format(proplet_id=name), told, retain=True, expiry_s=None)
    listed = roost("device", "list", "--broker", broker.url)
    assert listed.err == f"full: {FULL}\n"
