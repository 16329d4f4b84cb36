"""Default timeouts follow the work: whom a round waits for, how long, and what it reports."""

import json
from dataclasses import replace
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.events import (
    EvaluationArrived,
    ExperimentRequested,
    PropletPresenceReceived,
    RoundRequested,
    RoundStartsRejected,
    SecureSumFinished,
)
from roost.coordinator.core.external_state import PropletCapabilities
from roost.protocol.round.messages import EvaluationStart, ExperimentStart, RoundStart, RoundStatus
from roost.protocol.round.timeouts import may_outlast_timeout
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import BASE, IMAGE, World, sha

HOUR_S, DAY_S = 3600.0, 86_400.0
DEVICES = ("a", "b", "c")
DEFAULT_TIMEOUT_FIELDS: dict[str, Any] = {
    "timeout_s": 300.0,
    "deadline_s": DAY_S,
    "timeout_is_default": True,
}


def connected(devices: tuple[str, ...] = DEVICES) -> World:
    world = World()
    world.connect()
    world.announce(*devices)
    world.index()
    world.advance_time(5)
    return world


def run_tasks(world: World, round_id: str) -> World:
    for name in world.invited(round_id):
        world.task(name, TaskStatus.RUNNING, round_id)
    return world


def training(**fields: Any) -> World:
    world = connected()
    world.start_round("r", DEVICES, 3, **{**DEFAULT_TIMEOUT_FIELDS, **fields})
    return run_tasks(world, "r")


def evaluating(round_id: str = "r", devices: tuple[str, ...] = DEVICES, **fields: Any) -> World:
    world = connected(devices)
    request = {
        "round_id": round_id,
        "model_uri": BASE,
        "task_wasm_image": IMAGE,
        **DEFAULT_TIMEOUT_FIELDS,
    }
    request |= {"participants": devices, "k_of_n": len(devices), "on_timeout": "aggregate"}
    world.submit_start(EvaluationStart.decode(json.dumps(request | fields).encode()))
    return run_tasks(world, round_id)


def evaluate(world: World, name: str, round_id: str = "r") -> None:
    world.handle(EvaluationArrived(world.now, round_id, name, {"num_samples": 5, "loss": 1.0}))


def go_offline(world: World, name: str) -> None:
    world.handle(PropletPresenceReceived(world.now, name, offline=True))


def make_phone(world: World, name: str) -> None:
    phone = PropletCapabilities(labels={"kind": "phone"})
    world.handle(PropletPresenceReceived(world.now, name, capabilities=phone))


def cancelled(world: World) -> set[str]:
    topics = (message.topic for message in world.effects_of(Publish))
    return {topic.split("/")[1].rpartition(":")[2] for topic in topics if topic.endswith("/cancel")}


def start_experiment(world: World, **fields: Any) -> None:
    request = {"experiment_id": "e", "rounds": 2, "model_uri": BASE, "task_wasm_image": IMAGE}
    payload = json.dumps({**request, "participants": DEVICES, "k_of_n": 3, **fields})
    start = ExperimentStart.decode(payload.encode())
    world.handle(ExperimentRequested(world.now, start, payload, sha(payload)))


def open_requested_round(world: World) -> RoundStart:
    payload = world.published_on("fl/rounds/start")[-1]
    start = RoundStart.decode(payload)
    world.handle(RoundRequested(world.now, start, payload.decode(), sha(payload.decode())))
    run_tasks(world, start.round_id)
    return start


def test_round_waits_for_a_straggler_and_through_an_outage() -> None:
    """With a default timeout, updates count hours late and no task is cancelled (ROUND-140)."""
    world = training()
    world.send_update("a")
    go_offline(world, "c")
    world.advance_time(HOUR_S)
    world.send_update("b")
    world.advance_time(2 * HOUR_S)
    world.send_update("c")
    assert (world.outcome().outcome, world.outcome().updates) == (RoundStatus.COMPLETED, 3)
    assert not cancelled(world)


def test_round_fails_after_a_day() -> None:
    """A default timeout allows 86,400 s, and the state shows the time that is left (ROUND-140)."""
    world = training()
    world.advance_time(DAY_S - 1)
    assert world.state().time_left_s == pytest.approx(1, abs=30)
    assert world.state().timeout_is_default
    world.advance_time(1)
    assert (world.outcome().message or "").startswith("0 of 3 updates within 86400 s")


def test_round_waits_through_a_restart_of_the_server() -> None:
    """An hour of downtime does not fail a round that has a default timeout (ROUND-140)."""
    world = training()
    world.restart()
    world.advance_time(HOUR_S)
    world.connect()
    world.index()
    world.advance_time(60)
    assert "a (no task; is the manager running?)" in (world.state().message or "")
    for name in DEVICES:
        world.send_update(name)
    assert world.outcome().outcome is RoundStatus.COMPLETED


@pytest.mark.parametrize("deadline_s", [None, DAY_S])
def test_unmarked_timeout_holds_exactly_and_its_message_names_the_option(
    deadline_s: float | None,
) -> None:
    """An explicit timeout ends the round, whatever its deadline (ROUND-120, ROUND-144)."""
    world = training(timeout_is_default=None, deadline_s=deadline_s)
    world.advance_time(300)
    assert world.outcome().duration_s == 300
    assert "--round-time" in (world.outcome().message or "")


def test_task_that_ran_into_the_timeout_names_the_option() -> None:
    """If a task hits the round's time limit, the failure suggests `--round-time` (ROUND-144)."""
    world = training(timeout_is_default=None, deadline_s=None)
    world.advance_time(297.5)
    world.task("a", TaskStatus.FAILED, reason="time_limit")
    world.advance_time(2)
    assert world.outcome().reason == "quorum_unreachable"
    assert "timed out after 300 s; allow more with --round-time" in (world.outcome().message or "")


def test_round_does_not_wait_for_a_phone() -> None:
    """A round that misses a phone fails at `timeout_s`, although that is a default (ROUND-141)."""
    world = training()
    make_phone(world, "c")
    world.advance_time(300)
    assert (world.outcome().reason, world.outcome().duration_s) == ("timed_out", 300)


def test_round_with_a_phone_waits_for_the_other_devices() -> None:
    world = training()
    make_phone(world, "c")
    world.send_update("c")
    world.advance_time(HOUR_S)
    assert world.round().status is RoundStatus.OPEN


def test_round_does_not_wait_without_a_binding() -> None:
    """If no binding can launch the tasks, even a default timeout fails the round (ROUND-141)."""
    world = training()
    world.handle(RoundStartsRejected(world.now, {}, unbound=True))
    world.advance_time(300)
    assert world.outcome().reason == "timed_out"


def test_round_with_enough_updates_closes_at_its_timeout() -> None:
    """Once `at_least` updates have arrived, a default timeout is not extended (ROUND-141)."""
    world = training(at_least=1)
    world.send_update("a")
    world.advance_time(300)
    assert (world.outcome().updates, world.outcome().duration_s) == (1, 300)


def test_round_in_overtime_keeps_all_devices_that_still_work() -> None:
    """A round past its timeout closes only when no missing device is still online (ROUND-141)."""
    world = training(on_timeout="aggregate")
    world.advance_time(400)
    world.send_update("a")
    world.advance_time(HOUR_S)
    world.send_update("b")
    go_offline(world, "c")
    world.advance_time(30)
    assert (world.outcome().outcome, world.outcome().updates) == (RoundStatus.COMPLETED, 2)


def test_evaluation_waits_for_running_tasks_but_not_for_an_offline_device() -> None:
    """Past its timeout, an evaluation closes once only an offline device is missing (ROUND-141)."""
    world = evaluating(timeout_s=30)
    evaluate(world, "a")
    go_offline(world, "c")
    world.advance_time(HOUR_S)
    evaluate(world, "b")
    world.advance_time(30)
    assert world.outcome().updates == 2


@pytest.mark.parametrize("round_id", ["e:0001.candidate", "e:0001.local"])
def test_comparisons_and_baselines_wait_through_an_outage(round_id: str) -> None:
    """A promotion or baseline round still counts a device that was offline an hour (ROUND-141)."""
    world = evaluating(round_id)
    evaluate(world, "a", round_id)
    evaluate(world, "b", round_id)
    go_offline(world, "c")
    world.advance_time(HOUR_S)
    evaluate(world, "c", round_id)
    assert world.outcome(round_id).updates == 3


def test_secure_sum_stays_open_for_a_straggler_and_its_committee() -> None:
    """With a default timeout, the round waits hours and names what it waits for (ROUND-142)."""
    world = training(update_type="sum")
    world.advance_time(3 * HOUR_S)
    assert not cancelled(world)
    for name in DEVICES:
        world.task(name, TaskStatus.SUCCEEDED)
    world.advance_time(HOUR_S)
    assert (world.state().message or "").startswith("waiting for the secure sum's committee since")
    world.handle(PropletPresenceReceived(world.now, "a", offline=True))
    world.advance_time(HOUR_S)
    assert "committee (a offline) since" in (world.state().message or "")


def test_secure_sum_waits_for_its_minimum_size_although_one_update_would_suffice() -> None:
    """Partial aggregation cancels no task while the sum has too few inputs (ROUND-142)."""
    world = training(update_type="sum", on_timeout="aggregate")
    world.task("a", TaskStatus.SUCCEEDED)
    world.advance_time(HOUR_S)
    assert not cancelled(world)


def test_secure_sum_with_a_phone_gets_only_the_usual_time_to_unmask() -> None:
    """If a phone takes part, the round does not wait hours for the committee (ROUND-142)."""
    world = training(update_type="sum")
    make_phone(world, "c")
    world.task("c", TaskStatus.SUCCEEDED)
    world.advance_time(HOUR_S)
    world.task("a", TaskStatus.SUCCEEDED)
    world.task("b", TaskStatus.SUCCEEDED)
    world.advance_time(70)
    assert world.round().status is RoundStatus.OPEN
    world.advance_time(30)
    assert world.outcome().reason == "timed_out"


def test_secure_evaluation_is_closed_once_it_can_be_unmasked_without_an_offline_device() -> None:
    """The offline device's task is cancelled only after three tasks have succeeded (ROUND-142)."""
    world = evaluating(devices=(*DEVICES, "d"), update_type="sum")
    for name in ("a", "b"):
        world.task(name, TaskStatus.SUCCEEDED)
    go_offline(world, "c")
    go_offline(world, "d")
    world.advance_time(HOUR_S)
    assert not cancelled(world)
    world.task("c", TaskStatus.SUCCEEDED)
    world.advance_time(30)
    assert cancelled(world) == {"d"}


def test_secure_sum_that_fails_at_the_users_timeout_names_the_option() -> None:
    world = training(update_type="sum", timeout_is_default=None, deadline_s=None)
    world.advance_time(300)
    world.handle(SecureSumFinished(world.now, "r", DEVICES, "0 of 3 devices submitted inputs"))
    assert "--round-time" in (world.outcome().message or "")


def test_status_names_the_awaited_devices_after_five_minutes() -> None:
    """The round and the experiment list each missing device until the round ends (ROUND-144)."""
    world = connected()
    start_experiment(world)
    open_requested_round(world)
    world.send_update("a", "e:0001")
    world.advance_time(299)
    assert world.experiment("e").message is None
    go_offline(world, "c")
    world.advance_time(1)
    expected = "waiting for b (running), c (offline) since 1970-01-01 00:16 UTC"
    assert world.state("e:0001").message == world.experiment("e").message == expected
    world.send_update("b", "e:0001")
    world.send_update("c", "e:0001")
    assert (world.experiment("e").rounds_completed, world.experiment("e").message) == (1, None)


def in_second_round(**fields: Any) -> World:
    """Return an experiment that has a time estimate, and an update from `a` in its second round."""
    world = connected()
    start_experiment(world, **fields)
    open_requested_round(world)
    world.advance_time(100)
    for name in DEVICES[: fields.get("k_of_n", 3)]:
        world.send_update(name, "e:0001")
    open_requested_round(world)
    send_second_update(world, "a")
    return world


def send_second_update(world: World, name: str) -> None:
    base = world.round("e:0002").model_uri
    world.deliver_update(replace(world.make_update(name, "e:0002"), base_model_uri=base))


def test_status_names_a_needed_offline_device_and_has_no_estimate_until_it_returns() -> None:
    """ROUND-145. Regression: the experiment had "about 15 seconds left" for five minutes."""
    world = in_second_round()
    send_second_update(world, "b")
    go_offline(world, "c")
    world.advance_time(45)
    state = world.experiment("e")
    assert (state.message or "").startswith("waiting for c (offline) since")
    assert state.time_left_s is None
    world.announce("c")
    world.advance_time(30)
    state = world.experiment("e")
    assert (state.message, state.time_left_s) == (None, 100)


@pytest.mark.parametrize(
    ("fields", "offline_s"), [({}, 14), ({"k_of_n": 2}, 60), ({"at_least": 2}, 60)]
)
def test_status_ignores_a_reconnect_and_a_device_that_is_not_needed(
    fields: dict[str, Any], offline_s: float
) -> None:
    """ROUND-145."""
    world = in_second_round(**fields)
    go_offline(world, "c")
    world.advance_time(offline_s)
    world.announce("c")
    world.advance_time(60)
    assert world.published_on("fl/experiments/e/state")
    assert not any(
        b"waiting for" in state for state in world.published_on("fl/experiments/e/state")
    )
    assert world.experiment("e").time_left_s == 100


def test_status_names_the_offline_devices_that_a_committee_needs() -> None:
    """ROUND-145."""
    world = training(update_type="sum")
    for name in DEVICES:
        world.task(name, TaskStatus.SUCCEEDED)
    go_offline(world, "a")
    world.advance_time(45)
    assert "committee (a offline) since" in (world.state().message or "")


def test_status_of_an_experiment_ignores_a_round_that_only_shares_its_prefix() -> None:
    world = connected()
    start_experiment(world)
    world.start_round("e:other", DEVICES, 3, **DEFAULT_TIMEOUT_FIELDS)
    world.advance_time(300)
    assert world.experiment("e").message is None


@pytest.mark.parametrize(
    ("fields", "waits"),
    [
        ({}, True),
        ({"reserve": ["d"]}, True),
        ({"timeout_s": 300}, False),
        ({"reserve": ["d"], "reserve_after_s": 20}, False),
        ({"max_staleness": 1, "k_of_n": 2}, False),
        ({"at_least": 2}, False),
        ({"on_timeout": "aggregate"}, False),
        ({"timeout_is_default": False}, False),
    ],
)
def test_handwritten_experiment_waits_unless_it_sets_its_own_times(
    fields: dict[str, Any], waits: bool
) -> None:
    """A request gets a one-day deadline unless an option relies on its timeout (ROUND-140)."""
    world = connected()
    start_experiment(world, **fields)
    start = open_requested_round(world)
    assert may_outlast_timeout(fields) is waits
    assert (start.timeout_s, start.deadline_s) == (300, DAY_S if waits else None)
    assert world.round("e:0001").policy.waits is waits


@pytest.mark.parametrize(("cron", "duration_s"), [("0 * * * *", 2505), ("* * * * *", 300)])
def test_scheduled_round_stops_waiting_before_its_next_time(cron: str, duration_s: float) -> None:
    """The wait ends ahead of the next scheduled round, but not before the timeout (ROUND-143)."""
    world = connected()
    start_experiment(world, cron=cron, at_least=3, **DEFAULT_TIMEOUT_FIELDS)
    world.start_round("e:0001", DEVICES, 3, **DEFAULT_TIMEOUT_FIELDS)
    world.answers = False
    world.advance_time(duration_s)
    assert (world.outcome("e:0001").reason, world.outcome("e:0001").duration_s) == (
        "timed_out",
        duration_s,
    )
