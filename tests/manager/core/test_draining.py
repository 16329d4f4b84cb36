"""What the manager does about proplets that take no new tasks."""

import pytest

from tests.manager.world import World, starts, stops


def test_draining_proplet_is_skipped_even_if_less_loaded(world: World) -> None:
    """All unpinned tasks go to the proplet that is not draining (TASK-093)."""
    world.presence("a", draining=True)
    world.presence("b")
    world.launch("s")
    world.launch("t")
    assert starts(world) == [("b", 1), ("b", 1)]


def test_selector_task_is_queued_until_the_drain_ends(world: World) -> None:
    """If the only matching proplet is draining, the task waits and names it (TASK-093)."""
    world.presence("a", draining=True, labels={"zone": "roof"})
    world.presence("c", labels={"zone": "cellar"}, draining=True)
    world.launch("t", selector={"zone": "roof"})
    assert world.state("t")["message"] == "no proplet is online with zone=roof; being drained: a"
    assert starts(world) == []
    world.presence("a", labels={"zone": "roof"})
    assert starts(world) == [("a", 1)]


def test_pinned_task_waits_until_the_drain_ends_or_its_deadline(world: World) -> None:
    """A draining proplet gets no pinned task, and the task's message explains why (TASK-093)."""
    world.presence("a", draining=True)
    world.launch("t", proplet="a", deadline_s=60)
    world.launch("u", proplet="a", deadline_s=600)
    why = "proplet 'a' is being drained and takes no new task"
    assert world.state("t")["message"] == why
    world.wait(60)
    assert world.state("t")["state"] == "expired"
    assert why in world.state("t")["message"]
    assert starts(world) == []
    world.presence("a")
    assert starts(world) == [("a", 1)]


@pytest.mark.parametrize("retained", [True, False])
def test_unaccepted_start_is_reassigned_on_drain(world: World, *, retained: bool) -> None:
    """An unpinned task moves to another proplet, and a pinned task waits (TASK-094)."""
    world.presence("a")
    world.launch("t")
    world.launch("pinned", proplet="a")
    assert starts(world) == [("a", 1), ("a", 1)]
    world.presence("b")
    if retained:
        world.restart()
        world.connect()
        world.take("/start")  # the new process cannot know whether they left
        world.telemetry("b")
        world.presence("b")
    world.presence("a", draining=True, retain=retained)
    assert starts(world) == [("b", 2)]
    assert ("a", 1, "stale") in stops(world)
    assert world.state("pinned")["message"].startswith("proplet 'a' is being drained")
    world.wait(20)
    world.telemetry("b")
    world.wait(20)
    assert all(proplet != "a" for proplet, _ in starts(world))
    world.presence("a")
    assert starts(world) == [("a", 2)]


def test_draining_proplet_keeps_its_current_tasks(world: World) -> None:
    """Tasks that a draining proplet lists finish there, even if not yet accepted (TASK-091)."""
    world.presence("a")
    for task in ("accepted", "crossing"):
        world.launch(task)
    world.report("a", "accepted", 1, "accepted")
    world.presence("b")
    starts(world)
    held = [{"task_id": task, "attempt": 1} for task in ("accepted", "crossing")]
    world.presence("a", draining=True, running=held)
    assert (starts(world), stops(world)) == ([], [])
    world.report("a", "crossing", 1, "accepted")
    for task in ("accepted", "crossing"):
        world.report("a", task, 1, "succeeded")
        assert world.state(task)["state"] == "succeeded"


def test_a_last_will_does_not_end_the_drain(world: World) -> None:
    """The will was written before the drain began (TASK-094)."""
    world.presence("a", draining=True)
    world.presence("a", "offline")
    world.telemetry("a")
    world.launch("t", proplet="a")
    assert starts(world) == []
    world.presence("a", boot_id="b2", draining=True)
    assert starts(world) == []
    world.presence("a", boot_id="b2")
    assert starts(world) == [("a", 1)]


def test_proplet_that_restarts_draining_gets_no_resent_start(world: World) -> None:
    """An unaccepted task is queued again if its proplet restarts while draining (TASK-093)."""
    world.presence("a")
    world.launch("t", proplet="a")
    starts(world)
    world.presence("a", boot_id="b2", draining=True)
    assert starts(world) == []
    assert world.state("t")["state"] == "queued"


def test_report_before_retained_presence_does_not_bypass_the_drain(world: World) -> None:
    """After a manager restart, queued reports arrive before the retained presence (TASK-093)."""
    world.presence("a", draining=True)
    world.restart()
    world.connect()
    world.report("a", "earlier", 1, "running")
    world.launch("t", proplet="a")
    assert starts(world) == []
    world.presence("a", draining=True, retain=True)
    assert (starts(world), world.state("t")["attempt"]) == ([], 0)


def test_drain_is_respected_when_message_processing_lags(world: World) -> None:
    """After a restart, a report handled before the presence causes no dispatch (TASK-093)."""
    world.presence("a", draining=True)
    world.restart()
    world.connect()
    world.at += 5.0
    world.report("a", "earlier", 1, "running")
    world.launch("t", proplet="a")
    world.presence("a", draining=True, retain=True)
    assert (starts(world), world.state("t")["attempt"]) == ([], 0)


def test_dispatch_after_startup_waits_only_for_the_retained_presence(world: World) -> None:
    """Telemetry alone starts no task at startup, but a retained presence does (TASK-015)."""
    world.telemetry("a")
    world.launch("t", proplet="a")
    assert starts(world) == []
    world.presence("a", retain=True)
    assert starts(world) == [("a", 1)]


def test_proplet_without_presence_gets_tasks_after_discovery(world: World) -> None:
    """A proplet that sends only telemetry gets its task once discovery has ended (TASK-015)."""
    world.connect()
    world.telemetry("a")
    world.launch("t", proplet="a")
    assert starts(world) == []
    world.wait(10)
    world.telemetry("a")
    assert starts(world) == [("a", 1)]
