"""News of tasks before their round's start, updates twice before the base: simulated seeds."""

from roost.chassis.effects import Publish
from roost.protocol.round.messages import RoundStart, RoundStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import BASE, IMAGE, World, sha


def early_world() -> tuple[World, RoundStart, str]:
    """Return a connected world in which a start is about to arrive late, and its digest."""
    world = World()
    world.connect()
    world.announce("a", "b", "c")
    world.index()
    start = RoundStart(
        round_id="r",
        participants=("a", "b", "c"),
        k_of_n=3,
        model_uri=BASE,
        task_wasm_image=IMAGE,
        timeout_s=300.0,
    )
    return world, start, sha(start.encode().decode())


def test_task_that_succeeded_before_the_start_arrived_gets_a_resend_request() -> None:
    """A success that overtook the start is remembered, so its update is requested (ROUND-018)."""
    world, start, digest = early_world()
    for who in ("a", "b", "c"):
        world.task(who, TaskStatus.SUCCEEDED, start=digest)
    world.submit_start(start)
    made = world.advance_time(3.0)
    asked = sorted(each.topic for each in made if isinstance(each, Publish))
    assert [topic for topic in asked if topic.endswith("/resend")] == [
        "tasks/r:a/resend",
        "tasks/r:b/resend",
        "tasks/r:c/resend",
    ]


def test_a_task_that_failed_before_the_start_came_counts_as_failed() -> None:
    """The round does not wait for its timeout (ROUND-016)."""
    world, start, digest = early_world()
    world.task("a", TaskStatus.FAILED, reason="trap", start=digest)
    world.submit_start(start)
    assert world.state().failed == {"a": "trap"}
    world.advance_time(2.0)
    outcome = world.outcome()
    assert (outcome.outcome, outcome.reason) == (RoundStatus.FAILED, "quorum_unreachable")


def test_early_tasks_of_a_different_start_request_are_cancelled() -> None:
    """A task launched from other request bytes fails with `other_launch` (ROUND-019)."""
    world, start, _ = early_world()
    world.task("a", TaskStatus.RUNNING, start="other bytes")
    made = world.submit_start(start)
    assert [e.topic for e in made if isinstance(e, Publish) and "/cancel" in e.topic] == [
        "tasks/r:a/cancel"
    ]
    assert world.state().failed == {"a": "other_launch"}


def test_update_awaiting_validation_keeps_the_round_open() -> None:
    """A second copy is refused while the first waits for the base (ROUND-013, ROUND-016)."""
    world = World(hold_base=True)
    world.open(k=3)
    world.send_update("a", num_samples=0)
    world.send_update("a")
    world.send_update("a")
    world.task("a", TaskStatus.SUCCEEDED)
    world.advance_time(10.0)
    assert world.state().state is RoundStatus.OPEN, "it may count yet"
    world.read_bases()
    assert world.accepted() == {"a"}


def test_update_from_a_still_queued_task_is_rejected_as_too_early() -> None:
    """Regression: after a restore, a device submitted an update from a discarded round."""
    world = World()
    world.open(k=3)
    world.task("a", TaskStatus.QUEUED)
    world.send_update("a")
    assert (world.accepted(), world.state().refusals) == (set(), {"too_early": 1})
    world.task("a", TaskStatus.RUNNING)
    world.send_update("a")
    assert world.accepted() == {"a"}


def test_update_rejected_as_too_early_is_requested_again() -> None:
    """The task's state change may arrive after the update (ROUND-017)."""
    world = World()
    world.open(k=3)
    world.task("a", TaskStatus.QUEUED)
    world.send_update("a")
    world.task("a", TaskStatus.SUCCEEDED)
    asked = [each.topic for each in world.advance_time(10.0) if isinstance(each, Publish)]
    assert "tasks/r:a/resend" in asked


def test_round_waits_for_past_participants_after_the_broker_loses_presence() -> None:
    """Regression: after a restore, an experiment failed before its devices reconnected."""
    world = World()
    world.open("r-1", k=3)
    for who in "abc":
        world.send_update(who, "r-1")
    world.restart()
    world.connect()
    world.index()
    world.start_round("r-2", "abc", 3)
    world.advance_time(10.0)
    assert world.state("r-2").state is RoundStatus.OPEN
    world.start_round("r-3", "abx", 3)
    world.advance_time(10.0)
    assert world.outcome("r-3").reason == "unknown_participant"
