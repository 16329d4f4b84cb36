"""What the manager makes of tasks that stay up."""

from typing import Any

import pytest
from roost.manager.core.events import BindingsRead

from tests.manager.world import World, bindings_of, make_world, starts

HOUR_S, DAY_S, YEAR_S = 3600.0, 86_400.0, 365 * 86_400.0


def serve(world: World, **more: Any) -> None:
    """Launch a service."""
    world.launch("s", **{"restart": "always", **more})


def test_service_has_no_deadline_or_attempt_limit_until_cancelled(world: World) -> None:
    """A service outlasts eight lost attempts and two years, and ends on request (TASK-171)."""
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
def test_invalid_service_request_is_rejected(world: World, more: Any, why: str) -> None:
    """A service needs devices and no outputs; health and updates need a service (TASK-173)."""
    serve(world, **more)
    world.wait(1)
    assert why in world.workloads_state()["last_refusal"]


def test_service_fails_on_a_proplet_without_service_support(world: World) -> None:
    """An older proplet would run it only once (TASK-173)."""
    serve(world, proplet="a")
    world.presence("a", runtimes=["wasm"])
    state = world.state("s")
    assert (state["state"], state["reason"]) == ("failed", "image_refused")
    assert "does not support services: update Roost there" in state["message"]


def test_state_records_the_first_and_last_exit_of_a_restarting_service(world: World) -> None:
    """Regression: the doctor showed the start time and warned long after the last exit."""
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


def test_health_status_is_shown_and_requires_health_check_support(world: World) -> None:
    """The state shows reported health, and an older proplet is asked to upgrade (TASK-192)."""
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


def test_service_does_not_occupy_a_slot(world: World) -> None:
    """A proplet with one slot runs a service and one ordinary task together (TASK-172)."""
    world.presence("a", runtimes=["wasm", "services"], slots=1)
    serve(world, proplet="a")
    world.launch("t")
    assert starts(world) == [("a", 1), ("a", 1)]
    world.launch("u")
    assert "busy" in world.state("u")["message"]


def test_cancelled_service_relaunches_with_the_next_attempt_number(world: World) -> None:
    """The device ignores attempt numbers that it has already seen (TASK-174)."""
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


def test_task_id_cannot_be_reused_between_a_service_and_an_ordinary_task(world: World) -> None:
    """Even after cancellation, an id cannot switch between service and task (TASK-008)."""
    world.presence("a", runtimes=["wasm", "services"])
    serve(world, proplet="a")
    world.receive("tasks/s/cancel")
    world.launch("s", proplet="a")
    assert "launch_key_reused" in world.workloads_state()["refusals"]
    world.launch("t", proplet="a")
    world.receive("tasks/t/cancel")
    world.wait(1)
    world.launch("t", proplet="a", restart="always")
    assert world.state("t")["state"] == "cancelled"


def test_group_service_can_be_relaunched_on_different_devices(world: World) -> None:
    """After cancellation, a device that is selected again gets its next attempt (TASK-174)."""
    for name in "abc":
        world.presence(name, runtimes=["wasm", "services"])
    world.wait(3)
    serve(world, proplets=["a", "b"])
    assert sorted(starts(world)) == [("a", 1), ("b", 1)]
    world.receive("tasks/s/cancel")
    serve(world, proplets=["b", "c"])
    assert sorted(starts(world)) == [("b", 2), ("c", 1)]


SERVICE_BINDING = """\
[[service]]
name = "s"
[service.task]
image = "program:s"
proplet = "a"
"""


def reload(world: World, *texts: str) -> None:
    """Have the binding files read again."""
    world.handle(BindingsRead(world.at, bindings_of(*texts), "r"))


def test_file_service_stops_when_removed_and_restarts_when_restored() -> None:
    """A reload starts and stops only the services that binding files define (BIND-032)."""
    world = make_world(SERVICE_BINDING)
    world.presence("a", runtimes=["program", "services"], programs=["s", "other"])
    world.launch("other", image="program:other", proplet="a", restart="always")
    assert starts(world) == [("a", 1), ("a", 1)]
    reload(world)
    assert world.state("s")["state"] == "cancelled"
    assert "[[service]] table was removed" in world.state("s")["message"]
    assert world.state("other")["state"] == "dispatched", "a message launched it"
    reload(world, SERVICE_BINDING)
    assert starts(world) == [("a", 2)]


def test_cancelled_file_service_relaunches_on_reload_but_not_on_restart() -> None:
    """A cancellation survives a restart, but a reload or an edit undoes it (BIND-032)."""
    world = make_world(SERVICE_BINDING)
    world.presence("a", runtimes=["program", "services"], programs=["s"])
    assert starts(world) == [("a", 1)]
    world.receive("tasks/s/cancel")
    world.restart()
    world.connect()
    assert (starts(world), world.state("s")["state"]) == ([], "cancelled")
    reload(world, SERVICE_BINDING)
    assert world.state("s")["state"] == "queued"
    world.presence("a", runtimes=["program", "services"], programs=["s"])
    assert starts(world) == [("a", 2)]
    world.receive("tasks/s/cancel")
    world.load(bindings_of(SERVICE_BINDING + "args = ['new']"))
    assert starts(world) == [("a", 3)], "its table has changed"


@pytest.mark.parametrize("held", [[], [{"task_id": "s", "attempt": 9}]])
@pytest.mark.parametrize("is_outdated", [False, True])
def test_service_restarts_if_a_retained_presence_lacks_its_attempt(world, held, is_outdated):
    """After a restore, a device that reconnected first kept running a later version (TASK-084)."""
    runtimes = ["wasm", "services"]
    world.presence("a", runtimes=runtimes)
    serve(world, proplet="a")
    world.report("a", "s", 1, "running")
    world.presence("a", runtimes=runtimes, running=held, retain=True)
    world.wait(29)
    if is_outdated:
        world.presence("a", runtimes=runtimes, running=[{"task_id": "s", "attempt": 1}])
    else:
        world.receive("proplets/a/telemetry", {"running": 1})
    world.wait(20)
    assert world.state("s")["attempt"] == (1 if is_outdated else 2)
