"""A version that keeps crashing before its first message is rolled back, however late."""

import random

import pytest
from roost.manager.core.effects import WithdrawInputs
from roost.protocol.task.services.health import restart_message

from tests.manager.core.test_followed_inputs import contents, follow, publish
from tests.manager.core.test_service_membership import announce, declare, members, report, settle
from tests.manager.world import World, make_world

STREAM = {"topics": ["in"], "to": "out"}
RUNTIMES = ["program", "services", "streams"]
ROLLBACK_REASON = "a: crashed 3 times before it handled a message: exit_code: KeyError"


def update(world: World, version: str, names: str = "ab", **more) -> None:
    declare(world, version, stream=STREAM, **more)
    settle(world, names)


def crash(world: World, name: str = "a", times: int = 3, **more) -> None:
    service = {"restarts": times, "early_crashes": times, **more}
    report(world, name, service=service, message=restart_message(1, "exit_code: KeyError"))


def handle_message(world: World, name: str) -> None:
    report(world, name, service={"has_handled": True})


def restart(world: World, names: str = "ab") -> None:
    world.restart()
    world.connect()
    for name in names:
        announce(world, name, runtimes=RUNTIMES)
    world.wait(3)


@pytest.fixture
def fleet() -> World:
    world = make_world()
    restart(world)
    return world


@pytest.fixture
def world(fleet: World) -> World:
    """Return a manager that has completed an update to version 2 while no message arrived."""
    for version in "12":
        update(fleet, version)
    assert fleet.state("s")["update"]["state"] == "completed"
    return fleet


def test_a_completed_update_is_rolled_back_after_days_and_a_restart(world):
    """Three crashes before the first message roll back a long-completed update (TASK-208)."""
    world.wait(2 * 86_400)
    restart(world)
    crash(world, times=2)
    assert members(world) == {"a": "2", "b": "2"}
    crash(world)
    status = world.state("s")["update"]
    assert (status["state"], status["message"]) == ("rolled_back", ROLLBACK_REASON)
    announce(world, "c", runtimes=RUNTIMES)
    crash(world)
    assert members(world) == dict.fromkeys("abc", "1")


def test_a_version_that_has_handled_a_message_stays(world):
    """A version that has worked survives crashes, and later rollbacks return to it (TASK-208)."""
    handle_message(world, "a")
    world.presence("a", running=[], runtimes=RUNTIMES, programs=["x"], labels={"room": "attic"})
    settle(world, "ab", 10)
    crash(world)  # The device lost the task, so its new attempt counts from zero.
    assert members(world) == {"a": "2", "b": "2"}
    declare(world, "3", stream=STREAM)
    crash(world, times=1)
    crash(world)
    assert members(world) == {"a": "2", "b": "2"}


@pytest.mark.parametrize("offline", ["", "c"])
def test_a_device_is_rolled_back_alone_if_the_version_works_on_another(world, offline):
    """The crashing device gets the old version, and the update stays completed (TASK-208)."""
    for name in offline:
        announce(world, name, runtimes=RUNTIMES)
        settle(world, "abc", 5)
        announce(world, name, status="offline")
    update(world, "3")
    handle_message(world, "b")
    for _ in range(2):
        crash(world)
        settle(world, "ab")
        assert (members(world)["a"], members(world)["b"]) == ("2", "3")
    status = world.state("s")["update"]
    assert (status["state"], status["updated"]) == ("completed", 1)
    assert status["message"].startswith(f"{ROLLBACK_REASON}: rolled back to the previous version")


def test_untried_versions_lead_back_to_the_last_one_that_worked(world):
    handle_message(world, "a")
    for version in "345":
        update(world, version)
    for expected in "422":
        crash(world)
        settle(world, "ab", 5)
        assert set(members(world).values()) == {expected}


def test_the_selection_is_restored_only_if_the_same_update_changed_it(world):
    announce(world, "c", "cellar", runtimes=RUNTIMES)
    update(world, "2", "abc", selector={})
    update(world, "3", "abc", room="cellar")
    crash(world, "c")
    assert members(world) == dict.fromkeys("abc", "2")
    settle(world)
    crash(world)
    assert members(world) == dict.fromkeys("abc", "1")


def test_a_service_on_one_named_device_is_rolled_back(fleet):
    for attempt, version in enumerate("12", 1):
        declare(fleet, version, stream=STREAM, proplets=None, proplet="a")
        fleet.report("a", "s", attempt, "running", service={})
        settle(fleet, "a")
    fleet.report("a", "s", 2, "running", service={"restarts": 3, "early_crashes": 3})
    assert fleet.get("task", "s").request.env == {"V": "1"}
    assert fleet.state("s")["update"]["state"] == "rolled_back"


def test_followed_content_is_retained_for_a_rollback(fleet):
    """Old content is stored until the new content has handled a message (TASK-208, TASK-311)."""
    follow(fleet, stream=STREAM)
    for digit in "12":
        publish(fleet, digit)
        settle(fleet, "ab")
    restart(fleet)
    assert not [effect for effect in fleet.asked if isinstance(effect, WithdrawInputs)]
    crash(fleet)
    settle(fleet, "ab")
    assert contents(fleet) == "11"
    publish(fleet, "3")
    settle(fleet, "ab")
    for name in "ab":
        handle_message(fleet, name)
    restart(fleet)
    assert WithdrawInputs((), ("1" * 64,)) in fleet.asked


def test_the_latest_content_follows_the_rollback_of_a_users_update(fleet):
    follow(fleet, stream=STREAM)
    publish(fleet, "1")
    settle(fleet, "ab")
    follow(fleet, "2", stream=STREAM)
    publish(fleet, "2")
    settle(fleet, "ab")
    for _ in range(2):
        crash(fleet)
        settle(fleet, "ab")
    assert (members(fleet), contents(fleet)) == ({"a": "1", "b": "1"}, "22")


@pytest.mark.parametrize("seed", range(12))
def test_only_a_crashing_version_is_left_and_a_working_one_is_reached(fleet, seed):
    rng, crashing = random.Random(seed), set()

    def send_message(name: str) -> None:
        before = members(fleet)
        if before[name] in crashing:
            crash(fleet, name)
            assert int(members(fleet)[name]) < int(before[name])
        else:
            handle_message(fleet, name)
            assert members(fleet) == before
        settle(fleet, "ab", 5)

    update(fleet, "0")
    for version in map(str, range(1, 12)):
        action = rng.choice(["good", "bad", "bad", "message", "message", "restart"])
        if action == "message":
            send_message(rng.choice("ab"))
        elif action == "restart":
            restart(fleet)
        else:
            crashing |= {version} if action == "bad" else set()
            declare(fleet, version, stream=STREAM)
            settle(fleet, "ab", 50)
            assert members(fleet) == dict.fromkeys("ab", version)
        assert len(fleet.get("task", "s").fallbacks) <= 2
    for name in "aab":
        send_message(name)
    assert not crashing & set(members(fleet).values())
