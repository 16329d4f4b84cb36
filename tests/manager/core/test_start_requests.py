"""Start orders: when they are repeated, and that no death of the manager keeps one from leaving."""

import json

import pytest
from roost.manager.core.dispatch import start_requests
from roost.manager.core.dispatch.start_requests import (
    MAX_WAIT_S,
    QUIET_S,
    START_BACKOFF_S,
    WAIT_PER_PENDING_S,
    resend_delay_s,
)

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world, starts, stops


def launch(world: World, devices: int) -> None:
    """Launch a task on each of so many proplets, all of them online."""
    names = [f"p{number:03d}" for number in range(devices)]
    for name in names:
        world.presence(name)
    body = {"id": "j", "devices": names, "image": IMAGE, "options": {}, "time": 300}
    world.send_request("jobs/start", json.dumps(body).encode())


def test_start_is_not_resent_before_the_broker_acknowledges(world: World) -> None:
    """Regression: resends piled up behind thousands of unsent start requests (TASK-012)."""
    world.answers = False
    world.presence("p")
    world.launch("t", proplet="p")
    assert len(starts(world)) == 1
    world.wait(100)
    assert starts(world) == []
    world.acknowledge()
    world.wait(START_BACKOFF_S[0] - 0.1)
    assert starts(world) == []
    world.wait(0.1)
    assert starts(world) == [("p", 1)]


def test_backoff_counts_from_each_broker_acknowledgement(world: World) -> None:
    """The resend delay begins when the broker has the start, and is at most 30 s (TASK-012)."""
    world.answers = False
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=3600)
    for sends in range(7):
        assert starts(world) == [("p", 1)]
        world.wait(10)
        world.acknowledge()
        world.wait(resend_delay_s(sends) - 0.1)
        assert starts(world) == []
        world.wait(0.1)
    assert resend_delay_s(6) == START_BACKOFF_S[-1] == 30.0


def test_broker_ack_after_acceptance_or_cancellation_schedules_no_resend(world: World) -> None:
    """A late acknowledgement does not revive a start that is no longer needed (TASK-012)."""
    world.answers = False
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "accepted")
    world.acknowledge()
    world.take()
    assert world.timers.keys() & world.passing == {"known", "settle"}
    world.launch("u", proplet="p")
    world.receive("tasks/u/cancel")
    world.acknowledge()
    assert len(starts(world)) == 1
    world.wait(60)
    assert starts(world) == []


def test_restart_resends_unaccepted_starts(world: World) -> None:
    """The send queue is lost with the process (TASK-012)."""
    world.answers = False
    for proplet in ("p", "q", "late"):
        world.presence(proplet)
        world.launch(f"t-{proplet}", proplet=proplet, deadline_s=5 if proplet == "late" else 300)
    world.launch("t-away", proplet="away")
    world.report("q", "t-q", 1, "accepted")
    world.take()
    world.wait(4)
    world.timers.pop("task t-late")
    world.at += 2  # it was down meanwhile
    world.restart()
    assert starts(world) == [], "there is no connection yet"
    world.connect()
    assert starts(world) == [("p", 1)]
    world.acknowledge()
    world.wait(START_BACKOFF_S[0])
    assert starts(world) == [("p", 1)]


def test_reconnect_resends_only_starts_that_the_broker_acknowledged(world: World) -> None:
    """The broker may have lost them; unacknowledged starts are still queued locally (TASK-012)."""
    world.answers = False
    for proplet in ("p", "q"):
        world.presence(proplet)
        world.launch(f"t-{proplet}", proplet=proplet)
    world.acknowledge(1)
    world.take()
    for _ in range(3):
        world.disconnect()
        world.connect()
    assert starts(world) == [("p", 1)], "once, not for each connection"


@pytest.mark.parametrize(
    ("each_s", "due_s"), [(WAIT_PER_PENDING_S, 2 + 100 * WAIT_PER_PENDING_S), (1.0, MAX_WAIT_S)]
)
def test_resend_delay_grows_with_pending_starts_up_to_a_limit(
    monkeypatch: pytest.MonkeyPatch, each_s: float, due_s: float
) -> None:
    """With 100 unanswered starts, the manager waits longer before it resends (TASK-012)."""
    monkeypatch.setattr(start_requests, "WAIT_PER_PENDING_S", each_s)
    world = make_world(EACH_BINDING)
    launch(world, 100)
    world.take()
    world.wait(due_s - 0.1)
    assert starts(world) == []
    world.wait(0.2)
    assert len(starts(world)) == 100


def test_starts_are_not_resent_while_earlier_acceptances_keep_arriving() -> None:
    """Steady acceptances indicate a backlog, so the remaining starts wait (TASK-012)."""
    world = make_world(EACH_BINDING)
    launch(world, 60)
    world.take()
    for number in range(50):
        world.wait(0.5)
        world.report(f"p{number:03d}", f"j:p{number:03d}", 1, "accepted")
        assert starts(world) == [], number
    world.wait(60)
    assert {proplet for proplet, _ in starts(world)} == {f"p{n:03d}" for n in range(50, 60)}


def test_start_is_resent_when_later_starts_are_accepted_first(world: World) -> None:
    """An overtaken start was probably lost, so it is resent without extra delay (TASK-012)."""
    for proplet in ("deaf", "p", "q"):
        world.presence(proplet)
        world.launch(f"t-{proplet}", proplet=proplet)
        world.wait(0.5)
    assert len(starts(world)) == 3
    world.report("p", "t-p", 1, "accepted")
    world.wait(0.4)
    world.report("q", "t-q", 1, "accepted")
    world.wait(0.2)
    assert starts(world) == [("deaf", 1)]


def test_starts_are_resent_once_acceptances_stop_arriving(world: World) -> None:
    """An acceptance postpones a resend only until a quiet period has passed (TASK-012)."""
    for proplet in ("p", "q"):
        world.presence(proplet)
        world.launch(f"t-{proplet}", proplet=proplet)
    world.take()
    world.wait(1.5)
    world.report("p", "t-p", 1, "accepted")
    world.wait(1)
    assert starts(world) == []
    world.wait(1 + QUIET_S)
    assert starts(world) == [("q", 1)]


def test_restarted_proplet_gets_the_start_immediately_then_with_backoff(world: World) -> None:
    """A new boot id resends the start, and the next resend awaits the ack (TASK-012, TASK-027)."""
    world.answers = False
    world.presence("p")
    world.launch("t", proplet="p")
    world.acknowledge()
    world.wait(1)
    world.presence("p", boot_id="b2")
    assert len(starts(world)) == 2
    world.wait(5)
    assert starts(world) == [], "the broker has not answered yet"
    world.acknowledge()
    world.wait(START_BACKOFF_S[1])
    assert starts(world) == [("p", 1)]


def test_reassigned_task_has_resend_and_lease_timers(world: World) -> None:
    """A lost attempt's timer does not replace the next attempt's timer (TASK-012, TASK-014)."""
    world.presence("a")
    world.launch("t", deadline_s=1000)
    world.report("a", "t", 1, "running")
    world.wait(20)
    world.presence("b")
    world.wait(10)
    assert starts(world)[-1] == ("b", 2)
    world.telemetry("b")
    world.wait(START_BACKOFF_S[0])
    assert starts(world) == [("b", 2)]
    world.presence("c")
    world.wait(29)
    world.telemetry("c")
    world.wait(2)
    assert starts(world)[-1] == ("c", 3)
    assert stops(world)[-1] == ("b", 2, "stale")


def test_broker_ack_for_an_earlier_attempt_starts_no_resend_timer(world: World) -> None:
    """Only the acknowledgement of the current attempt starts the timer (TASK-011, TASK-012)."""
    world.answers = False
    world.presence("a")
    world.launch("t", deadline_s=1000)
    world.wait(20)
    world.presence("b")
    world.wait(10)
    assert starts(world) == [("a", 1), ("b", 2)]
    world.acknowledge(1)
    assert "start t" not in world.timers
    world.acknowledge()
    assert "start t" in world.timers
