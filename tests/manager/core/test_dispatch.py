"""Where tasks go, and what life signs and silence mean."""

import json

import pytest
from roost.chassis.core import TimerFired

from tests.manager.world import EACH_BINDING, IMAGE, World, make_world, starts, stops


def test_pinned_task_is_dispatched_immediately(world: World) -> None:
    """An online proplet gets an expiring, unretained start with the task (TASK-001, TASK-012)."""
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=100, env={"A": "b"})
    (order,) = world.take("/start")
    assert order.topic == "proplets/p/tasks/t/start"
    assert (order.retain, order.expiry_s) == (False, 60)
    body = json.loads(order.payload)
    assert (body["attempt"], body["remaining_s"]) == (1, 100)
    assert (body["task"]["image"], body["task"]["env"]) == (IMAGE, {"A": "b"})
    assert world.state("t")["state"] == "dispatched"


def test_pinned_task_waits_for_its_proplet_while_its_deadline_runs(world: World) -> None:
    """The start for a late proplet carries only the time that remains (TASK-002, TASK-015)."""
    world.presence("other")
    world.launch("t", proplet="p", deadline_s=100)
    state = world.state("t")
    assert (state["state"], state["proplet"]) == ("queued", "p")
    assert state["message"] == "proplet 'p' was never seen; known: other"
    assert starts(world) == []
    world.wait(40)
    world.presence("p")
    (order,) = world.take("/start")
    assert json.loads(order.payload)["remaining_s"] == 60
    assert world.state("t")["durations"]["queued_s"] == 40


def test_deadline_shorter_than_the_resend_interval_expires_on_time(world: World) -> None:
    """A running task with a deadline of 1 s expires and is stopped after 1 s (TASK-017)."""
    world.presence("p")
    world.launch("t", proplet="p", deadline_s=1)
    world.report("p", "t", 1, "running")
    world.wait(1)
    assert world.state("t")["state"] == "expired"
    assert stops(world) == [("p", 1, "expired")]


def test_a_pinned_task_expires_without_its_proplet(world: World) -> None:
    """If the proplet never connects, the task expires and reports why (TASK-015, TASK-017)."""
    world.launch("t", proplet="p", deadline_s=100)
    world.wait(99)
    assert world.state("t")["state"] == "queued"
    world.wait(1)
    state = world.state("t")
    assert (state["state"], state["reason"]) == ("expired", "expired")
    assert "proplet 'p' was never seen; known: none" in state["message"]
    assert stops(world) == []
    assert not world.timers.keys() - {"known", "prune"}


def test_retained_presence_suffices_only_for_pinned_tasks(world: World) -> None:
    """A retained presence may be stale, so its proplet gets no unpinned task (TASK-025)."""
    world.presence("p", retain=True)
    world.launch("t", proplet="p")
    world.launch("s")
    assert starts(world) == [("p", 1)]
    assert world.state("s")["message"] == "no proplet is online"


@pytest.mark.parametrize("status", ["offline", "asleep"])
def test_offline_or_sleeping_proplet_gets_no_start(world: World, status: str) -> None:
    """A pinned task waits, whether the presence is live or retained (TASK-025)."""
    for retain in (True, False):
        world.presence("p", status, retain=retain)
        world.launch(f"t{retain}", proplet="p")
        assert starts(world) == []
        assert world.state(f"t{retain}")["message"] == "proplet 'p' is not online"


def test_retained_presence_does_not_override_live_presence(world: World) -> None:
    """A retained offline presence after a live one leaves the proplet online (TASK-025)."""
    world.presence("p")
    world.presence("p", "offline", retain=True)
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]


def test_last_will_suspends_dispatch_without_failing_tasks(world: World) -> None:
    world.presence("p")
    world.launch("t", proplet="p")
    world.presence("p", "offline")
    world.launch("u", proplet="p")
    assert starts(world) == [("p", 1)]
    assert world.state("t")["state"] == "dispatched"
    world.presence("p")
    assert starts(world) == [("p", 1), ("p", 1)]


def test_empty_task_list_in_a_last_will_does_not_mark_tasks_lost(world: World) -> None:
    """A task keeps its attempt although the proplet's last will does not list it.

    The will is written at connect time, before the proplet has any tasks (TASK-013, TASK-015).
    """
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "running")
    world.take()
    world.presence("p", "offline")
    world.wait(60)
    assert (starts(world), stops(world)) == ([], [])
    assert world.state("t")["attempt"] == 1


def test_task_message_reports_an_offline_proplet_until_reconnect(world: World) -> None:
    """Tasks of an offline proplet retain their state and show that it is offline (TASK-015)."""
    away = "proplet 'p' is not online"
    world.presence("p")
    for name in "tu":
        world.launch(name, proplet="p")
    world.report("p", "t", 1, "running")
    running = [{"task_id": name, "attempt": 1} for name in "tu"]
    world.presence("p", "offline")
    assert [world.state(name).get("message") for name in "tu"] == [away, away]
    assert (world.state("t")["state"], world.state("u")["state"]) == ("running", "dispatched")
    world.restart()
    world.connect()
    world.take()
    world.presence("p", "offline", retain=True)
    assert world.take("/state") == []
    world.launch("v", proplet="p")
    world.presence("p", running=running)
    assert [world.state(name).get("message") for name in "tuv"] == [None] * 3
    world.take()
    world.presence("p", running=running)
    world.telemetry("p")
    assert world.take("/state") == []


def test_last_will_of_an_earlier_process_is_ignored(world: World) -> None:
    """An offline message with an old boot id leaves an online proplet online (TASK-028)."""
    world.presence("p", boot_id="b1")
    world.presence("p", boot_id="b2")
    world.presence("p", "offline", boot_id="b1")
    assert world.logged_reasons("presence.ignored") == ["earlier_process"]
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]
    world.presence("p", "offline", boot_id="b2")
    world.launch("u", proplet="p")
    assert world.state("u")["state"] == "queued"
    world.wait(31)
    world.presence("p", "offline", boot_id="b3")
    assert world.get("proplet", "p").presence.boot_id == "b3", "nobody there contradicts it"


@pytest.mark.parametrize("sign", ["telemetry", "report"])
def test_heartbeat_after_a_last_will_marks_the_proplet_online(world: World, sign: str) -> None:
    """Regression: only a presence did so, and proplets resend that only on change (TASK-028)."""
    world.presence("p", labels={"zone": "attic"})
    world.presence("p", "offline", labels={"zone": "attic"})
    world.launch("pinned", proplet="p")
    world.launch("free", selector={"zone": "attic"})
    assert starts(world) == []
    if sign == "telemetry":
        world.telemetry("p")
    else:
        world.report("p", "other", 1, "running")
    assert starts(world) == [("p", 1), ("p", 1)]


def test_telemetry_does_not_wake_a_sleeping_proplet(world: World) -> None:
    """A proplet that announced sleep gets no start although its telemetry arrives (TASK-028)."""
    world.presence("p", "asleep")
    world.launch("t", proplet="p")
    world.telemetry("p")
    assert starts(world) == []


@pytest.mark.parametrize("retain", [True, False])
@pytest.mark.parametrize("status", ["online", "offline"])
def test_selector_task_starts_when_labels_arrive_after_telemetry(
    world: World, status: str, *, retain: bool
) -> None:
    """Labels that arrive after telemetry start the task, unless they come in a live last will.

    A retained will is older than the telemetry, but a live will is newer (TASK-001, TASK-025).
    """
    world.launch("t", selector={"zone": "attic"})
    world.telemetry("p")
    world.presence("p", status, labels={"zone": "attic"}, retain=retain)
    expected = [("p", 1)] if retain or status == "online" else []
    assert starts(world) == expected


def test_proplet_is_offline_after_30_s_without_a_heartbeat(world: World) -> None:
    """A proplet gets a start after 29.5 s of silence, but not after 30 s (TASK-025)."""
    world.presence("p")
    world.wait(29.5)
    world.launch("t", proplet="p")
    world.wait(0.5)
    world.launch("u", proplet="p")
    assert [m.topic for m in world.take("/start")] == ["proplets/p/tasks/t/start"]


def test_telemetry_counts_as_a_heartbeat(world: World) -> None:
    """Telemetry keeps a proplet online for longer than its presence alone would (TASK-025)."""
    world.presence("p")
    world.wait(29)
    world.telemetry("p")
    world.wait(29)
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]


def test_report_counts_as_a_heartbeat(world: World) -> None:
    """A report marks its proplet as online, even if the task is unknown (TASK-025)."""
    world.wait(3)  # else its presence may still come
    world.report("p", "unknown", 1, "running")
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]


def test_report_that_triggers_dispatch_is_not_applied_to_the_new_attempt(world: World) -> None:
    world.wait(3)  # else its presence may still come
    world.launch("t", proplet="p")
    world.report("p", "t", 1, "succeeded")
    assert stops(world) == [("p", 1, "stale")]
    assert starts(world) == [("p", 1)]
    assert world.state("t")["state"] == "dispatched"


def test_retained_telemetry_is_not_a_heartbeat(world: World) -> None:
    """Retained telemetry may be old, so its proplet gets no start (TASK-025)."""
    world.telemetry("p", retain=True)
    world.launch("t", proplet="p")
    assert starts(world) == []


def test_start_is_resent_with_backoff_until_accepted(world: World) -> None:
    """An unanswered start is resent after 2, 4 and 8 s, but not once accepted (TASK-012)."""
    world.presence("p")
    world.launch("t", proplet="p")
    assert starts(world) == [("p", 1)]
    for pause in (2, 4, 8):
        world.telemetry("p")
        world.wait(pause - 0.1)
        assert starts(world) == []
        world.wait(0.1)
        assert starts(world) == [("p", 1)]
    world.report("p", "t", 1, "accepted")
    world.wait(120)
    assert starts(world) == []


def test_start_is_resent_when_the_proplet_boot_id_changes(world: World) -> None:
    """A restarted proplet may have lost the start, so it is resent immediately (TASK-027)."""
    world.presence("p")
    world.launch("t", proplet="p")
    world.report("p", "u", 1, "running")
    assert len(starts(world)) == 1
    world.presence("p", boot_id="b2")
    assert starts(world) == [("p", 1)]


def test_long_queue_message_is_truncated(world: World) -> None:
    """Regression: with labels of 4,000 characters the launch was lost without an answer."""
    world.launch("t", selector={"a": "x" * 4000, "b": "y" * 4000}, deadline_s=5)
    assert world.state("t")["message"].startswith("no proplet is online with a=xxx")
    world.wait(6)
    assert world.state("t")["state"] == "expired"


def test_selector_task_goes_to_a_proplet_with_matching_labels(world: World) -> None:
    """A task starts on a matching proplet, or waits and lists the known labels (TASK-001)."""
    world.presence("a", labels={"zone": "attic"})
    world.presence("b", labels={"zone": "cellar", "gpu": "no"})
    world.telemetry("without-presence")
    world.launch("t", selector={"zone": "cellar"})
    world.launch("u", selector={"zone": "roof"})
    assert [m.topic for m in world.take("/start")] == ["proplets/b/tasks/t/start"]
    assert world.state("u")["message"] == (
        "no proplet is online with zone=roof; known labels: zone=attic, zone=cellar"
    )
    world.presence("c", labels={"zone": "roof"})
    assert [m.topic for m in world.take("/start")] == ["proplets/c/tasks/u/start"]


def test_tasks_go_to_the_least_loaded_proplet_with_round_robin_ties(world: World) -> None:
    """Pinned tasks count as load, and a finished task no longer counts (TASK-001)."""
    for proplet in ("c", "a", "b"):
        world.presence(proplet)
    world.launch("pinned", proplet="a")
    for i in range(5):
        world.launch(f"t{i}")
    assert starts(world) == [("a", 1), ("c", 1), ("b", 1), ("a", 1), ("c", 1), ("b", 1)]
    world.report("c", "t0", 1, "succeeded")
    world.launch("t9")
    assert starts(world) == [("c", 1)]


def test_tasks_from_the_same_message_are_load_balanced() -> None:
    """Each placement counts the earlier tasks of the same launch as load (TASK-001)."""
    world = make_world(EACH_BINDING.replace('proplet = "{each}"\n', ""))
    world.presence("a")
    world.presence("b")
    devices = [f"d{i}" for i in range(4)]
    world.receive("jobs/start", {"id": "j", "image": IMAGE, "devices": devices, "options": ""})
    assert starts(world) == [("a", 1), ("b", 1), ("a", 1), ("b", 1)]


def test_discovery_is_checked_again_while_received_messages_lag_behind() -> None:
    world = make_world()
    connected_at = world.at
    world.at += 10
    world.handle(TimerFired(world.at, "settle", connected_at))
    assert world.timers["settle"] == world.at + 1
