"""A round retries a failed task if it would otherwise fail."""

import json

import pytest
from roost.chassis.effects import Publish
from roost.client.formatting.notices import NoticePrinter
from roost.coordinator.core.effects import Average
from roost.coordinator.core.events import (
    EvaluationArrived,
    PropletPresenceReceived,
    TaskStateChanged,
)
from roost.coordinator.core.external_state import PropletCapabilities, TaskInfo
from roost.protocol.round.messages import EvaluationStart, OnTimeout, RoundStatus, UpdateType
from roost.protocol.round.planning.dp_calibration import privacy_cost
from roost.protocol.task import accounting
from roost.protocol.task.privacy_budgets import Budget
from roost.protocol.task.state import TaskStatus

from tests.coordinator.world import BASE, IMAGE, World

from .test_experiments import connected_world, deliver_starts, start_experiment
from .test_privacy_accounting import DP_HYPERPARAMS, DP_SGD, rounds, send_noisy_update
from .test_secure_aggregation import end, total

ERROR = "OSError: Stale file handle"


def open_round(who="abc", k=3, **policy):
    world = World()
    world.open(who=who, k=k, **{"timeout_s": 300.0, **policy})
    for name in who:
        world.task(name, TaskStatus.RUNNING)
    return world


def hold(world, name, attempt=1, reason="exit_code", round_id="r", **fields):
    """Deliver the state of a task whose failure the manager holds."""
    sha256, fields = world.round(round_id).start_sha256, {"detail": ERROR, **fields}
    task = TaskInfo(
        f"{round_id}:{name}", TaskStatus.QUEUED, sha256, reason, held_attempt=attempt, **fields
    )
    world.handle(TaskStateChanged(world.now, round_id, name, task))


def requests(world, action):
    """Return the device and payload of each request with a payload, without repeats."""
    sent = (e for e in world.effects_of(Publish) if e.topic.endswith(f"/{action}") and e.payload)
    return dict.fromkeys((e.topic.split("/")[1].rpartition(":")[2], e.payload) for e in sent)


def retried(world):
    return [(name, json.loads(body)["attempt"]) for name, body in requests(world, "resend")]


def cancelled(world):
    return {name for name, _ in requests(world, "cancel")}


def test_failed_task_is_retried_and_the_other_updates_are_kept():
    """A retry after 5 s completes the round with a warning (ROUND-150, ROUND-151, ROUND-154)."""
    world = open_round()
    world.send_update("a")
    hold(world, "b")
    world.send_update("c")
    world.advance_time(4.9)
    assert (retried(world), world.state().failed) == ([], {})
    world.advance_time(0.2)
    assert retried(world) == [("b", 1)]
    world.task("b", TaskStatus.RUNNING)
    world.advance_time(100)
    world.send_update("b")
    outcome = world.outcome()
    assert (outcome.outcome, outcome.device_failures, cancelled(world)) == ("completed", (), set())
    (average,) = world.effects_of(Average)
    assert [world.spools[update.spool] for update in average.updates] == ["a", "b", "c"]
    assert [(notice.code, notice.devices) for notice in outcome.notices] == [("retry", ("b",))] * 2
    lines = []
    NoticePrinter(lines.append).show_round(outcome)
    assert lines == [f"warning on b: a task succeeded on a retry, after exit_code: {ERROR}"]


def test_evaluation_is_retried():
    """A failed evaluation task gets a retry, whose result completes the round (ROUND-150)."""
    world = connected_world()
    fields = {"participants": ("a",), "k_of_n": 1, "task_wasm_image": IMAGE, "model_uri": BASE}
    world.submit_start(EvaluationStart(round_id="r", **fields))
    hold(world, "a")
    world.advance_time(6)
    assert retried(world) == [("a", 1)]
    world.task("a", TaskStatus.RUNNING)
    world.handle(EvaluationArrived(world.now, "r", "a", {"loss": 1.0, "num_samples": 5}))
    assert world.outcome().outcome is RoundStatus.COMPLETED


def test_plain_bug_fails_within_a_minute_and_names_every_device():
    """Retries follow after 5 s and 20 s, and a third failure ends the round (ROUND-151)."""
    world = open_round()
    for attempt, pause_s in ((1, 5), (2, 20)):
        for name in "abc":
            hold(world, name, attempt)
        world.advance_time(pause_s - 0.1)
        assert len(retried(world)) == 3 * (attempt - 1)
        world.advance_time(0.4)
        assert len(retried(world)) == 3 * attempt
    world.task("a", TaskStatus.FAILED, reason="exit_code", detail=ERROR)
    world.advance_time(2)
    assert f"a, b, c: exit_code: {ERROR}" in world.outcome().message


def test_slow_crash_on_every_device_is_not_retried_further():
    """If every device crashes after a long run, the round fails without a retry (ROUND-152)."""
    world = open_round()
    for name in "abc":
        hold(world, name, run_time_s=3600.0)
    world.advance_time(2)
    assert (world.outcome().reason, retried(world)) == ("quorum_unreachable", [])


@pytest.mark.parametrize("order", [1, -1])
def test_refusal_fails_the_round_immediately(order):
    """An owner's refusal dooms the round, so another device's retry is cancelled (ROUND-152)."""
    world = open_round()
    steps = (
        lambda: hold(world, "a"),
        lambda: world.task("b", TaskStatus.FAILED, reason="data_refused"),
    )
    for step in steps[::order]:
        step()
    world.advance_time(2)
    assert ERROR in world.outcome().verdicts["a"]
    assert (retried(world), "a" in cancelled(world)) == ([], True)


def test_divergence_is_not_retried():
    """A task whose training diverged is cancelled instead of held for a retry (ROUND-152)."""
    world = open_round()
    hold(world, "a", detail="training diverged")
    assert cancelled(world) == {"a"}


def test_no_retry_starts_after_the_timeout():
    """The round fails early if the pause before a retry would outlast its timeout (ROUND-152)."""
    world = open_round(timeout_s=4.0)
    hold(world, "a")
    world.advance_time(2)
    assert (world.outcome().reason, retried(world)) == ("quorum_unreachable", [])


@pytest.mark.parametrize("policy", [{"k": 2}, {"at_least": 2}, {"on_timeout": OnTimeout.AGGREGATE}])
def test_failure_that_the_round_survives_is_not_retried(policy):
    """An unneeded task stays held, and is cancelled when the round closes (ROUND-150)."""
    world = open_round(**policy)
    hold(world, "a")
    world.advance_time(60)
    assert (list(world.state().failed), cancelled(world)) == (["a"], set())
    world.send_update("b")
    world.send_update("c")
    world.advance_time(2)
    assert (world.outcome().updates, retried(world), cancelled(world)) == (2, [], {"a"})


@pytest.mark.parametrize(
    "lose",
    [
        lambda world: world.task("b", TaskStatus.FAILED, reason="data_refused"),
        lambda world: world.handle(PropletPresenceReceived(world.now, "b", offline=True)),
    ],
)
def test_earlier_failure_is_retried_once_the_round_needs_it(lose):
    """A held task is retried when another device refuses or goes offline (ROUND-150)."""
    world = open_round(at_least=2)
    hold(world, "a")
    world.advance_time(60)
    lose(world)
    world.advance_time(60)
    assert retried(world) == [("a", 1)]


def test_failure_that_became_final_is_not_retried():
    world = open_round(k=2)
    hold(world, "a")
    for name in "ab":
        world.task(name, TaskStatus.FAILED, reason="exit_code")
    world.advance_time(2)
    assert world.outcome().reason == "quorum_unreachable"


def test_only_the_latest_fifty_failures_stay_undecided():
    world = open_round([f"d{number}" for number in range(53)], k=1)
    for number in range(51):
        hold(world, f"d{number}")
    world.advance_time(1)
    assert cancelled(world) == {"d0"}


@pytest.mark.parametrize("down_s", [1, 60])
def test_retry_survives_a_restart_during_the_pause_and_a_lost_request(down_s):
    """The retry is requested repeatedly after a restart, but counts only once (ROUND-153)."""
    world = open_round()
    hold(world, "a")
    world.restart()
    world.advance_time(down_s)
    assert retried(world) == []
    world.connect()
    hold(world, "a")
    world.advance_time(30)
    assert (retried(world), world.participants()["a"].retry.count) == ([("a", 1)], 1)
    assert len(world.published_on("tasks/r:a/resend")) > 1


def test_failure_is_given_up_after_a_restart_once_its_state_is_back():
    world = open_round(at_least=2, who="abcd", k=4)
    hold(world, "a")
    world.send_update("b")
    world.send_update("c")
    world.restart()
    world.connect()
    world.advance_time(5)
    assert cancelled(world) == set()
    hold(world, "a")
    world.advance_time(1)
    assert cancelled(world) == {"a"}


def test_secure_sum_stays_open_for_a_retry():
    """A sum that needs a failed device includes its retried input (ROUND-150, ROUND-153)."""
    world = open_round("abcd", 4, update_type=UpdateType.SUM, max_samples=100)
    hold(world, "a")
    for name in "bcd":
        world.task(name, TaskStatus.SUCCEEDED)
    world.advance_time(6)
    assert (retried(world), cancelled(world)) == ([("a", 1)], set())
    world.task("a", TaskStatus.SUCCEEDED)
    total(world)
    end(world)
    assert world.outcome().updates == 4


@pytest.mark.parametrize(
    ("sum_of", "retries", "given_up"), [(3, [], {"a"}), (4, [("a", 1)], set())]
)
def test_secure_sum_closes_without_a_failure_that_it_does_not_need(sum_of, retries, given_up):
    """A failed task is retried only if the sum would be too small without it (ROUND-150)."""
    policy = {"on_timeout": OnTimeout.AGGREGATE, "sum_of": sum_of}
    world = open_round("abcd", 4, update_type=UpdateType.SUM, **policy)
    hold(world, "a")
    for name in "bcd":
        world.task(name, TaskStatus.SUCCEEDED)
    world.advance_time(6)
    assert (retried(world), cancelled(world)) == (retries, given_up)


def test_held_failure_after_an_update_or_the_close_becomes_final():
    world = open_round(k=2)
    world.send_update("a")
    hold(world, "a")
    assert cancelled(world) == {"a"}
    world.send_update("b")
    hold(world, "c")
    assert (retried(world), cancelled(world)) == ([], {"a", "c"})


def test_round_that_hands_over_its_stragglers_gives_up_its_held_failures():
    world = connected_world()
    deliver_starts(world, start_experiment(world, max_staleness=1))
    hold(world, "b", round_id="e:0001")
    world.send_update("a", "e:0001")
    assert cancelled(world) == {"b"}


def test_failure_of_another_launch_is_only_cancelled():
    world = open_round()
    task = TaskInfo("r:a", TaskStatus.QUEUED, "other", "exit_code", held_attempt=1)
    world.handle(TaskStateChanged(world.now, "r", "a", task))
    assert (world.round().retries.undecided, cancelled(world)) == ((), {"a"})


def announce_budget(world, name, affordable_rounds):
    epsilon = accounting.epsilon(privacy_cost(DP_SGD.mechanisms(affordable_rounds)), 1e-5)
    budgets = {"train": Budget(epsilon=epsilon + 1e-6, delta=1e-5)}
    capabilities = PropletCapabilities(budget_details=budgets)
    world.handle(PropletPresenceReceived(world.now, name, capabilities=capabilities))


def test_private_retry_costs_the_model_nothing_more():
    """A private round with a retry spends as much as one without (DP-020)."""
    world = open_round("a", 1, hyperparams=DP_HYPERPARAMS)
    announce_budget(world, "a", 1)
    hold(world, "a")
    world.advance_time(6)
    world.task("a", TaskStatus.RUNNING)
    send_noisy_update(world, "r")
    assert (retried(world), world.outcome().privacy) == ([("a", 1)], rounds(1))


def test_private_task_that_may_have_released_something_is_not_retried():
    """An internal error may follow a release, so a private task with one is cancelled (DP-020)."""
    world = open_round(k=1, hyperparams=DP_HYPERPARAMS)
    hold(world, "a", reason="internal")
    world.send_update("b", round_id="other")
    hold(world, "b")
    hold(world, "c")
    assert cancelled(world) == {"a", "b"}


def test_private_round_that_fails_during_a_retry_is_charged():
    """The failed round still reports the privacy spend of one round (DP-020)."""
    world = open_round("ab", 2, hyperparams=DP_HYPERPARAMS)
    hold(world, "a", reason="input_unavailable")
    world.advance_time(6)
    world.task("b", TaskStatus.FAILED, reason="data_refused")
    world.advance_time(2)
    assert world.outcome().privacy == rounds(1)


@pytest.mark.parametrize(("affordable_rounds", "retries"), [(4, [("a", 1)]), (3, [])])
def test_private_retry_needs_budget_for_the_remaining_rounds(affordable_rounds, retries):
    """Three rounds and the final evaluation remain (DP-020)."""
    world = connected_world()
    deliver_starts(world, start_experiment(world, k_of_n=2, hyperparams=DP_HYPERPARAMS))
    announce_budget(world, "a", affordable_rounds)
    hold(world, "a", round_id="e:0001")
    world.advance_time(6)
    assert retried(world) == retries
    assert ("privacy budget" in world.state("e:0001").notices[0].text) == (not retries)


def test_private_retry_of_the_last_evaluation_needs_budget_only_for_itself():
    """A budget for one more run suffices, because no round follows the evaluation (DP-020)."""
    world = connected_world()
    fields = {
        "rounds": 1,
        "evaluate_every": 1,
        "participants": ("a",),
        "hyperparams": DP_HYPERPARAMS,
    }
    deliver_starts(world, start_experiment(world, **fields))
    send_noisy_update(world, "e:0001")
    world.submit_start(EvaluationStart.decode(world.published_on("fl/rounds/evaluate")[-1]))
    announce_budget(world, "a", 1)
    hold(world, "a", round_id="e:0001.evaluation")
    world.advance_time(6)
    assert retried(world) == [("a", 1)]


@pytest.mark.parametrize(("affordable_rounds", "retries"), [(4, [("a", 1)]), (3, [])])
def test_private_retry_counts_the_devices_that_a_selector_matched(affordable_rounds, retries):
    """An experiment with `among` lists no participants (DP-020)."""
    world = connected_world()
    world.advance_time(10)
    fields = {
        "participants": (),
        "among": {},
        "at_least": 2,
        "k_of_n": 2,
        "hyperparams": DP_HYPERPARAMS,
    }
    deliver_starts(world, start_experiment(world, **fields))
    announce_budget(world, "a", affordable_rounds)
    hold(world, "a", round_id="e:0001")
    world.advance_time(6)
    assert retried(world) == retries
