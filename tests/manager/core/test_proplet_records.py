"""Every proplet that ever joined stays known, with since when it is away and why (TASK-215)."""

from roost.chassis.core import Connected, Disconnected
from roost.chassis.wall_time import STATE_KEY, ClockSteps
from roost.manager.core.fleet.proplet_records import (
    CHECK_INTERVAL_S,
    CHECKPOINT_INTERVAL_S,
    DUPLICATE_ID_FLAG_S,
    SILENT_S,
)
from roost.protocol.task.cron import format_time

from tests.manager.world import EPOCH, World, starts


def at(seconds: float) -> str:
    """Return a moment after the beginning as the manager tells it."""
    return format_time(EPOCH + seconds, "UTC")


def speak(world: World, seconds: float, *proplets: str) -> None:
    """Let time pass while these show life."""
    for _ in range(round(seconds / 10)):
        world.wait(10)
        for each in proplets:
            world.telemetry(each)


def test_offline_record_has_timestamp_and_reason(world: World) -> None:
    """The last will carries no timestamp."""
    world.presence("roof", labels={"room": "roof"})
    told = world.health("roof")
    assert (told["status"], told["since"]) == ("online", at(0))
    world.wait(20)
    world.presence("roof", "offline", labels={"room": "roof"})
    world.wait(86_400)
    told = world.health("roof")
    assert (told["status"], told["since"]) == ("offline", at(20))
    assert "disconnected unexpectedly" in told["why"]
    assert told["card"]["labels"] == {"room": "roof"}


def test_outage_cause_is_inferred_from_boot_ids_on_return(world: World) -> None:
    found = {}
    ways = {
        "link": ({"boot_id": "b1", "device_boot_id": "d1"}, False),
        "crash": ({"boot_id": "b2", "device_boot_id": "d1"}, False),
        "stopped": ({"boot_id": "b2", "device_boot_id": "d1"}, True),
        "power": ({"boot_id": "b2", "device_boot_id": "d2"}, False),
        "reboot": ({"boot_id": "b2", "device_boot_id": "d2"}, True),
        "old": ({"boot_id": "b2"}, False),
    }
    for name, (after, stopped) in ways.items():
        world.presence(name, boot_id="b1", device_boot_id="d1")
        world.wait(5)
        gone = world.at - EPOCH
        world.presence(name, "offline", boot_id="b1", device_boot_id="d1", stopped=stopped)
        world.wait(5)
        world.presence(name, **after)
        told = world.health(name)
        assert (told["status"], told["away_since"]) == ("online", at(gone))
        found[name] = told["why"]
    assert found == {
        "link": "it had no connection",
        "crash": "its proplet exited and restarted",
        "stopped": "its proplet was stopped",
        "power": "its device rebooted unexpectedly after a power loss or a crash",
        "reboot": "its device was shut down, or restarted",
        "old": "its proplet exited and restarted",
    }


def test_last_fault_is_kept_while_offline_and_cleared_on_recovery(world: World) -> None:
    world.presence("roof")
    said_at = world.at - EPOCH
    world.telemetry("roof", trouble="cannot write")
    world.wait(5)
    world.presence("roof", "offline")
    told = world.health("roof")
    assert (told["trouble"], told["trouble_since"]) == ("cannot write", at(said_at))
    world.presence("roof", boot_id="b2")
    assert world.health("roof")["why"].endswith("before that it reported: cannot write")
    world.telemetry("roof")
    assert "trouble" not in world.health("roof")


def test_drained_since_persists_until_the_drain_ends(world: World) -> None:
    world.presence("roof")
    assert "drained_since" not in world.health("roof")
    world.wait(60)
    world.presence("roof", draining=True)
    world.wait(60)
    world.presence("roof", "offline")
    world.presence("roof", draining=True, boot_id="b2")
    assert world.health("roof")["drained_since"] == at(60)
    world.presence("roof", boot_id="b2")
    assert "drained_since" not in world.health("roof")
    world.presence("attic", draining=True)
    world.presence("attic", draining=True, labels={"room": "attic"})
    assert "drained_since" not in world.health("attic")


def test_startup_fault_is_recorded_for_an_offline_proplet(world: World) -> None:
    """Regression: after a restart with a full disk, the record only showed `offline`."""
    world.presence("roof")
    world.presence("roof", "offline")
    gone = at(world.at - EPOCH)
    world.wait(60)
    world.telemetry("roof", trouble="cannot write", ended=True)
    told = world.health("roof")
    assert (told["status"], told["since"], told["trouble"]) == ("offline", gone, "cannot write")


def test_a_proplet_stays_known_when_the_broker_has_lost_its_presence(world: World) -> None:
    """Regression: it was missing from every list after the broker lost its disk."""
    world.presence("roof")
    world.presence("attic")
    speak(world, CHECKPOINT_INTERVAL_S, "roof", "attic")
    world.presence("roof", "offline")
    world.restart()
    world.connect()
    world.presence("attic")
    world.wait(4)
    world.launch("t", proplets="all")
    assert world.state("t")["tally"]["proplets"] == 2
    assert starts(world) == [("attic", 1)]
    assert "is not online" in world.state("t:roof")["message"]
    assert world.health("roof")["since"] == at(CHECKPOINT_INTERVAL_S)


def test_proplet_lost_during_manager_downtime_is_offline_since_checkpoint(world: World) -> None:
    for name in ("roof", "attic"):
        world.presence(name)
    speak(world, CHECKPOINT_INTERVAL_S, "roof", "attic")
    world.handle(Disconnected(world.at))
    world.wait(5000)
    world.restart()
    world.handle(Connected(world.at, 1))
    world.presence("roof", retain=True)
    world.presence("attic", retain=True)
    speak(world, SILENT_S - 10, "attic")
    assert world.health("roof")["status"] == "online"
    speak(world, 2 * SILENT_S, "attic")
    told = world.health("roof")
    assert (told["status"], told["since"]) == ("offline", at(CHECKPOINT_INTERVAL_S))
    assert world.health("attic")["since"] == at(0)


def test_proplet_first_seen_offline_has_no_timestamp(world: World) -> None:
    """An upgraded manager finds such presences retained in the broker."""
    world.presence("roof", "offline", retain=True)
    assert "since" not in world.health("roof")


def test_revoked_proplet_record_is_removed(world: World) -> None:
    world.presence("roof")
    world.launch("s", proplet="roof", restart="always")
    world.presence("roof", "offline")
    world.receive("proplets/roof/presence", b"")
    assert world.health("roof") is None
    assert world.retained["proplets/roof/state"] == b""
    world.presence("attic")
    world.presence("attic", "offline")
    world.restart()
    world.receive("proplets/attic/presence", b"")
    assert world.health("attic") is None


def test_two_devices_with_the_same_id_are_flagged(world: World) -> None:
    """Regression: devices with a cloned SD card displaced each other unnoticed (TASK-216)."""
    world.presence("cellar", boot_id="b1", device_boot_id="d1")
    for turn in range(2, 8):
        world.wait(1)
        world.presence("cellar", "offline", boot_id=f"b{turn - 1}", device_boot_id="d1")
        world.presence("cellar", boot_id=f"b{turn}", device_boot_id=f"d{turn % 2 + 1}")
    told = world.health("cellar")
    assert (told["status"], told["rivals_at"]) == ("online", at(3))
    speak(world, DUPLICATE_ID_FLAG_S + CHECK_INTERVAL_S, "cellar")
    told = world.health("cellar")
    assert (told["status"], told["since"]) == ("online", at(3))
    assert "rivals_at" not in told


def test_duplicate_id_flag_persists_while_the_devices_alternate(world: World) -> None:
    for turn in range(int(2 * DUPLICATE_ID_FLAG_S / 10)):
        world.presence("cellar", boot_id=f"b{turn}", device_boot_id=f"d{turn % 2}")
        world.wait(10)
        assert turn < 2 or "rivals_at" in world.health("cellar")
    speak(world, 300, "cellar")
    assert "rivals_at" not in world.health("cellar")


def test_two_processes_with_the_same_id_are_flagged(world: World) -> None:
    for turn in range(3):
        world.presence("cellar", boot_id="b0", device_boot_id="d")
        world.wait(1)
        world.presence("cellar", boot_id=f"b{turn + 1}", device_boot_id="d")
    assert world.health("cellar")["rivals_at"] == at(1)


def test_frequent_restarts_are_not_flagged_as_a_duplicate_id(world: World) -> None:
    for turn in range(8):
        card = {"boot_id": f"b{turn // 2}", "device_boot_id": f"d{turn // 4}"}
        world.presence("cellar", **card)
        world.wait(1)
        world.presence("cellar", "offline", **card)
    assert "rivals_at" not in world.health("cellar")


def test_upgrade_is_not_reported_as_a_power_loss(world: World) -> None:
    """Regression: the older release did not report a device boot ID."""
    world.presence("roof", boot_id="b1")
    world.presence("roof", "offline", boot_id="b1", stopped=True)
    world.wait(5)
    world.presence("roof", boot_id="b2", device_boot_id="d1")
    assert world.health("roof")["why"] == "its proplet was stopped"


def test_clock_jump_is_recorded_but_delayed_telemetry_is_not(world: World) -> None:
    """Telemetry that is two minutes old is no clock jump, but an hour's offset is (TASK-215)."""
    world.presence("roof")
    world.telemetry("roof", clock=world.at - 120)
    assert "clock_since" not in world.health("roof")
    for _ in range(2):
        world.wait(10)
        world.telemetry("roof", clock=world.at - 3600)
    assert world.health("roof")["clock_since"] == at(10)


def test_lost_labels_mounts_and_programs_are_listed_until_restored(world: World) -> None:
    """Whatever a proplet stops announcing is listed with the time of its loss (TASK-215)."""
    whole = {"labels": {"room": "roof"}, "mounts": ["train"], "programs": ["warm"]}
    world.presence("roof", **whole)
    world.wait(10)
    world.presence("roof", labels={"room": "rof"}, programs=["warm"])
    world.wait(10)
    world.presence("roof", "offline", **whole)
    world.presence("roof", labels={"room": "rof"})
    lost = {"label room=roof": at(10), "mount train": at(10), "program warm": at(20)}
    assert world.health("roof")["lost"] == lost
    world.presence("roof", **whole)
    assert world.health("roof")["lost"] == {"label room=rof": at(20)}


def test_timestamps_follow_a_step_of_the_system_clock(world):
    """Times published after a clock step include the step, and earlier ones do not.

    A device with the correct time is not reported as having jumped (WIRE-068).
    """
    world.presence("roof")
    world.presence("roof", "offline")
    world.states[STATE_KEY[0]] = {STATE_KEY[1]: ClockSteps(((EPOCH + 5, 3600),))}
    world.wait(10)
    world.presence("roof")
    world.telemetry("roof", clock=world.at + 3600)
    world.launch("t", proplet="roof")
    state = world.health("roof")
    assert (state["away_since"], state["since"]) == (at(0), at(3610))
    assert "clock_since" not in state
    assert world.state("t")["since"] == at(3610)
