"""Devices that refuse a service, or cannot run it, are reported and block no others."""

from dataclasses import replace

import pytest
from roost.protocol.task.services.health import restart_message

from tests.manager.core.test_service_membership import (
    SERVICE_BINDING,
    announce,
    counts,
    declare,
    members,
    reload,
    report,
    settle,
)
from tests.manager.world import World, make_world

REFUSAL = "data_refused: no local broker"
OLD_RUNTIMES = ["program", "services", "streams"]


def exit_with(world: World, name: str, reason: str = REFUSAL, restarts: int = 1) -> None:
    """Report that the service exited on a device, which retries in 8 s."""
    service = {"restarts": restarts, "pause_s": 8.0}
    report(world, name, service=service, message=restart_message(8, reason))


@pytest.fixture
def world() -> World:
    """Return a manager with the service running on a and b."""
    world = make_world()
    for name in "ab":
        announce(world, name)
    world.wait(3)
    declare(world)
    settle(world, "ab", 5)
    return world


def test_a_device_that_already_refused_does_not_roll_back_an_update(world: World) -> None:
    """A refusal that predates the update is reported, and the update completes (TASK-306)."""
    exit_with(world, "a")
    declare(world, "2")
    world.restart()
    world.connect()
    for name in "ab":
        announce(world, name)
    exit_with(world, "a")
    settle(world, "ab")
    update = world.state("s")["update"]
    assert (update["state"], update["updated"]) == ("completed", 1)
    assert update["message"] == f"a still refuses the service: {REFUSAL}"
    assert members(world) == {"a": "2", "b": "2"}


def test_a_device_that_already_refused_does_not_block_a_new_selection(world: World) -> None:
    announce(world, "c", "cellar")
    exit_with(world, "a")
    declare(world, selector={})
    exit_with(world, "a", restarts=2)
    settle(world)
    assert members(world) == dict.fromkeys("abc", "1")


def test_an_update_can_resolve_a_refusal(world: World) -> None:
    exit_with(world, "a")
    declare(world, "2")
    settle(world, "ab")
    assert world.state("s")["update"]["updated"] == 2


@pytest.mark.parametrize(
    ("before", "running_s", "after"),
    [
        (REFUSAL, 15, REFUSAL),
        (REFUSAL, 0, "guest_failed: exit code 3"),
        ("guest_failed: data_refused: quoted", 0, REFUSAL),
        ("data_refused: the device's owner changed the local broker's declaration.", 0, REFUSAL),
    ],
)
def test_a_failure_that_the_new_version_causes_rolls_back(
    world: World, before: str, running_s: int, after: str
) -> None:
    """A failure rolls back unless the device was still refusing for that reason (TASK-306)."""
    exit_with(world, "a", before)
    settle(world, "ab", running_s)
    declare(world, "2")
    exit_with(world, "a", after)
    assert world.state("s")["update"]["state"] == "rolled_back"


def test_a_matching_device_with_an_older_release_is_named() -> None:
    """The service's message lists such a device until it is upgraded or revoked (TASK-307)."""
    world = make_world()
    announce(world, "a", runtimes=OLD_RUNTIMES)
    announce(world, "elsewhere", "cellar", runtimes=OLD_RUNTIMES)
    world.wait(3)
    stream = {"topics": ["$local/in"], "to": "$local/out"}
    declare(world, proplets=2, stream=stream)
    assert "; a cannot run it" in world.state("s")["message"]
    declare(world, stream=stream)
    world.wait(1)
    assert "can run it is online with room=attic; a cannot run it" in world.state("s")["message"]
    announce(world, "b", runtimes=[*OLD_RUNTIMES, "streams-2"])
    world.wait(1)
    announce(world, "c", runtimes=OLD_RUNTIMES)
    world.wait(1)
    assert world.state("s")["message"].startswith("a, c cannot run it: ")
    assert "update Roost there" in world.state("s")["message"]
    announce(world, "a", runtimes=[*OLD_RUNTIMES, "streams-2"])
    settle(world, seconds=15)
    assert counts(world)["desired"] == 2
    assert world.state("s")["message"].startswith("c cannot")
    announce(world, "c", status="offline")
    world.receive("proplets/c/presence")
    world.wait(1)
    assert "message" not in world.state("s")


def test_a_revoked_device_is_reported_as_revoked(world: World) -> None:
    world.restart()
    world.connect()
    announce(world, "a", status="offline")
    world.receive("proplets/a/presence")
    assert "revoked" in world.state("s:a")["message"]


def test_a_service_that_an_earlier_release_restarted_is_unchanged() -> None:
    world = make_world(SERVICE_BINDING)
    service = world.get("task", "s")
    rerun = service.launch.model_copy(update={"topic": "tasks/s/rerun", "sha256": "0" * 64})
    world.states["task"]["s"] = replace(service, launch=rerun)
    assert reload(world, SERVICE_BINDING) == {"name": "s", "result": "unchanged"}
