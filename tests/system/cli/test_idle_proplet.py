"""A proplet without work gives its memory back, and wakes when anything comes (TASK-220)."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.protocol.task.presence import FleetPace, Presence, Telemetry
from roost.protocol.task.proplet_requests import DrainProplet
from roost.protocol.task.topics import DRAIN, FLEET_PACE, PRESENCE, TELEMETRY
from roost.site.broker import BrokerLaunchPlan

from tests.support.processes import Process

pytestmark = pytest.mark.system

DEADLINE_S = 60.0


def runs(process: Process[bytes], module: str) -> bool:
    """Whether a process is this program now."""
    return module.encode() + b"\0" in Path(f"/proc/{process.pid}/cmdline").read_bytes()


def wait_until(process: Process[bytes], module: str) -> None:
    """Wait until it is."""
    ends = time.monotonic() + DEADLINE_S
    while not runs(process, module):
        assert process.poll() is None
        assert time.monotonic() < ends, f"it did not become {module}"
        time.sleep(0.05)


def test_sleeping_proplet_stays_online_and_handles_requests(
    broker: BrokerLaunchPlan, tmp_path: Path
) -> None:
    settings = {
        "ROOST_BROKER": broker.url, "ROOST_PROPLET_ID": "p", "ROOST_IDLE_S": "0.1",
        "ROOST_STATE_DIR": str(tmp_path / "state"), "ROOST_DATA_DIR": str(tmp_path / "data"),
        "ROOST_TELEMETRY_S": "0.5",
    }  # fmt: skip
    (tmp_path / "data").mkdir()
    argv = [sys.executable, "-m", "roost.proplet"]
    with Process(argv, env={**os.environ, **settings}) as proplet:
        try:
            wait_until(proplet, "roost.proplet")
            wait_until(proplet, "roost.proplet.idle")
            with BrokerConnection.connect(broker.url) as wire:
                wire.subscribe(TELEMETRY.format(proplet_id="p"), retained=False)
                assert wire.next(DEADLINE_S) is not None, "it still tells how the device does"
                card = get_retained(wire, PRESENCE, Presence, proplet_id="p")
                assert card is not None
                assert card.status == "online"
                wire.publish(DRAIN.format(proplet_id="p"), DrainProplet(drain=True))
                wait_until(proplet, "roost.proplet")
                wire.publish(FLEET_PACE.template, FleetPace(idle_period_s=1.0), retain=True)
                wire.subscribe(PRESENCE.format(proplet_id="p"))
                ends = time.monotonic() + DEADLINE_S
                while (
                    not (card := get_retained(wire, PRESENCE, Presence, proplet_id="p"))
                    or not card.draining
                ):
                    assert time.monotonic() < ends, card
                wait_until(proplet, "roost.proplet.idle")
                with BrokerConnection.connect(
                    broker.url
                ) as later:  # what has connected says goodbye
                    later.subscribe(TELEMETRY.format(proplet_id="p"), retained=False)
                    assert Telemetry.decode(later.next(DEADLINE_S).payload).period_s == 1
                proplet.terminate()
                assert proplet.wait(DEADLINE_S) == 0
                card = get_retained(wire, PRESENCE, Presence, proplet_id="p")
                assert card is not None
                assert (card.status, card.stopped) == ("offline", True)
        finally:
            proplet.kill()
