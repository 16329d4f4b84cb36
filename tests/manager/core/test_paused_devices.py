"""Devices that rest, such as phones without their charger, keep no task from the others."""

from tests.manager.world import World, starts


def test_paused_device_gets_only_pinned_tasks(world: World) -> None:
    """An unpinned task waits for another device and names the paused one (TASK-166)."""
    world.presence("phone")
    world.telemetry("phone", readiness="standby")
    world.launch("t1")
    assert starts(world) == []
    assert "paused because of battery or temperature: phone" in world.state("t1")["message"]
    world.presence("board")
    assert starts(world) == [("board", 1)]
    world.launch("t2", proplet="phone")
    assert starts(world) == [("phone", 1)], "where it runs was said"


def test_queued_task_starts_when_the_device_becomes_eligible(world: World) -> None:
    """Telemetry that ends a pause dispatches the waiting task immediately (TASK-166)."""
    world.presence("phone")
    world.telemetry("phone", readiness="paused")
    world.launch("t")
    assert starts(world) == []
    world.telemetry("phone", readiness="eligible")
    assert starts(world) == [("phone", 1)]


def test_pause_reassigns_only_unstarted_unpinned_tasks(world: World) -> None:
    """An accepted task moves, but running and pinned tasks stay on the device (TASK-166)."""
    world.presence("phone")
    for name, more in (("runs", {}), ("waits", {}), ("own", {"proplet": "phone"})):
        world.launch(name, **more)
        world.report("phone", name, 1, "accepted")
    world.report("phone", "runs", 1, "running")
    starts(world)
    world.presence("board")
    world.telemetry("phone", readiness="standby")
    assert starts(world) == [("board", 2)]
    assert world.state("waits")["proplet"] == "board"


def test_group_selects_paused_devices_last(world: World) -> None:
    """A group of two omits the paused device if two others are available (TASK-166)."""
    for name in ("a", "b", "c"):
        world.presence(name)
        world.telemetry(name, readiness="standby" if name == "a" else None)
    world.wait(3)
    world.launch("t", proplets=2)
    assert sorted(starts(world)) == [("b", 1), ("c", 1)]
