"""A service's devices follow its declaration."""

import json
from typing import Any

import pytest
from roost.chassis.core import TimerFired
from roost.manager.core.events import BindingsApplied, BindingsRead
from roost.protocol.task.state import TaskState

from tests.manager.world import World, bindings_of, make_world, starts, stops

UPDATE_POLICY = {"monitor_s": 10, "timeout_s": 100}
SERVICE_BINDING = """\
[[service]]
name = "s"
[service.task]
image = "program:x"
proplets = "all"
selector = { room = "attic" }
env = { V = "1" }
"""


def announce(world: World, name: str, room: str = "attic", **more: Any) -> None:
    """Send a device's presence, which lists its current attempt."""
    task = world.get("task", f"s:{name}")
    running = [{"task_id": task.id, "attempt": task.number}] if task and task.accepted else []
    fields = {"runtimes": ["program", "services"], "programs": ["x"], "running": running}
    world.presence(name, **{**fields, "labels": {"room": room}, **more})


def declare(world: World, version: str = "1", room: str = "attic", **more: Any) -> None:
    """Launch or update the service."""
    fields = {"image": "program:x", "proplets": "all", "restart": "always", "update": UPDATE_POLICY}
    world.launch("s", **{**fields, "selector": {"room": room}, "env": {"V": version}, **more})


def report(world: World, name: str, status: str = "running", **more: Any) -> None:
    """Report on a device's current attempt."""
    world.report(name, f"s:{name}", world.get("task", f"s:{name}").number, status, **more)


def settle(world: World, names: str = "abc", seconds: int = 120) -> None:
    """Let the devices send heartbeats and start their tasks."""
    for _ in range(seconds // 5):
        for name in names:
            world.telemetry(name)
            if (task := world.get("task", f"s:{name}")) and task.status == "dispatched":
                report(world, name)
        world.wait(5)


def members(world: World) -> dict[str, str]:
    """Return the version on each device."""
    tasks = world.all("task").values()
    return {task.request.proplet: task.request.env["V"] for task in tasks if task.group == "s"}


def counts(world: World) -> dict[str, int]:
    """Return the published counts that are not zero."""
    world.wait(1)
    return {k: v for k, v in world.state("s")["deployment"].items() if v and k != "selector"}


def reload(world: World, *texts: str) -> dict[str, str]:
    """Reload the bindings and return the only service's result."""
    world.sent.clear()
    world.handle(BindingsRead(world.at, bindings_of(*texts), "r"))
    world.handle(BindingsApplied(world.at, "r"))
    (result,) = world.bodies("workloads/state")[0][1]["services"]
    return result


@pytest.fixture
def fleet() -> World:
    """Return a manager with a and b in the attic, and c in the cellar."""
    world = make_world()
    for name, room in (("a", "attic"), ("b", "attic"), ("c", "cellar")):
        announce(world, name, room)
    world.wait(3)
    return world


@pytest.fixture
def world(fleet: World) -> World:
    """Return that manager with the service running in the attic."""
    declare(fleet)
    settle(fleet, seconds=5)
    fleet.sent.clear()
    return fleet


def test_a_device_that_starts_to_match_gets_the_service(world: World) -> None:
    """A new device, label or program adds a member and updates the counts (TASK-300, TASK-304)."""
    announce(world, "d")
    announce(world, "c")
    announce(world, "e", programs=[])
    assert starts(world) == [("d", 1), ("c", 1)]
    announce(world, "e")
    assert starts(world) == [("e", 1)]
    assert counts(world) == {"desired": 5, "running": 2, "pending": 3}
    assert world.state("s")["tally"]["proplets"] == 5


def test_the_service_outlasts_its_devices_and_keeps_their_task_ids(world: World) -> None:
    """A service with no matching device waits, and resumes with the next attempt (TASK-301)."""
    announce(world, "a", "cellar")
    announce(world, "b", programs=[])
    assert stops(world) == [("a", 1, "cancelled"), ("b", 1, "cancelled")]
    assert (counts(world), world.state("s:a")["message_code"]) == ({}, "deselected")
    assert world.state("s")["message"].startswith("waiting for a matching device")
    world.at += 8 * 86_400  # The ended tasks are pruned.
    world.restart()
    world.connect()
    announce(world, "a")
    assert [body["attempt"] for _, body in world.bodies("/s:a/start")] == [2]


def test_an_offline_device_keeps_the_service_until_it_is_revoked(world: World) -> None:
    """An offline member is counted as offline and removed only by revocation (TASK-301)."""
    world.restart()
    world.connect()
    announce(world, "a", status="offline", programs=[])
    assert counts(world) == {"desired": 2, "running": 1, "offline": 1}
    world.receive("proplets/a/presence")
    assert members(world) == {"b": "1"}


def test_a_failed_member_is_retried_but_a_cancelled_one_is_not(world: World) -> None:
    """After five minutes, a failed member restarts and a stopped one stays stopped (TASK-302)."""
    report(world, "a", "failed", reason="image_refused")
    world.receive("tasks/s:b/cancel")
    world.launch("other", image="program:x", proplets=["c"], restart="always")
    world.receive("tasks/other/cancel")
    world.restart()
    world.connect()
    for name in "ab":
        announce(world, name)
    assert counts(world) == {"desired": 2, "failed": 1, "stopped": 1}
    assert world.state("s")["message"] == "failed on a (image_refused)"
    settle(world, "ab", 310)
    assert counts(world) == {"desired": 2, "running": 1, "stopped": 1}
    world.receive("tasks/s/cancel")
    assert not any(
        map(world.all, ("declaration", "inactive_member", "member_status", "member_counts"))
    )


def test_a_named_device_gets_the_service_once_it_allows_the_program(fleet: World) -> None:
    """A member that failed for lack of its program starts when it announces it (TASK-302)."""
    declare(fleet, image="program:y", proplets=["a"])
    settle(fleet, seconds=310)
    assert counts(fleet) == {"desired": 1, "failed": 1}
    announce(fleet, "a", programs=["y"])
    assert starts(fleet) == [("a", 1)]


def test_a_program_that_exited_counts_as_unhealthy_for_a_minute(world: World) -> None:
    report(world, "a", service={"restarts": 1, "pause_s": 1.0})
    assert counts(world) == {"desired": 2, "running": 1, "unhealthy": 1}
    settle(world, seconds=65)
    assert counts(world) == {"desired": 2, "running": 2}


def test_a_new_selector_stops_the_old_devices_only_after_it_succeeded(world: World) -> None:
    """The old devices run the service until the new devices have proved stable (TASK-303)."""
    declare(world, "bad", "cellar")
    assert members(world) == {"a": "1", "b": "1", "c": "bad"}
    report(world, "c", "failed", reason="image_refused", message="not signed")
    assert world.state("s")["update"]["message"] == "c: not signed"
    assert counts(world) == {"desired": 2, "running": 2}
    declare(world, "2", "celar")
    assert world.state("s")["update"]["state"] == "rolled_back"
    declare(world, "2", "cellar")
    settle(world)
    assert members(world) == {"c": "2"}


def test_changing_a_list_restarts_no_other_device(world: World) -> None:
    """Editing the device list starts only the devices that were added (TASK-303)."""
    declare(world, proplets=["a", "c", "unseen"])
    assert starts(world) == [("c", 1)]
    settle(world)
    assert counts(world) == {"desired": 3, "running": 2, "offline": 1}
    declare(world, proplets=None, proplet="c")
    assert (members(world), starts(world)) == ({"c": "1"}, [])


def test_devices_that_join_or_rejoin_during_an_update_get_it(world: World) -> None:
    declare(world, "2")
    settle(world, seconds=20)
    world.disconnect()  # The update pauses while messages that were already received are handled.
    for name, room in (("a", "cellar"), ("a", "attic"), ("c", "attic")):
        announce(world, name, room)
    assert members(world) == {"a": "1", "b": "2", "c": "1"}
    world.connect()
    settle(world)
    assert members(world) == dict.fromkeys("abc", "2")
    assert world.state("s")["update"]["updated"] == 3


def test_a_late_device_is_updated_once_it_allows_the_new_program(world: World) -> None:
    """A returning device runs the old version until it can run the new program (TASK-203)."""
    announce(world, "a", programs=["x", "y"])
    announce(world, "b", status="offline")
    declare(world, "2", image="program:y")
    settle(world, "a")
    settle(world)
    assert members(world) == {"a": "2", "b": "1"}
    assert world.state("s")["update"]["message"] == "b will be updated when it can run program:y"
    announce(world, "b", programs=["y"])
    settle(world)
    assert members(world) == {"a": "2", "b": "2"}


@pytest.mark.parametrize(("proplets", "expected"), [(2, "bc"), ("online", "b")])
def test_only_a_number_of_devices_is_replenished(
    fleet: World, proplets: Any, expected: str
) -> None:
    """A count replaces a member that stops matching, but `online` does not (TASK-300)."""
    declare(fleet, proplets=proplets)
    announce(fleet, "c")
    assert set(members(fleet)) == {"a", "b"}
    announce(fleet, "a", "cellar")
    assert counts(fleet)["desired"] == len(members(fleet)) == len(expected)
    declare(fleet, "2", proplets=proplets)
    settle(fleet)
    assert members(fleet) == dict.fromkeys(expected, "2")


def test_heartbeats_and_joins_read_no_more_in_a_larger_fleet(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The 200th device to join costs no more reads than the first ten did (TASK-304)."""
    reads: list[str] = []
    get = world.get
    monkeypatch.setattr(world, "_check_places", lambda: None)
    monkeypatch.setattr(world, "get", lambda kind, id_: reads.append(kind) or get(kind, id_))
    costs = []
    for number in range(200):
        reads.clear()
        announce(world, f"d{number}")
        report(world, f"d{number}")
        world.telemetry("a")
        costs.append(len(reads))
    assert max(costs[100:]) <= max(costs[:10])


def test_a_reload_reports_each_result(fleet: World) -> None:
    """A reload reports whether a service started, changed, stopped or was refused (BIND-033)."""
    bad = SERVICE_BINDING.replace('"1"', '"bad"')
    results = [
        reload(fleet, text)["result"] for text in (SERVICE_BINDING, SERVICE_BINDING, bad, bad)
    ]
    assert results == ["started", "unchanged", "updating", "updating"]
    report(fleet, "a", service={"restarts": 1})
    assert reload(fleet, bad)["result"] == "rolled_back"
    fleet.receive("tasks/s/cancel")
    fleet.receive("tasks/s/rerun", {"task_id": "s"})
    assert reload(fleet)["result"] == "stopped", "the file still governs a restarted service"
    single = SERVICE_BINDING.replace('proplets = "all"', 'proplet = "a"')
    reload(fleet, single)
    fleet.wait(2)
    refused = reload(fleet, single.replace('"a"', '"b"'))
    assert (refused["result"], refused["message"][:8]) == ("refused", "0.toml:1")
    fleet.receive("tasks/s/cancel")
    declare(fleet, "2")
    assert "a later request" in reload(fleet, single)["message"]


def test_timers_of_a_cancelled_service_do_nothing(world: World) -> None:
    world.receive("tasks/s/cancel")
    world.sent.clear()
    for key in ("update s", "deployment s", "redeploy s", "steady s:a"):
        world.handle(TimerFired(world.at, key))
    assert world.sent == []


def test_a_start_launches_a_service_whose_table_has_returned(fleet: World) -> None:
    """Regression: after one start without the file, only a reload brought the service back."""
    for texts, expected in (
        ((SERVICE_BINDING,), {"a", "b"}),
        ((), set()),
        ((SERVICE_BINDING,), {"a", "b"}),
    ):
        fleet.handle(BindingsRead(fleet.at, bindings_of(*texts), None))
        settle(fleet, seconds=10)
        assert members(fleet).keys() == expected


@pytest.mark.parametrize("place", [{"proplet": "a"}, {"proplets": "all"}])
def test_a_service_that_ended_before_it_started_is_still_a_service(place: dict[str, str]) -> None:
    """The state of a cancelled service distinguishes it from an ordinary task (TASK-304)."""
    world = make_world()
    for name, fields in (("s", {"restart": "always"}), ("once", {})):
        world.launch(name, image="program:x", **place, **fields)
        world.send_request(f"tasks/{name}/cancel", b"{}")
        state = TaskState.decode(json.dumps(world.state(name)).encode())
        assert (state.state, state.is_service) == ("cancelled", name == "s")
    assert "restart" not in world.state("once")
