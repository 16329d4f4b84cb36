"""A service counts as running only while it runs, also if a report was lost."""

import pytest
from roost.chassis.pending_changes import TypedChanges
from roost.manager.core.problems.services import find_service_faults
from roost.protocol.task.services.health import restart_message

from tests.manager.core.test_service_membership import (
    announce,
    counts,
    declare,
    members,
    report,
    settle,
)
from tests.manager.world import World, make_world, starts

REFUSAL = "data_refused: no local broker"
CRASH = "exit_code: it ended with exit code 1"


def send_status(world: World, name: str, reason: str, restarts: int, restarting: bool | None):
    service = {"restarts": restarts, "pause_s": 8.0, "restarting": restarting}
    report(world, name, service=service, message=restart_message(8, reason))


def list_started(world: World, name: str, attempt: int, retain: bool = False, **started):
    running = [{"task_id": f"s:{name}", "attempt": attempt, "started": started}]
    announce(world, name, running=running, retain=retain)


def faults(world: World) -> tuple[str | None, ...]:
    """Return the published faults of the service and of its task on a."""
    world.wait(1)
    return tuple(world.state(id_).get("fault") for id_ in ("s", "s:a"))


def problems(world: World) -> list[str]:
    return [fault.code for fault in find_service_faults(TypedChanges(world), world.at)]


@pytest.fixture
def world() -> World:
    """Return a manager whose service is starting on its only device."""
    world = make_world()
    announce(world, "a")
    world.wait(3)
    declare(world)
    return world


def test_a_service_that_never_started_has_a_fault_until_it_starts(world):
    """Repeated refusals mark a service as failing, and a real start clears that (TASK-193)."""
    assert faults(world) == ("pending", None)
    for restarts in (1, 2, 3):
        send_status(world, "a", REFUSAL, restarts, restarting=True)
        settle(world, "a", 600)
        assert faults(world) == ("failing", "refused")
    assert world.state("s")["message"] == "refused on a"
    assert (world.state("s:a")["state"], problems(world)) == ("running", ["service_crashing"])
    assert REFUSAL in world.state("s:a")["message"]
    send_status(world, "a", REFUSAL, 3, restarting=False)
    assert (faults(world), problems(world)) == ((None, None), [])
    assert "message" not in world.state("s") | world.state("s:a")


def test_an_older_devices_refusal_ends_when_no_other_follows(world):
    send_status(world, "a", REFUSAL, 1, restarting=None)
    assert faults(world) == ("failing", "refused")
    world.restart()
    world.wait(100)
    world.connect()
    assert not {"fault", "message"} & world.state("s:a").keys()


def test_a_service_that_crashes_on_every_rare_message_keeps_its_fault(world):
    """Crashes minutes apart remain a fault until the service runs stably (TASK-193)."""
    for restarts, fault in enumerate(("restarting", "restarting", "crashing"), 1):
        settle(world, "a", 300)
        for restarting in (True, False):
            send_status(world, "a", CRASH, restarts, restarting)
        assert faults(world) == ("failing", fault)
    settle(world, "a", 500)
    assert (faults(world), problems(world)) == (("failing", "crashing"), ["service_crashing"])
    assert counts(world) == {"desired": 1, "unhealthy": 1}
    settle(world, "a", 120)
    assert (faults(world), problems(world)) == ((None, None), [])
    assert CRASH in world.state("s:a")["message"]


def test_a_service_has_no_fault_while_a_device_may_run_it(world):
    announce(world, "b")
    settle(world, "ab", 5)
    report(world, "a", service={"health": "unhealthy"})
    assert faults(world) == (None, "unhealthy")
    send_status(world, "a", REFUSAL, 1, restarting=True)
    world.wait(1)
    assert world.state("s")["message"] == "refused on a"
    for name in "ab":
        announce(world, name, status="offline")
    assert faults(world)[0] is None


@pytest.mark.parametrize("flags", [(True, False), (None, None)], ids=["current", "0.4.0"])
def test_a_repaired_refusal_leaves_the_updates_message(world, flags):
    """Once a refusing device runs the service, the update counts it as updated (TASK-306)."""
    announce(world, "b")
    settle(world, "ab", 5)
    send_status(world, "a", REFUSAL, 1, flags[0])
    declare(world, "2")
    send_status(world, "a", REFUSAL, 1, flags[0])
    settle(world, "ab", 600)
    assert "a still refuses" in world.state("s")["update"]["message"]
    send_status(world, "a", REFUSAL, 1, flags[1])
    settle(world, "ab", 40)
    update = world.state("s")["update"]
    assert (update["updated"], update.get("message"), world.all("update")) == (2, None, {})


@pytest.mark.parametrize("retain", [False, True])
def test_a_lost_report_does_not_stall_an_update(world, retain):
    """A presence that lists the new attempt substitutes for the missing report (TASK-194)."""
    settle(world, "a", 5)
    declare(world, "2")
    report(world, "a", "accepted")
    list_started(world, "a", 1, retain)
    announce(world, "a", retain=retain)
    assert world.state("s:a")["state"] == "dispatched"
    list_started(world, "a", 2, retain, health="starting")
    assert world.state("s:a")["state"] == "running"
    list_started(world, "a", 2, retain, health="healthy")
    settle(world, "a", 30)
    assert world.state("s")["update"]["state"] == "completed"


def test_a_presence_reveals_a_lost_exit_but_a_stale_one_hides_none(world):
    """A presence updates the restart count unless its count is outdated (TASK-194)."""
    send_status(world, "a", REFUSAL, 2, restarting=True)
    for restarts, restarting in ((1, False), (2, True)):
        list_started(world, "a", 1, retain=True, restarts=restarts, restarting=restarting)
        assert faults(world)[1] == "refused"
    list_started(world, "a", 1, restarts=2, restarting=False)
    assert faults(world)[1] is None
    declare(world, "2")
    list_started(world, "a", 2, restarts=1, restarting=True)
    assert world.state("s")["update"]["state"] == "rolled_back"


def test_a_revoked_device_is_not_selected_later(world):
    """A new declaration omits a revoked device until that device announces itself (TASK-300)."""
    announce(world, "b")
    settle(world, "ab", 5)
    announce(world, "b", status="offline")
    world.receive("proplets/b/presence")
    world.receive("tasks/s/cancel")
    starts(world)
    declare(world)
    assert (list(members(world)), counts(world)["desired"]) == (["a"], 1)
    announce(world, "b")
    assert list(members(world)) == ["a", "b"]


def test_an_update_names_a_drained_device_as_drained(world):
    announce(world, "b")
    settle(world, "ab", 5)
    announce(world, "b", draining=True)
    declare(world, "2")
    settle(world, "ab")
    message = "b is drained, and will be updated after `roost device drain b --undo`"
    assert world.state("s")["update"]["message"] == message
    announce(world, "b")
    settle(world, "ab")
    assert members(world) == {"a": "2", "b": "2"}
