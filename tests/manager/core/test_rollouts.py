"""Rollouts of Roost itself: devices restart for them, and restored state never repeats one."""

from copy import deepcopy

import pytest
from roost.manager.core.handle import ManagerCore
from roost.manager.core.handlers.rollout_guard import RESTORED_TIMER
from roost.protocol.task.release import UPDATE

from tests.manager.world import make_world, starts

from .test_rolling_updates import wait

DEVICES = ("a", "b", "c")
CAPABILITIES = {"runtimes": ("wasm", "program", "services", "health"), "programs": [UPDATE]}


def roll_out(world, release):
    policy = {"monitor_s": 5, "timeout_s": 3600, "then_at_once": 10}
    world.launch(
        UPDATE, image=f"program:{UPDATE}", proplets=list(DEVICES), restart="always",
        env={"RELEASE": release}, update=policy,
    )  # fmt: skip


def run(world, name, attempt, restarts=0, **more):
    service = {"restarts": restarts}
    world.report(name, f"{UPDATE}:{name}", attempt, "running", service=service, **more)


@pytest.fixture
def world():
    """Return a manager that keeps three devices on release X."""
    made = make_world()
    for name in DEVICES:
        made.presence(name, **CAPABILITIES)
    made.wait(3)
    roll_out(made, "X")
    for name in DEVICES:
        run(made, name, 1)
    starts(made)
    return made


def pass_canary(world):
    roll_out(world, "Y")
    run(world, "a", 2)
    wait(world, 20, *DEVICES)
    assert set(starts(world)) >= {("b", 2), ("c", 2)}


@pytest.mark.parametrize("start_s", [40, 400])
def test_the_rollout_waits_for_devices_that_restart(world, start_s):
    """A device that stops to change its release is awaited, even for minutes (RELEASE-011)."""
    pass_canary(world)
    for name in "bc":
        world.presence(name, "offline", stopped=True, **CAPABILITIES)
    wait(world, start_s, "a")
    assert world.state(UPDATE)["update"]["state"] == "updating"
    assert world.get("known", "b").why == "it is restarting to change its release of Roost"
    for name in "bc":
        world.presence(name, boot_id="b2", **CAPABILITIES)
        run(world, name, 2)
    wait(world, 20, *DEVICES)
    update = world.state(UPDATE)["update"]
    assert (update["state"], update["updated"]) == ("completed", 3)


@pytest.mark.parametrize(("stopped", "seconds"), [(False, 60), (True, 700)])
def test_rollout_completes_and_reports_a_device_that_stays_offline(world, stopped, seconds):
    """A device that does not return is named instead of blocking the rollout (RELEASE-011)."""
    pass_canary(world)
    run(world, "b", 2)
    world.presence("c", "offline", stopped=stopped, **CAPABILITIES)
    wait(world, seconds, "a", "b")
    update = world.state(UPDATE)["update"]
    assert (update["state"], update["updated"]) == ("completed", 2)
    assert update["message"] == "c went offline during the update, and is checked when it is back"


@pytest.mark.parametrize("message", ["started again 1 s after its last end: {}", "{}"])
def test_the_reason_for_a_rollback_begins_with_the_failure(world, message):
    roll_out(world, "Y")
    run(world, "a", 2, restarts=1, message=message.format("image_refused: Y is broken"))
    assert world.state(UPDATE)["update"]["message"] == "a: image_refused: Y is broken"


@pytest.mark.parametrize("news", ["presence", "report"])
def test_older_state_does_not_undo_a_later_rollout(world, news):
    """A manager with outdated state cancels its rollout on seeing a newer attempt.

    This happens if the state folder is copied back or a former server starts again (RELEASE-012).
    """
    backup = deepcopy(world)
    pass_canary(world)
    world = backup
    world.core = ManagerCore(counted_from=1000)
    world.restart()
    world.connect()
    world.take()
    if news == "presence":
        world.presence("a", running=[{"task_id": f"{UPDATE}:a", "attempt": 2}], **CAPABILITIES)
    else:
        run(world, "a", 2)
    for name in DEVICES:
        world.presence(name, **CAPABILITIES)
    wait(world, 60, *DEVICES)
    assert starts(world) == []
    assert world.state(UPDATE)["state"] == "cancelled"


def test_a_restore_without_a_rollout_cancels_nothing():
    world = make_world()
    world.launch("t")
    world.timers[RESTORED_TIMER] = 0.0
    world.wait(0)
    assert world.state("t")["state"] == "queued"
