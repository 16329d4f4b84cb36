"""A proplet without work gives its memory back, and wakes when anything comes (TASK-220)."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest
from roost.client.mqtt.connection import BrokerConnection, get_retained
from roost.protocol.task.presence import FleetPace, Presence, Telemetry
from roost.protocol.task.proplet_requests import DrainProplet
from roost.protocol.task.topics import DRAIN, FLEET_PACE, PRESENCE, TELEMETRY
from roost.site.broker import BrokerLaunchPlan

from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system


def runs(process: Process[bytes], module: str) -> bool:
    """Whether a process is this program now."""
    return module.encode() + b"\0" in Path(f"/proc/{process.pid}/cmdline").read_bytes()


def await_module(process: Process[bytes], module: str) -> None:
    """Wait until a process runs a module."""

    def is_running() -> bool:
        assert process.poll() is None
        return runs(process, module)

    wait_until(is_running, f"the proplet runs {module}", max_pause_s=0.05)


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
            await_module(proplet, "roost.proplet")
            await_module(proplet, "roost.proplet.idle")
            with BrokerConnection.connect(broker.url) as wire:
                wire.subscribe(TELEMETRY.format(proplet_id="p"), retained=False)
                assert wire.next(DEADLINE_S) is not None, "it still tells how the device does"
                card = get_retained(wire, PRESENCE, Presence, proplet_id="p")
                assert card is not None
                assert card.status == "online"
                wire.publish(DRAIN.format(proplet_id="p"), DrainProplet(drain=True))
                await_module(proplet, "roost.proplet")
                wire.publish(FLEET_PACE.template, FleetPace(idle_period_s=1.0), retain=True)
                wire.subscribe(PRESENCE.format(proplet_id="p"))
                wait_until(
                    lambda: get_retained(wire, PRESENCE, Presence, proplet_id="p"),
                    "the proplet is draining",
                    accept=lambda card: card and card.draining,
                )
                await_module(proplet, "roost.proplet.idle")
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
