"""The pace of idle heartbeats, and the window of start requests."""

import json
import random

import pytest
from roost.manager.core.fleet import pacing
from roost.manager.core.handle import ManagerCore

from tests.manager.world import make_world, starts


def paced_world():
    world = make_world()
    world.presence("p")
    world.receive("proplets/p/telemetry", {"period_s": 640})
    return world


def test_idle_period_follows_the_size_of_the_fleet(monkeypatch):
    """A larger fleet gets a longer heartbeat period, and a small one the default (TASK-260)."""
    world = paced_world()
    world.wait(60)
    assert "proplets/pace" not in world.retained
    for size, period_s in (2_001, 20), (1_999, 20), (100_000, 640), (10**7, 2560), (100, 0):
        monkeypatch.setattr(pacing, "HEARTBEATS_PER_S", 200 / size)
        world.wait(60)
        assert json.loads(world.retained["proplets/pace"])["idle_period_s"] == period_s


@pytest.mark.parametrize("restarts", [False, True])
def test_offline_rule_follows_each_proplets_period(restarts):
    """A slowly paced proplet stays online longer than an unpaced one (TASK-215, TASK-262)."""
    world = paced_world()
    world.presence("released")
    if restarts:
        world.restart()
        world.connect()
    world.wait(1200)
    assert [world.health(name)["status"] for name in ("p", "released")] == ["online", "offline"]
    world.launch("t")
    assert starts(world) == [("p", 1)]
    world.wait(240)
    assert world.health("p")["status"] == "offline"


@pytest.mark.parametrize("sends_will", [False, True])
def test_busy_or_departed_proplet_has_the_usual_lease(sends_will):
    """A long idle period does not delay noticing that a task is lost (TASK-262)."""
    world = paced_world()
    world.launch("t")
    world.report("p", "t", 1, "running")
    if sends_will:
        world.presence("p", "offline")
        assert world.health("p")["status"] == "offline"
    else:
        world.receive("proplets/p/telemetry", {"period_s": 10})
    world.wait(31)
    assert world.state("t")["state"] == "queued"


def launch_on(world, names, window):
    world.core = ManagerCore(start_window=window)
    for name in names:
        world.presence(name)
        world.launch(name, proplet=name)


@pytest.mark.parametrize("seed", range(5))
def test_each_start_is_sent_once_and_within_the_window(seed):
    """Each answer admits one more start, so at most three are unanswered (TASK-264)."""
    world, rng, names = make_world(), random.Random(seed), [f"p{n}" for n in range(12)]
    launch_on(world, names, 3)
    world.send_request(f"tasks/{names.pop(7)}/cancel", b"")
    unanswered, answered = [], []
    while unanswered := unanswered + [name for name, _ in starts(world)]:
        assert len(unanswered) == min(3, len(names) - len(answered))
        answered.append(name := unanswered.pop(rng.randrange(len(unanswered))))
        world.report(name, name, 1, "running")
    assert sorted(answered) == sorted(names)


def test_silent_proplets_do_not_block_the_window():
    """With a window of one, every start is sent although no proplet answers (TASK-264)."""
    world = make_world()
    launch_on(world, "abc", 1)
    world.wait(5)
    assert {name for name, _ in starts(world)} == {*"abc"}


@pytest.mark.parametrize(("window", "delayed"), [(0, 25), (20, 2), (5, 0)])
def test_delayed_reports_occupy_at_most_a_tenth_of_the_window(window, delayed):
    """Otherwise a large fleet would start one window per delay (TASK-264)."""
    world, names = make_world(), [f"p{n}" for n in range(25)]
    launch_on(world, names, window)
    for name in names:
        world.report(name, name, 1, "running")
    permitted = [bool(start.get("may_delay_reports")) for _, start in world.bodies("/start")]
    assert permitted == [True] * delayed + [False] * (25 - delayed)
