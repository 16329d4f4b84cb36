"""What the manager makes of tasks that stay up."""

from typing import Any

import pytest
from roost.manager.core.events import BindingsRead

from tests.manager.world import World, bindings_of, make_world, starts

HOUR_S, DAY_S, YEAR_S = 3600.0, 86_400.0, 365 * 86_400.0


def serve(world: World, **more: Any) -> None:
    """Launch a service."""
    world.launch("s", **{"restart": "always", **more})


def test_a_service_outlives_everything_but_a_cancel(world: World) -> None:
    """No deadline, and however often its device lost it (TASK-171)."""
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    for attempt in range(1, 9):
        assert starts(world) == [("a", attempt)]
        world.report("a", "s", attempt, "running", message="started again 1 s after its last end")
        world.presence("a", runtimes=["wasm", "services"])
        world.wait(6)
    world.at += 2 * YEAR_S
    world.wait(HOUR_S)
    assert (world.state("s")["state"], world.state("s")["attempt"]) == ("dispatched", 9)
    world.receive("tasks/s/cancel")
    assert world.state("s")["state"] == "cancelled"


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({}, "needs proplet or proplets"),
        ({"health": {"interval_s": 60}, "restart": "never"}, "can have a health check"),
        ({"update": {}, "restart": "never"}, "can be updated"),
        ({"proplet": "a", "outputs": [{"file": "f", "topic": "t"}]}, "so it has no outputs"),
    ],
)
def test_what_makes_no_sense_is_refused(world: World, more: Any, why: str) -> None:
    """A service has a place, and nothing to publish in the end (TASK-173)."""
    serve(world, **more)
    world.wait(1)
    assert why in world.shown()["last_refusal"]


def test_a_proplet_that_cannot_is_given_none(world: World) -> None:
    """An older one would run it once (TASK-173)."""
    serve(world, proplet="a")
    world.presence("a", runtimes=["wasm"])
    state = world.state("s")
    assert (state["state"], state["reason"]) == ("failed", "image_refused")
    assert "does not support services: update Roost there" in state["message"]


def test_it_is_told_since_when_a_service_ends_again_and_again(world: World) -> None:
    """Regression: the doctor gave the service's start, and warned long after the last end."""
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    world.report("a", "s", 1, "running", service={"restarts": 0})
    assert "ends" not in world.state("s")
    told = []
    for restarts in (1, 2, 2):
        world.wait(5)
        world.report("a", "s", 1, "running", service={"restarts": restarts})
        told.append(world.state("s")["ends"])
    (first, same), (still, last), again = told
    assert first == same == still < last
    assert again == [first, last]


def test_health_is_shown_as_its_device_says(world: World) -> None:
    """The message is over when it is well again; an older device has no checks (TASK-192)."""
    world.presence("a", runtimes=["wasm", "services", "health"])
    serve(world, proplet="a", health={"interval_s": 60})
    ill = {"restarts": 1, "health": "unhealthy"}
    world.report("a", "s", 1, "running", message="unhealthy: no line for 60 s", service=ill)
    assert (world.state("s")["message"], world.state("s")["service"]) == (
        "unhealthy: no line for 60 s",
        ill,
    )
    world.report("a", "s", 1, "running", service={"restarts": 1, "health": "healthy"})
    assert "message" not in world.state("s")
    world.presence("b", runtimes=["wasm", "services"])
    world.launch("t", proplet="b", restart="always", health={"interval_s": 60})
    assert "does not support health checks: update Roost there" in world.state("t")["message"]


def test_a_service_leaves_the_slot_to_others(world: World) -> None:
    """A device with one slot is not full because a service runs there (TASK-172)."""
    world.presence("a", runtimes=["wasm", "services"], slots=1)
    serve(world, proplet="a")
    world.launch("t")
    assert starts(world) == [("a", 1), ("a", 1)]
    world.launch("u")
    assert "busy" in world.state("u")["message"]


def test_a_service_that_has_ended_can_be_launched_again(world: World) -> None:
    """Its device goes on counting attempts, and ignores those that it knows (TASK-174)."""
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    for attempt, version in ((1, {}), (2, {}), (3, {"env": {"VERSION": "2"}})):
        if attempt > 1:
            serve(world, proplet="a", **version)
        assert starts(world) == [("a", attempt)]
        world.report("a", "s", attempt, "running")
        serve(world, proplet="a", **version)
        assert (starts(world), world.state("s")["state"]) == ([], "running")
        world.receive("tasks/s/cancel")
        assert world.state("s")["state"] == "cancelled"
    world.wait(8 * DAY_S)
    assert "tasks/s/state" not in {key for key, body in world.retained.items() if body}
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    assert len(starts(world)) == 1, "also when its end is forgotten"


def test_only_a_service_can_have_the_id_of_one(world: World) -> None:
    """Other tasks end by themselves, and their ids stay theirs (TASK-008)."""
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    world.receive("tasks/s/cancel")
    world.launch("s", proplet="a")
    assert "launch_key_reused" in world.shown()["refusals"]
    world.launch("t", proplet="a")
    world.receive("tasks/t/cancel")
    world.wait(1)
    world.launch("t", proplet="a", restart="always")
    assert world.state("t")["state"] == "cancelled"


def test_a_service_for_several_devices_can_be_launched_again(world: World) -> None:
    """On other devices too (TASK-174)."""
    for name in "abc":
        world.presence(name, runtimes=["wasm", "services"])
    world.wait(3)
    serve(world, proplets=["a", "b"])
    assert sorted(starts(world)) == [("a", 1), ("b", 1)]
    world.receive("tasks/s/cancel")
    serve(world, proplets=["b", "c"])
    assert sorted(starts(world)) == [("b", 2), ("c", 1)]


FILE = """\
[[service]]
name = "s"
[service.task]
image = "program:s"
proplet = "a"
"""


def reload(world: World, *texts: str) -> None:
    """Have the binding files read again."""
    world.handle(BindingsRead(world.at, bindings_of(*texts), "r"))


def test_files_say_which_services_run() -> None:
    """One that is in no file any more ends, and comes back with its table (BIND-032)."""
    world = make_world(FILE)
    world.presence("a", runtimes=["program", "services"], programs=["s", "other"])
    world.launch("other", image="program:other", proplet="a", restart="always")
    assert starts(world) == [("a", 1), ("a", 1)]
    reload(world)
    assert world.state("s")["state"] == "cancelled"
    assert "[[service]] table was removed" in world.state("s")["message"]
    assert world.state("other")["state"] == "dispatched", "a message launched it"
    reload(world, FILE)
    assert starts(world) == [("a", 2)]


def test_a_cancelled_service_of_a_file_waits_for_somebody_who_reads_the_files_again() -> None:
    """Not for a manager that was restarted: to cancel is to cancel (BIND-032)."""
    world = make_world(FILE)
    world.presence("a", runtimes=["program", "services"], programs=["s"])
    assert starts(world) == [("a", 1)]
    world.receive("tasks/s/cancel")
    world.restart()
    world.connect()
    assert (starts(world), world.state("s")["state"]) == ([], "cancelled")
    reload(world, FILE)
    assert world.state("s")["state"] == "queued"
    world.presence("a", runtimes=["program", "services"], programs=["s"])
    assert starts(world) == [("a", 2)]
    world.receive("tasks/s/cancel")
    world.load(bindings_of(FILE + "args = ['new']"))
    assert starts(world) == [("a", 3)], "its table has changed"
