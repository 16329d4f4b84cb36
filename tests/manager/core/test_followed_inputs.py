"""A change of a followed input is rolled out like any other update."""

import random

import pytest
from roost.manager.bindings import InvalidBindingsError
from roost.manager.core.bindings.topics import topics_of
from roost.manager.core.effects import CopyInput, WatchInput, WithdrawInputs
from roost.manager.core.events import InputChanged, InputCopied

from tests.manager.core.test_service_membership import announce, declare, members, report, settle
from tests.manager.world import bindings_of, make_world, starts


def follow(world, version="1", topic="config", **fields):
    declare(world, version, inputs=[{"name": "c", "topic": topic, "follow": True}], **fields)


def publish(world, digit, topic="config"):
    world.handle(InputCopied(world.at, topic, digit and digit * 64))


def contents(world):
    """Return the first digit of the digest that each device's start request names."""
    tasks = sorted((t for t in world.all("task").values() if t.pinned), key=lambda t: t.id)
    return "".join(task.inputs[0].blob.removeprefix("manager/")[0] for task in tasks)


def crash(world, name="a"):
    report(world, name, service={"restarts": 1}, message="bad file")


def make_fleet():
    world = make_world()
    for name in "ab":
        announce(world, name)
    world.wait(3)
    return world


@pytest.fixture
def world():
    world = make_fleet()
    follow(world)
    publish(world, "1")
    settle(world, "ab", 5)
    world.sent.clear()
    return world


@pytest.mark.parametrize("place", [{}, {"proplets": None, "proplet": "a"}])
def test_service_waits_for_the_first_message(place):
    """A service starts only once its input is copied, and a failed copy is retried.

    The start refers to the manager's copy of the input (TASK-310, TASK-311).
    """
    world = make_fleet()
    follow(world, **place)
    assert (starts(world), world.state("s")["message_code"]) == ([], "awaiting_input")
    world.handle(InputChanged(world.at, "config"))
    world.handle(InputCopied(world.at, "config", problem="a chunk is missing"))
    assert world.state("s")["message"] == "a chunk is missing"
    settle(world, "ab", 35)
    assert world.asked[-3:] == [WatchInput("config"), CopyInput("config"), CopyInput("config")]
    publish(world, "1")
    inputs = world.bodies("/start")[0][1]["task"]["inputs"]
    assert inputs == [{"name": "c", "blob": "manager/" + "1" * 64}]
    assert world.state("s")["followed_inputs"][0]["followed_sha256"] == "1" * 64


def test_change_reaches_one_device_at_a_time_and_the_old_copy_is_deleted(world):
    """New content is rolled out in turn, and unused copies are withdrawn (TASK-311, TASK-312)."""
    for unchanged in ("1", None):
        publish(world, unchanged)
    assert starts(world) == []
    publish(world, "2")
    assert contents(world) == "21"
    settle(world, "ab")
    assert contents(world) == "22"
    world.restart()
    world.connect()
    assert WithdrawInputs((), ("1" * 64,)) in world.asked
    assert WatchInput("config", ("2" * 64,)) in world.asked
    world.receive("tasks/s/cancel")
    world.restart()
    assert WithdrawInputs(("config",), ("2" * 64,)) in world.asked
    assert not world.all("follower")


def test_bad_content_is_rolled_back_and_withheld_from_new_devices(world):
    """Content that crashes the service stays rolled back until a new declaration (TASK-312)."""
    publish(world, "2")
    crash(world)
    assert world.state("s")["update"]["state"] == "rolled_back"
    world.restart()
    world.connect()
    publish(world, "2")
    for name in "abc":
        announce(world, name)
    settle(world)
    assert contents(world) == "111"
    follow(world, "2")
    settle(world)
    assert contents(world) == "222"


def test_state_names_the_previous_content_until_the_new_one_runs(world):
    report(world, "a", service={"restarts": 0})
    for digit in "23":
        publish(world, digit)
        assert world.state("s:a")["replaced_inputs"][0]["followed_sha256"] == "1" * 64
    report(world, "a")
    assert "replaced_inputs" not in world.state("s:a")


def test_restart_begins_with_the_good_content_and_then_retries_the_latest(world):
    publish(world, "2")
    crash(world)
    world.receive("tasks/s/cancel")
    world.receive("tasks/s/rerun", {"task_id": "s"})
    assert contents(world) == "21"


def test_reverting_the_topic_stops_its_rollout_immediately(world):
    publish(world, "2")
    publish(world, "1")
    assert contents(world) == "11"


def test_content_is_not_blamed_for_a_failed_update_of_the_code(world):
    publish(world, "2")
    follow(world, "2")
    crash(world)
    settle(world, "ab")
    assert (contents(world), members(world)) == ("22", {"a": "1", "b": "1"})


def test_update_to_an_empty_topic_waits(world):
    follow(world, topic="other")
    assert "'other'" in world.state("s")["update"]["message"]
    assert starts(world) == []
    publish(world, "3", "other")
    settle(world, "ab")
    assert contents(world) == "33"


def test_misspelled_topic_can_be_corrected():
    world = make_fleet()
    follow(world, topic="confg")
    follow(world)
    publish(world, "1")
    assert contents(world) == "11"


def test_service_fails_if_its_device_cannot_run_it():
    world = make_fleet()
    follow(world, proplets=None, proplet="a", gpu=True)
    publish(world, "1")
    assert (world.state("s")["state"], world.all("follower")) == ("failed", {})


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"topic": "tasks/launch"}, "reserved"),
        ({"topic": "config/{proplet}"}, "without {proplet}"),
        ({"restart": "never", "update": None}, "restart 'always'"),
    ],
)
def test_invalid_declaration_is_rejected(fields, reason):
    """A followed input needs a fixed, unreserved topic and `restart="always"` (TASK-310)."""
    world = make_fleet()
    follow(world, **fields)
    world.wait(5)
    assert reason in world.workloads_state()["last_refusal"]


@pytest.mark.parametrize("seed", range(30))
def test_devices_use_only_stored_copies_and_converge(world, seed):
    rng = random.Random(seed)
    steps = (
        lambda: publish(world, rng.choice([*"1234", None])),
        lambda: follow(world, rng.choice("12")),
        lambda: crash(world, rng.choice("ab")),
        lambda: settle(world, rng.choice(["a", "ab"]), 15),
        lambda: (world.restart(), world.connect(), announce(world, "a"), announce(world, "b")),
    )
    for step in rng.choices(steps, k=25):
        step()
        assert {digit * 64 for digit in contents(world)} <= {
            *world.get("followed", "config").stored
        }
    publish(world, "9")
    settle(world, "ab", 300)
    assert contents(world) == "99"


@pytest.mark.parametrize("invalid", ["#", "tasks/+", "config/#/x"])
def test_binding_grants_a_topic_to_follow(invalid):
    """A `[[follow]]` table allows a valid filter that avoids reserved topics (BIND-002)."""
    table = '[[follow]]\ntopic = "{}"'
    assert topics_of(bindings_of(table.format("config/+"))).followed == ("config/+",)
    with pytest.raises(InvalidBindingsError):
        bindings_of(table.format(invalid))


def test_content_gets_another_canary_if_the_first_goes_offline(world):
    """The update completes on another device and reaches the first on its return (TASK-312)."""
    publish(world, "2")
    assert contents(world) == "21"
    announce(world, "a", status="offline")
    settle(world, "b", 200)
    assert (contents(world), world.state("s")["update"]["state"]) == ("12", "completed")
    announce(world, "a")
    settle(world, "ab")
    assert contents(world) == "22"


def test_content_that_takes_two_canaries_offline_stays_rolled_back(world):
    """After a second canary goes offline, every device has the old content (TASK-312)."""
    announce(world, "c")
    settle(world)
    publish(world, "2")
    announce(world, "a", status="offline")
    settle(world, "bc", 105)
    assert contents(world) == "121"
    announce(world, "b", status="offline")
    settle(world, "c", 300)
    assert (contents(world), world.state("s")["update"]["state"]) == ("111", "rolled_back")


def test_the_requester_words_the_wait_for_the_first_message():
    """`if_missing` becomes the waiting message and is not sent to devices (TASK-310)."""
    world = make_fleet()
    item = {"name": "c", "topic": "config", "follow": True, "if_missing": "publish a config"}
    declare(world, inputs=[item])
    assert world.state("s")["message"] == "publish a config"
    assert world.get("task", "s").request.spec().inputs[0].if_missing is None
