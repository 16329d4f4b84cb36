"""Rounds whose work fits their devices, on the coordinator's core."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters import message_decoding
from roost.coordinator.core.events import TaskStateChanged
from roost.coordinator.core.external_state import TaskInfo
from roost.coordinator.core.round import device_speeds
from roost.protocol.round.messages import RoundStart, Speeds, Work
from roost.protocol.round.planning.device_speeds import speed_record_key
from roost.protocol.round.topics import SPEEDS
from roost.protocol.task.report import Usage
from roost.protocol.task.state import Durations, Launch, TaskState, TaskStatus

from tests.coordinator.world import World

from .test_experiments import START_TOPIC, connected_world, start_experiment

WORK_TIME_FIELDS: dict[str, Any] = {"work_s": 40.0, "timeout_s": 300.0, "k_of_n": 2, "rounds": 20}


def ran(
    world: World, round_id: str, who: str, seconds: float, status: TaskStatus = TaskStatus.SUCCEEDED
) -> None:
    """Let a task's state say how long it ran."""
    task = TaskInfo(
        f"{round_id}:{who}", status, world.round(round_id).start_sha256, run_time_s=seconds
    )
    world.handle(TaskStateChanged(world.now, round_id, who, task))


def next_start(world: World) -> RoundStart:
    """Let the last start come back from the broker."""
    start = RoundStart.decode(world.published_on(START_TOPIC)[-1])
    world.submit_start(start)
    return start


def submit_update(world: World, start: RoundStart, who: str, step_s: float) -> float:
    """Let a device take its steps; return how long that took with a second of fixed costs."""
    steps = (start.steps or {})[who]
    ran(world, start.round_id, who, took := 1 + steps * step_s)
    arrival = world.make_update(who, start.round_id)
    world.deliver_update(replace(arrival, base_model_uri=start.model_uri, metrics={"steps": steps}))
    return took


def one_round(world: World, step_s: Mapping[str, float]) -> dict[str, float]:
    """Run an experiment's next round; return how long each device took."""
    start = next_start(world)
    return {who: submit_update(world, start, who, each) for who, each in step_s.items()}


def test_steps_adapt_within_two_rounds_when_a_device_slows_down() -> None:
    """Each device's steps follow its measured speed, so both take 40 s (WORK-001, WORK-004)."""
    world = connected_world()
    start_experiment(world, **WORK_TIME_FIELDS)
    took = [one_round(world, {"a": 0.1, "b": 0.1 if n < 5 else 0.5}) for n in range(1, 8)]
    assert took[0] == {"a": 2, "b": 2}
    assert [*took[3].values(), *took[6].values()] == pytest.approx([40] * 4, abs=1)
    assert took[4]["b"] == pytest.approx(196, abs=1)
    told = world.outcome("e:0007")
    assert told.work == {
        "a": Work(steps=390, taken=390, seconds=40, next_steps=390),
        "b": Work(steps=78, update_scale=2, taken=78, seconds=40.0, next_steps=78),
    }
    assert told.message is None


def test_device_speeds_are_published_and_reused_by_the_next_experiment() -> None:
    """Speeds survive a restart and set the steps of a new experiment's first round (WORK-005)."""
    world = connected_world()
    start_experiment(world, **{**WORK_TIME_FIELDS, "rounds": 1})
    one_round(world, {"a": 0.1, "b": 0.7})
    world.restart()
    start_experiment(world, **WORK_TIME_FIELDS, experiment_id="f")
    start = RoundStart.decode(world.published_on(START_TOPIC)[-1])
    assert (start.round_id, start.steps) == ("f:0001", {"a": 200, "b": 50})
    told = Speeds.decode(world.published_on(SPEEDS.format(name=speed_record_key(start)))[-1])
    assert told.devices["b"].seconds == 8


def test_resent_start_is_unchanged_by_newer_speed_measurements() -> None:
    world = connected_world()
    start_experiment(world, **WORK_TIME_FIELDS)
    first = RoundStart.decode(world.published_on(START_TOPIC)[-1])
    other = first.model_copy(update={"round_id": "r"})
    world.submit_start(other)
    for who in "ab":
        submit_update(world, other, who, 0.1)
    world.advance_time(5)
    assert [RoundStart.decode(payload) for payload in world.published_on(START_TOPIC)] == [
        first,
        first,
    ]


@pytest.mark.parametrize(("ran_s", "steps"), [(39.0, 100), (5.0, 10)])
def test_dropped_straggler_gets_fewer_steps(ran_s: float, steps: int) -> None:
    """A task cancelled very early gives no information about its speed (WORK-004)."""
    world = connected_world()
    world.start_round(who="ab", k=1, work_s=40.0, steps={"a": 800, "b": 800})
    ran(world, "r", "b", 0, TaskStatus.RUNNING)
    world.now += ran_s
    world.deliver_update(replace(world.make_update("a"), metrics={"steps": 800}))
    assert world.outcome().work == {
        "a": Work(steps=800, taken=800, next_steps=10),
        "b": Work(steps=800, seconds=ran_s, next_steps=steps),
    }


def test_stale_update_speed_uses_the_steps_of_its_original_round() -> None:
    world = connected_world()
    start_experiment(world, **{**WORK_TIME_FIELDS, "k_of_n": 1, "max_staleness": 3})
    submit_update(world, first := next_start(world), "a", 0.1)
    assert next_start(world).steps == {"a": 200}
    submit_update(world, first, "b", 7.9)
    assert (world.outcome("e:0002").work or {})["b"] == Work(
        steps=10, taken=10, seconds=80, next_steps=5
    )


def test_program_that_ignores_assigned_steps_is_reported() -> None:
    """The update counts, but its duration is not used to estimate speed (WORK-006)."""
    world = connected_world()
    world.start_round(who="ab", k=1, work_s=40.0, steps={"a": 5}, update_scales={"a": 2.0})
    ran(world, "r", "a", 1)
    world.send_update("a")
    told = world.outcome()
    assert told.work == {"a": Work(steps=5, taken=0, seconds=1, next_steps=10)}
    assert told.model_version == 1
    assert str(told.message).startswith("a ignored the assigned steps")


def test_work_time_shorter_than_a_single_step_is_reported() -> None:
    """Fewer steps cannot help."""
    world = connected_world()
    start_experiment(world, **{**WORK_TIME_FIELDS, "work_s": 0.5})
    for _ in range(3):
        one_round(world, {"a": 0.1, "b": 0.1})
    assert "a single step on a, b took far longer than 0.5 s" in str(
        world.outcome("e:0003").message
    )


def test_speed_comes_from_task_duration_under_secure_aggregation() -> None:
    """A masked update has no timing, so the task's run time sets the next steps (WORK-008)."""
    world = connected_world()
    world.announce("c")
    world.start_round(k=3, update_type="sum", work_s=40.0, steps=dict.fromkeys("abc", 10))
    ran(world, "r", "a", 4)
    world.advance_time(200)
    assert (world.outcome().work or {})["a"] == Work(steps=10, taken=10, seconds=4, next_steps=100)


def test_start_with_work_s_but_no_steps_is_rejected() -> None:
    """The manager has already launched the request without steps."""
    world = connected_world()
    world.start_round(who="ab", work_s=40.0)
    assert "alone assigns no steps" in str(world.outcome().message)
    assert world.outcome().work is None


def test_oldest_speed_records_are_evicted_with_their_topics() -> None:
    """Beyond the limit on speed records, the oldest one's retained topic is cleared (WORK-005)."""
    world = connected_world()
    for number in range(device_speeds.MAX_SPEED_RECORDS + 1):
        world.now += 1
        world.start_round(f"r{number}", "a", 1, steps={"a": 5}, hyperparams={"batch_size": number})
        world.send_update("a", f"r{number}")
    assert len(world.states.all(device_speeds.KIND)) == device_speeds.MAX_SPEED_RECORDS
    first = RoundStart.model_construct(**(world.outcome("r0").order or {}))
    assert world.published_on(SPEEDS.format(name=speed_record_key(first)))[-1] == b""


@pytest.mark.parametrize(
    ("said", "seconds"),
    [
        ({"usage": Usage(wall_s=3)}, 3),
        ({}, 7),
        ({"usage": Usage(wall_s=3, resumed=True)}, None),
        ({"attempt": 2}, None),
        ({"state": TaskStatus.DISPATCHED, "durations": Durations(dispatched_s=9)}, None),
    ],
)
def test_run_time_prefers_device_usage_and_is_unknown_if_interrupted(
    said: dict[str, Any], seconds: float | None
) -> None:
    state = TaskState(
        task_id="r:a",
        state=TaskStatus.SUCCEEDED,
        attempt=1,
        durations=Durations(running_s=7),
        launch=Launch(topic=START_TOPIC, sha256="0" * 64, key="r"),
    )
    received = ReceivedMessage("tasks/r:a/state", state.model_copy(update=said).encode())
    event = message_decoding._task_state(received, 0.0, "r:a")
    assert event is not None
    assert event.task.run_time_s == seconds


@pytest.mark.parametrize(
    ("queue", "activity"),
    [("waiting for 9 s", "waiting in a job queue"), ("left after 9 s", "running")],
)
def test_status_tells_a_queued_job_from_a_running_one(queue: str, activity: str) -> None:
    """A running task whose job waits in a cluster's queue is reported as waiting (PROJ-083)."""
    launch = Launch(topic=START_TOPIC, sha256="0" * 64, key="r")
    state = TaskState(
        task_id="r:a", state=TaskStatus.RUNNING, progress={"queue": queue}, launch=launch
    )
    received = ReceivedMessage("tasks/r:a/state", state.encode())
    assert message_decoding._task_state(received, 0.0, "r:a").task.activity == activity
