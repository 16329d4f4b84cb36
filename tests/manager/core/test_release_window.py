"""A device outside the window of releases gets no new work, but its services and its update."""

import pytest
from roost.protocol.task import protocol_versions
from roost.protocol.task.proplet_state import PropletState
from roost.protocol.task.release import UPDATE, UPDATE_IMAGE
from roost.protocol.task.topics import PROPLET_STATE
from roost.wire.releases import SUPPORTED_RELEASES

from tests.manager.world import make_world, starts, stops

from .test_problems import start_site
from .test_rolling_updates import wait
from .test_service_membership import announce, declare, members, report, settle

PREVIOUS, CURRENT = (f"{series}.0" for series in SUPPORTED_RELEASES)
OLD, FUTURE = "0.4.0+g30ccddfa", "99.0.0"
RUNTIMES = ["wasm", "program", "services", "health"]
ENROLLED = {"runtimes": RUNTIMES, "programs": ["x", UPDATE]}
FIX = "Run `roost device update a` on the server"


@pytest.fixture
def world():
    made = make_world()
    made.wait(3)
    return made


@pytest.mark.parametrize("release", [PREVIOUS, CURRENT, None])
def test_supported_or_unstated_release_gets_work(world, release):
    """TASK-101."""
    world.presence("a", release=release, **ENROLLED)
    world.launch("t", proplet="a")
    assert starts(world) == [("a", 1)]


@pytest.mark.parametrize(
    ("release", "programs", "fix"),
    [
        (OLD, [UPDATE], FIX),
        (OLD, [], f"Install Roost {SUPPORTED_RELEASES[-1]} on that device"),
        (FUTURE, [UPDATE], "Upgrade the server, or run `roost device update a`"),
    ],
)
def test_task_waits_with_the_fix_and_starts_after_the_update(world, release, programs, fix):
    """TASK-102, TASK-103."""
    world.presence("a", release=release, programs=programs)
    record = PropletState.decode(world.retained[PROPLET_STATE.format(proplet_id="a")])
    assert record.incompatibility.fix.startswith(fix)
    world.launch("pinned", proplet="a", deadline_s=3600)
    world.launch("anywhere")
    assert starts(world) == []
    for task in ("pinned", "anywhere"):
        message = world.state(task)["message"]
        assert f"proplet 'a' runs Roost {release.partition('+')[0]}, but" in message
        assert fix in message
    world.presence("a", release=CURRENT, boot_id="b2")
    assert starts(world) == [("a", 1), ("a", 1)]


@pytest.mark.parametrize("status", ["online", "offline"])
def test_task_that_cannot_outlast_an_update_fails_with_the_fix(world, status):
    """A client that does not leave the device out is told at once (TASK-102)."""
    world.presence("a", status, release=OLD, **ENROLLED)
    world.launch("t", proplet="a")
    assert world.state("t")["state"] == ("failed" if status == "online" else "queued")
    world.presence("a", release=OLD, **ENROLLED)
    assert world.state("t")["state"] == "failed"
    assert FIX in world.state("t")["message"]


@pytest.mark.parametrize(
    "card", [{"release": OLD}, {"release": FUTURE}, {"protocols": {"task": 1}}], ids=str
)
def test_incompatible_device_receives_its_update(world, monkeypatch, card):
    """Both the service that pins the release and its rolling update arrive (TASK-104)."""
    monkeypatch.setattr(protocol_versions, "VERSION", 3)
    world.presence("a", **{"protocols": {"task": 3}, **card}, **ENROLLED)
    for attempt, release in enumerate(("pinned", "new"), 1):
        world.launch(
            UPDATE, image=UPDATE_IMAGE, proplets=["a"], restart="always",
            env={"RELEASE": release}, update={"monitor_s": 5},
        )  # fmt: skip
        assert starts(world) == [("a", attempt)]
        world.report("a", f"{UPDATE}:a", attempt, "running", service={"restarts": 0})
    wait(world, 20, "a")
    assert world.state(UPDATE)["update"]["state"] == "completed"


def test_incompatible_device_is_a_problem_with_one_alert_until_it_is_updated():
    """TASK-102."""
    site = start_site()
    site.add("a", release=OLD, **ENROLLED)
    site.run(130)
    assert site.listed == ["device_incompatible a: gets no new work"]
    (alert,) = site.alerts
    assert FIX in alert
    announce(site, "a", release=CURRENT, boot_id="b2", **ENROLLED)
    site.run(70)
    assert (site.listed, len(site.alerts)) == ([], 2)


def test_update_reaches_an_incompatible_device_that_was_offline(world):
    """TASK-104."""
    world.presence("a", "offline", release=OLD, **ENROLLED)
    world.launch(UPDATE, image=UPDATE_IMAGE, proplets=["a"], restart="always")
    assert starts(world) == []
    world.presence("a", release=OLD, **ENROLLED)
    assert starts(world) == [("a", 1)]


@pytest.mark.parametrize(
    ("place", "task_id"), [({"proplet": "a"}, "s"), ({"proplets": ["a"]}, "s:a")]
)
def test_service_can_be_restarted_on_an_incompatible_device(world, place, task_id):
    """A restart is a cancellation and a rerun, but a service with a new id waits (TASK-102)."""
    world.presence("a", **ENROLLED)
    world.launch("s", image="program:x", restart="always", **place)
    world.report("a", task_id, 1, "running")
    world.presence("a", release=OLD, running=[{"task_id": task_id, "attempt": 1}], **ENROLLED)
    starts(world)
    world.launch("new", image="program:x", restart="always", **place)
    world.receive("tasks/s/cancel", {})
    world.receive("tasks/s/rerun", {"task_id": "s"})
    assert starts(world) == [("a", 2)]


def test_incompatible_device_keeps_the_version_of_its_service(world):
    """A lost service is sent again, but a new version waits for the update (TASK-102)."""
    for name in "ab":
        announce(world, name, **ENROLLED)
    declare(world)
    settle(world, "ab", 10)
    announce(world, "a", release=OLD, **ENROLLED)
    assert (stops(world), world.state("s:a")["state"]) == ([], "running")

    starts(world)
    announce(world, "a", release=OLD, boot_id="b2", running=[], **ENROLLED)
    settle(world, "ab", 60)
    assert starts(world) == [("a", 2)]

    declare(world, "2")
    settle(world, "ab")
    assert members(world) == {"a": "1", "b": "2"}
    assert FIX in world.state("s")["update"]["message"]

    announce(world, "a", release=CURRENT, boot_id="b3", **ENROLLED)
    settle(world, "ab")
    report(world, "a")
    assert members(world) == {"a": "2", "b": "2"}
