"""A person is told when a board is offline for long or has trouble, and when it has recovered."""

from datetime import datetime
from typing import Any

import pytest
from roost.chassis.core import Connected, Started
from roost.manager.adapters.alerts import format_alert
from roost.manager.core.effects import Alert
from roost.manager.core.handle import ManagerCore

from tests.manager.world import EPOCH, World

AFTER_S = 600.0


@pytest.fixture
def world() -> World:
    """Return a connected manager that tells somebody after ten minutes."""
    made = World(ManagerCore(alert_after_s=AFTER_S))
    made.handle(Started(made.at))
    made.handle(Connected(made.at, 1))
    return made


def told(world: World) -> list[str]:
    """Take what a person was told: the board, and what is the matter."""
    found = [f"{each.proplet} {each.what}" for each in world.asked if isinstance(each, Alert)]
    world.asked.clear()
    return found


def speak(world: World, seconds: float, *proplets: str, **feels: Any) -> None:
    """Let time pass while these show life."""
    for _ in range(round(seconds / 10)):
        world.wait(10)
        for each in proplets:
            world.telemetry(each, **feels)


def test_long_offline_device_alerts_once_and_again_on_recovery(world: World) -> None:
    world.presence("roof")
    world.presence("roof", "offline")
    world.wait(AFTER_S - 60)
    assert told(world) == []
    world.wait(120)
    [alert] = world.asked
    assert (alert.since, alert.why) == (
        EPOCH,
        "it disconnected unexpectedly: network failure, power loss or a crash",
    )
    assert "`roost device remove roof`" in alert.cure
    assert told(world) == ["roof is offline"]
    world.wait(86_400)
    world.restart()
    world.connect()
    world.wait(2 * AFTER_S)
    assert told(world) == []
    world.presence("roof", boot_id="b2")
    speak(world, 60, "roof")
    assert told(world) == ["roof has recovered"]


def test_brief_outage_or_drained_device_raises_no_device_alert(world: World) -> None:
    world.presence("roof")
    world.presence("attic", draining=True)
    for name in ("roof", "attic"):
        world.presence(name, "offline")
    world.wait(AFTER_S - 120)
    world.presence("roof")
    speak(world, 2 * AFTER_S, "roof")
    world.disconnect()
    world.wait(86_400)
    world.connect()
    assert told(world)[0].startswith("the manager ")
    world.wait(AFTER_S - 120)
    speak(world, AFTER_S, "roof")
    assert told(world) == []


def test_device_fault_alerts_immediately_and_appears_in_the_offline_alert(world: World) -> None:
    world.presence("roof")
    speak(world, 60, "roof", trouble="cannot write to /var/lib/roost")
    [alert] = world.asked
    assert (alert.what, alert.why) == ("reports a fault", "cannot write to /var/lib/roost")
    world.asked.clear()
    world.presence("roof", "offline")
    world.wait(AFTER_S + 60)
    assert world.asked[0].why.endswith("before that it reported: cannot write to /var/lib/roost")
    assert told(world) == ["roof is offline"]
    world.presence("roof")
    speak(world, 60, "roof")
    assert told(world) == ["roof has recovered"]


def test_startup_fault_of_an_offline_device_alerts_immediately(world: World) -> None:
    world.presence("roof")
    world.presence("roof", "offline")
    speak(world, 60, "roof", trouble="cannot write to /var/lib/roost", ended=True)
    assert told(world) == ["roof reports a fault"]


def test_long_broker_outage_alerts_once_and_again_on_reconnect(world: World) -> None:
    world.disconnect()
    world.wait(AFTER_S - 60)
    assert told(world) == []
    world.wait(2 * AFTER_S)
    assert told(world) == ["the manager has no connection to the broker"]
    world.connect()
    assert told(world) == ["the manager has reconnected to the broker"]
    world.disconnect()
    world.connect()
    assert told(world) == []


def test_duplicate_device_id_raises_an_alert(world: World) -> None:
    for turn in range(4):
        world.presence("cellar", boot_id=f"b{turn % 2}")
    speak(world, 60, "cellar")
    assert told(world) == ["cellar is the id of two devices"]


def test_no_alerts_are_raised_unless_configured() -> None:
    world = World()
    world.handle(Started(world.at))
    world.connect()
    world.presence("roof")
    world.presence("roof", "offline")
    world.wait(2 * AFTER_S)
    assert world.asked == []


AWAY = Alert("roof", "is offline", 1_767_665_520.0, "no power", "`roost device list` says more")


def test_an_alert_is_one_line_with_its_start_cause_and_fix() -> None:
    since = datetime.fromtimestamp(1_767_665_520.0).astimezone()
    text = f"roof is offline since {since:%Y-%m-%d %H:%M}: no power. `roost device list` says more"
    assert format_alert(AWAY) == text
