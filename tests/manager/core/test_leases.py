"""What silence means, and what proplets say that they hold."""

import pytest
from roost.chassis.core import TimerFired
from roost.manager.core.task.transitions import MAX_ATTEMPTS

from tests.manager.world import World, make_world, starts, stops


def test_task_is_reassigned_30_s_after_the_last_heartbeat(world: World) -> None:
    """A silent proplet's attempt is stopped, and another proplet gets the next (TASK-014)."""
    world.presence("a")
    world.launch("t")
    world.report("a", "t", 1, "running")
    world.wait(20)
    world.telemetry("a")
    world.presence("b")
    world.take()
    world.wait(29)
    world.telemetry("b")
    assert stops(world) == []
    world.wait(1)
    assert stops(world) == [("a", 1, "stale")]
    assert starts(world) == [("b", 2)]
    assert (world.state("t")["proplet"], world.state("t")["attempt"]) == ("b", 2)


def test_lost_task_is_queued_until_a_proplet_is_available(world: World) -> None:
    """A task whose lease expired reports why, and restarts when the proplet returns (TASK-014)."""
    world.presence("a")
    world.launch("t")
    world.report("a", "t", 1, "running")
    world.wait(31)
    state = world.state("t")
    assert (state["state"], state["message"]) == (
        "queued",
        "proplet 'a' stopped sending heartbeats",
    )
    world.take()
    world.telemetry("a")
    assert starts(world) == [("a", 2)]


def test_a_pinned_task_has_no_lease(world: World) -> None:
    """A pinned task stays running however long its proplet is silent (TASK-015)."""
    world.presence("a")
    world.launch("t", proplet="a")
    world.report("a", "t", 1, "running")
    world.wait(200)
    assert world.state("t")["state"] == "running"


def test_leases_do_not_expire_while_the_manager_is_disconnected(world: World) -> None:
    """Heartbeats cannot arrive in an outage, so leases restart on reconnect (TASK-014)."""
    world.presence("a")
    world.launch("t")
    world.report("a", "t", 1, "running")
    world.presence("b")
    world.disconnect()
    world.wait(100)
    assert world.state("t")["state"] == "running"
    world.connect()
    world.telemetry("b")
    world.wait(29)
    assert world.state("t")["attempt"] == 1
    world.telemetry("b")
    world.wait(2)
    assert (world.state("t")["attempt"], world.state("t")["proplet"]) == (2, "b")


def test_manager_restart_resets_leases(world: World) -> None:
    """After a restart, a task is lost only after a full lease without heartbeats (TASK-014)."""
    world.presence("a")
    world.launch("t")
    world.report("a", "t", 1, "running")
    world.wait(29)
    world.restart()
    world.wait(20)
    world.connect()
    world.wait(20)
    world.telemetry("a")
    world.wait(29)
    assert world.state("t")["attempt"] == 1
    world.wait(2)
    assert world.state("t")["state"] == "queued"


def test_task_missing_from_presence_is_retried_after_5_s(world: World) -> None:
    """If a proplet no longer lists a running task, a new attempt replaces it (TASK-013)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "running")
    world.take()
    world.presence("p", boot_id="b2")
    world.wait(4)
    assert starts(world) == []
    world.wait(1)
    assert stops(world) == [("p", 1, "stale")]
    assert starts(world) == [("p", 2)]


def test_task_listed_again_within_the_grace_period_is_not_retried(world: World) -> None:
    """An attempt continues if the next presence lists it again in time (TASK-013)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "accepted")
    world.presence("p", boot_id="b2")
    world.presence("p", boot_id="b2", running=[{"task_id": "t", "attempt": 1}])
    world.wait(60)
    assert world.state("t")["attempt"] == 1
    assert stops(world) == []


def test_task_fails_after_five_lost_attempts(world: World) -> None:
    """A task that its proplet loses on every attempt fails as `lost` (TASK-016)."""
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=1000)
    for attempt in range(1, MAX_ATTEMPTS + 1):
        world.report("p", "t", attempt, "accepted")
        world.presence("p")
        world.wait(5)
    state = world.state("t")
    assert (state["state"], state["reason"]) == ("failed", "lost")
    assert "no longer has the task; that was attempt 5 of 5" in state["message"]
    assert not world.timers.keys() - {"known", "prune"}


@pytest.mark.parametrize(
    ("end", "reason"), [("cancel", "cancelled"), ("expire", "expired"), ("finish", None)]
)
def test_stop_is_resent_for_a_cancelled_or_expired_task_in_presence(
    world: World, end: str, reason: str | None
) -> None:
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=10)
    world.report("p", "t", 1, "running")
    if end == "cancel":
        world.receive("tasks/t/cancel")
    elif end == "finish":
        world.report("p", "t", 1, "succeeded")
    world.wait(11)
    world.take()
    world.presence("p", running=[{"task_id": "t", "attempt": 1}])
    assert stops(world) == ([] if reason is None else [("p", 1, reason)])


def test_unassigned_attempts_in_presence_are_stopped_as_stale(world: World) -> None:
    """Unknown tasks and wrong attempts that a proplet lists get a stop (TASK-011, TASK-020)."""
    world.presence("p")
    world.launch("t", proplet="p")
    running = [{"task_id": "t", "attempt": 2}, {"task_id": "unknown", "attempt": 3}]
    world.take()
    world.presence("q", running=running)
    world.presence("p", running=running)
    assert stops(world) == [
        ("q", 2, "stale"), ("q", 3, "stale"), ("p", 2, "stale"), ("p", 3, "stale"),
    ]  # fmt: skip


def test_retained_presence_stops_only_unknown_tasks(world: World) -> None:
    """A manager that lost its state has no other way to learn about these tasks (TASK-084)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "running")
    world.take()
    running = [{"task_id": "t", "attempt": 9}, {"task_id": "unknown", "attempt": 3}]
    world.presence("p", running=running, retain=True)
    world.wait(10)
    assert stops(world) == [("p", 3, "stale")]
    assert world.state("t")["attempt"] == 1


@pytest.mark.parametrize("retain", [False, True])
def test_presence_triggers_at_most_ten_stops(world: World, *, retain: bool) -> None:
    """Regression: a presence with thousands of tasks blocked the manager for minutes (TASK-084)."""
    running = [{"task_id": f"unknown-{number}", "attempt": 1} for number in range(15)]
    world.presence("p", running=running, retain=retain)
    assert len(stops(world)) == 10
    world.presence("p", running=running[10:])
    assert len(stops(world)) == 5


def test_attempt_with_an_expired_lease_is_stopped_as_stale(world: World) -> None:
    """A proplet that returns with an attempt already declared lost gets a stop (TASK-011)."""
    world.presence("a")
    world.launch("t")
    world.report("a", "t", 1, "running")
    world.wait(31)
    world.take()
    world.presence("a", "asleep", running=[{"task_id": "t", "attempt": 1}])
    assert stops(world) == [("a", 1, "stale")]


def test_attempt_of_a_task_that_failed_as_lost_is_stopped(world: World) -> None:
    """The original stop may have been lost while the proplet was offline (TASK-020)."""
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=1000)
    for attempt in range(1, MAX_ATTEMPTS + 1):
        world.report("p", "t", attempt, "accepted")
        world.presence("p")
        world.wait(5)
    assert world.state("t")["reason"] == "lost"
    world.take()
    world.presence("p", running=[{"task_id": "t", "attempt": MAX_ATTEMPTS}])
    assert stops(world) == [("p", MAX_ATTEMPTS, "stale")]


def test_task_with_a_reported_failure_gets_no_extra_stop(world: World) -> None:
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "failed", reason="trap")
    world.take()
    world.presence("p", running=[{"task_id": "t", "attempt": 1}])
    assert stops(world) == []


def test_leases_do_not_expire_while_message_processing_lags() -> None:
    """A heartbeat may be queued behind thousands of launches (TASK-013, TASK-014)."""
    world = make_world()
    world.presence("a")
    world.presence("b")
    for name in ("t", "u"):
        world.launch(name)
        world.report(world.state(name)["proplet"], name, 1, "accepted")
    world.presence("b")  # without the task that it holds
    heard_at = world.at
    world.at += 40
    for name in ("t", "u"):
        world.handle(TimerFired(world.at, f"task {name}", heard_at))
        assert (world.state(name)["state"], world.state(name)["attempt"]) == ("dispatched", 1)
        assert world.timers[f"task {name}"] == world.at + 1
    for name in ("t", "u"):
        world.handle(TimerFired(world.at, f"task {name}", world.at))
        assert world.state(name)["attempt"] > 1 or world.state(name)["state"] == "queued"
