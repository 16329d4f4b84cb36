"""Reloads, what is shown of bindings and refusals, and what is forgotten."""

import json
from hashlib import sha256
from typing import Any

import pytest
from roost.chassis.core import DeadLettered
from roost.manager.core import handle as core
from roost.manager.core.effects import ApplyBindings, ReadBindings
from roost.manager.core.events import BindingsApplied, BindingsRead, BindingsRefused, ForwardDropped
from roost.manager.core.handle import MAX_ENDED
from roost.manager.core.task.effects import STATE_RETENTION_S
from roost.manager.core.task.model import new_task
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.state import TaskStatus

from tests.manager.world import EACH_BINDING, IMAGE, World, bindings_of

JOB = {"id": "j1", "image": IMAGE, "devices": ["a", "b"], "options": {}}


def test_reload_switches_bindings_and_publishes_state_once_applied(world: World) -> None:
    """After a reload, only the new launch topics create tasks (TASK-050, BIND-003)."""
    world.receive("workloads/reload", {"reload_id": "x1"})
    assert world.asked == [ReadBindings("x1")]
    world.handle(BindingsRead(world.at, bindings_of(EACH_BINDING.replace("jobs/", "w/")), "x1"))
    assert world.asked[-1] == ApplyBindings(
        launches_gone=("jobs/start",), forwards_gone=("jobs/+/results/+",), reload_id="x1"
    )
    assert world.take("workloads/state") == []
    world.handle(BindingsApplied(world.at, "x1"))
    shown = world.workloads_state()
    assert shown["reload_id"] == "x1"
    assert shown["bindings"][0]["launches"] == ["w/start"]
    assert shown["bindings"][0]["forwards"] == ["w/+/results/+ -> results"]
    world.receive("jobs/start", JOB)
    assert not world.all("task")
    world.receive("w/start", JOB)
    assert len(world.all("task")) == 2


def test_state_lists_schedules_and_services(world: World) -> None:
    """Regression: a file with only schedules or services appeared empty."""
    text = (
        '[[schedule]]\nname = "nightly"\ncron = "@daily"\ntask = { image = "program:backup" }\n'
        '[[service]]\nname = "show"\ntask = { image = "program:show", proplet = "attic" }\n'
    )
    world.handle(BindingsRead(world.at, bindings_of(text), "x1"))
    world.handle(BindingsApplied(world.at, "x1"))
    shown = world.workloads_state()["bindings"][0]
    assert (shown["schedules"], shown["services"]) == (["nightly"], ["show"])


def test_rejected_reload_keeps_the_previous_bindings(world: World) -> None:
    """Launches still work, and the error is shown until a valid reload (TASK-050, BIND-001)."""
    world.handle(BindingsRefused(world.at, "a.toml:3: wrong", "x2"))
    assert (world.workloads_state()["refused"], world.workloads_state()["reload_id"]) == (
        "a.toml:3: wrong",
        "x2",
    )
    world.receive("jobs/start", JOB)
    assert len(world.all("task")) == 2
    world.handle(BindingsRead(world.at, bindings_of(EACH_BINDING), "x3"))
    world.handle(BindingsApplied(world.at, "x3"))
    assert "refused" not in world.workloads_state()


def test_rejected_subscription_is_shown_in_the_state(world: World) -> None:
    """If the broker rejects a subscription, the workloads state gives the reason (TASK-050)."""
    world.handle(BindingsApplied(world.at, "x1", "not authorized"))
    assert world.workloads_state()["refused"] == "not authorized"


def test_malformed_reload_request_is_rejected(world: World) -> None:
    """An empty reload request is counted as malformed and reads no files (TASK-050)."""
    world.receive("workloads/reload", b"")
    assert world.asked == []
    assert world.workloads_state()["refusals"] == {"malformed": 1}


def test_dropped_forward_is_counted_in_refusals(world: World) -> None:
    """The workloads state shows the count and the cause of a dropped forward (TASK-051)."""
    world.handle(ForwardDropped(world.at, "forward_too_large", "a -> b: 5 MB"))
    assert world.workloads_state()["refusals"] == {"forward_too_large": 1}
    assert world.workloads_state()["last_refusal"] == "a -> b: 5 MB"


def test_dead_lettered_message_is_counted_in_refusals(world: World) -> None:
    """A message whose handling raised an error appears as `set_aside` (WIRE-030)."""
    world.handle(DeadLettered(world.at, "topic=jobs/start: KeyError()"))
    assert world.workloads_state()["refusals"] == {"set_aside": 1}
    assert (
        "set_aside (106): topic=jobs/start: KeyError(). " in world.workloads_state()["last_refusal"]
    )


def digest_of(message: dict[str, Any]) -> str:
    """Return what names a launching message."""
    return sha256(json.dumps(message).encode()).hexdigest()


def test_last_20_rejected_launches_are_listed_by_digest(world: World) -> None:
    """The list holds only binding launches, and a repeat moves to the end (TASK-052)."""
    bad = [{**JOB, "id": f"j{number}", "image": "no image"} for number in range(22)]
    for message in (*bad, bad[5]):
        world.receive("jobs/start", message)
    world.receive("jobs/start", bad[0], retain=True)
    world.receive("tasks/none/cancel", b"")
    world.receive("tasks/launch", b"{}")
    world.wait(1)
    listed = world.workloads_state()["refused_launches"]
    expected = [*bad[2:5], *bad[6:], bad[5]]
    assert [each["sha256"] for each in listed] == [digest_of(each) for each in expected]
    assert {each["topic"] for each in listed} == {"jobs/start"}
    assert "launch_task (202): launch 'j5': " in listed[-1]["reason"]
    assert len(world.workloads_state()["last_refusal"]) > 0


def test_accepted_launch_is_removed_from_the_rejected_list(world: World) -> None:
    """A message that succeeds after a binding is fixed is no longer listed (TASK-052)."""
    other = {**JOB, "id": "other", "image": "no image"}
    world.handle(BindingsRead(world.at, bindings_of(EACH_BINDING.replace("{id}", "{name}", 1))))
    world.handle(BindingsApplied(world.at))
    for message in (JOB, other):
        world.receive("jobs/start", message)
    world.wait(1)
    assert len(world.workloads_state()["refused_launches"]) == 2
    world.handle(BindingsRead(world.at, bindings_of(EACH_BINDING)))
    world.handle(BindingsApplied(world.at))
    world.receive("jobs/start", JOB)
    world.wait(1)
    assert [each["sha256"] for each in world.workloads_state()["refused_launches"]] == [
        digest_of(other)
    ]
    assert len(world.all("task")) == 2


def test_rejections_publish_at_most_one_state_per_second(world: World) -> None:
    """A burst of 100 rejections publishes two states and loses no count (TASK-051)."""
    for _ in range(100):
        world.receive("jobs/start", b"")
    assert len(world.take("workloads/state")) == 1
    world.wait(1)
    assert len(world.take("workloads/state")) == 1
    assert world.workloads_state()["refusals"] == {"malformed": 100}


def test_finished_tasks_and_their_retained_states_are_pruned_after_a_week(world: World) -> None:
    """Retention counts from a task's end, so a task that ended later remains (TASK-021)."""
    world.launch("t", proplet="p", deadline_s=1)
    world.launch("u", proplet="p", deadline_s=604_800)
    world.wait(1)
    world.wait(STATE_RETENTION_S - 10)
    assert world.all("ended").keys() == {"t"}
    world.wait(7200)
    assert world.all("ended").keys() == {"u"}
    assert world.retained["tasks/t/state"] == b""


def test_oldest_finished_tasks_are_pruned_above_the_limit(world: World) -> None:
    """The hourly prune retains only the newest `MAX_ENDED` finished tasks (TASK-021)."""
    for i in range(MAX_ENDED + 2):
        task = new_task(TaskRequest(task_id=f"t{i}", image=IMAGE), None, world.at)
        world.states.setdefault("ended", {})[task.id] = task
    world.wait(3600)
    assert len(world.all("ended")) == MAX_ENDED
    assert "t1" not in world.all("ended")
    assert "t2" in world.all("ended")


def test_finished_tasks_stay_bounded_between_hourly_prunes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A burst of finished tasks triggers pruning early and retains the newest (TASK-021)."""
    monkeypatch.setattr(core, "MAX_ENDED", 5)
    monkeypatch.setattr(core, "PRUNE_SLACK", 3)
    for number in range(20):
        world.launch(f"t{number}", proplet="p")
        world.receive(f"tasks/t{number}/cancel")
        assert len(world.all("ended")) <= 5 + 3 + 1
    assert "t19" in world.all("ended")


def test_timer_of_a_finished_task_is_ignored(world: World) -> None:
    """A timer may be fired just as its task ends."""
    world.launch("t", proplet="p", deadline_s=10)
    world.receive("tasks/t/cancel")
    world.take()
    world.timers["task t"] = world.at
    world.wait(0)
    assert world.take() == []


def test_early_timer_is_rescheduled(world: World) -> None:
    """Otherwise its task would never be woken."""
    world.launch("t", proplet="p", deadline_s=10)
    deadline = world.timers["task t"]
    world.timers["task t"] = world.at
    world.wait(0)
    assert world.timers["task t"] == deadline
    assert world.state("t")["state"] == TaskStatus.QUEUED


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ('{ wall_s = "{time}", out_mb = 321, auto = true }', {"out_mb": 321, "auto": True}),
        ('{ out_mb = "{size}" }', None),
    ],
)
def test_fixed_size_limits_are_published(
    world: World, limits: str, expected: dict[str, Any] | None
) -> None:
    """Senders can then check whether their inputs and outputs fit (TASK-050)."""
    text = EACH_BINDING.replace("[launch.task.env]", f"limits = {limits}\n[launch.task.env]")
    world.handle(BindingsRead(world.at, bindings_of(text), "x1"))
    world.handle(BindingsApplied(world.at, "x1"))
    assert world.workloads_state()["bindings"][0].get("limits") == (
        expected and {"jobs/start": {"memory_mb": 256, "stdout_mb": 16, **expected}}
    )


def test_a_reload_needs_no_id(world: World) -> None:
    """A reload request without an id reads the bindings as `unnamed` (TASK-050)."""
    world.receive("workloads/reload", b"{}")
    assert world.asked[-1] == ReadBindings("unnamed")
