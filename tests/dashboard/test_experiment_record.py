"""The API displays the coordinator's record of an experiment: results, notices and failures."""

import pytest
from roost.client import shared_connection
from roost.dashboard.adapters.credentials import AccessTokens
from roost.protocol.round.messages import MeasureOn
from roost.protocol.round.notices import Notice
from roost.protocol.round.preparation import Waiting
from roost.protocol.round.topics import EXPERIMENT_RESULTS
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.runtimes import DELIVERY_IMAGE

from tests.support.model_versions import version

from .conftest import DashboardHarness
from .messages import (
    experiment,
    experiment_with_results,
    failure,
    index_with,
    open_round_state,
    presence,
    round_outcome,
    round_task,
    task,
)

TOKENS = AccessTokens("v" * 43, "o" * 43)


def test_results_are_read_on_demand_and_filtered(harness):
    harness.publish(*experiment_with_results("e"))
    table = harness.get("experiments/e/results", metric="auc", device="clinic")
    assert [(row["version"], row["value"]) for row in table["rows"]] == [(1, 0.25), (None, 0.25)]
    assert (table["devices"], table["gap"]) == (["clinic"], None)
    assert {row["device"] for row in harness.get("experiments/e/results", device="")["rows"]} == {
        None
    }
    assert not harness.watch.matching_messages(EXPERIMENT_RESULTS.filter)
    assert harness.call("GET", "/api/v1/experiments/other/results").status_code == 404


def test_missing_part_is_reported(harness, monkeypatch):
    monkeypatch.setattr(shared_connection, "_RETAINED_WAIT_S", 0.01)
    harness.publish(*experiment_with_results("e")[:-1])
    table = harness.get("experiments/e/results")
    assert "withheld" in table["gap"]
    assert table["rows"]


def test_viewers_get_only_means_and_redacted_text():
    """EXP-051."""
    harness = DashboardHarness(tokens=TOKENS)
    notices, failures = (Notice.of("script", "patient 7"),), (failure("a", text="patient 8"),)
    harness.publish(*experiment_with_results("e", notices=notices, device_failures=failures))
    for token in (TOKENS.operator, TOKENS.viewer):
        headers = {"Authorization": f"Bearer {token}"}
        for path, public, secrets in (
            ("experiments/e/results", "0.75", ["clinic", "0.625"]),
            ("experiments/e/report", "0.75", ["clinic", "0.625", "patient"]),
            ("experiments/e", "a failed", ["patient"]),
        ):
            text = harness.call("GET", f"/api/v1/{path}", headers=headers).text
            assert public in text
            assert {secret in text for secret in secrets} == {token == TOKENS.operator}


def test_failure_names_the_recorded_devices(harness):
    failures = (*map(failure, "abcd"), failure("z", kind="missing", cause="missing", text=None))
    earlier = failure("old", "e:0000")
    harness.publish(
        experiment("e", "failed", message="k_of_n", device_failures=(*failures, earlier))
    )
    harness.publish(round_outcome("e:0001", "failed", device_failures=failures), presence("y"))
    harness.publish(round_task("e:0001", "b", "failed"))
    why = "a, b, c and 1 more failed: KeyError. z did not respond in time: no update arrived."
    assert harness.get("experiments/e")["verdict"]["detail"] == why


def test_device_is_not_blamed_for_a_round_that_failed_on_the_server(harness):
    fields = {"message": "the strategy crashed", "device_failures": (failure("a"),)}
    harness.publish(experiment("e", "failed", **fields))
    harness.publish(round_outcome("e:0001", "failed", reason="strategy_failed", **fields))
    assert harness.get("experiments/e")["verdict"]["detail"] == "the strategy crashed."


def test_failed_tasks_are_not_routine(harness):
    harness.publish(round_task("r", "a"), round_task("r", "b", "failed"), task("deliver-mail"))
    harness.publish(task("deliver-1", image=DELIVERY_IMAGE))
    listed = harness.get("tasks", routine=False, group="")["items"]
    assert {item["task_id"] for item in listed} == {"r:b", "deliver-mail"}


def test_masked_update_counts_as_sent(harness):
    output = TaskOutput.model_validate_json('{"file": "u", "topic": "t", "sum": {}}')
    harness.publish(presence("a"), open_round_state("r"), round_task("r", "b"))
    harness.publish(round_task("r", "a", "succeeded", outputs=(output,)))
    assert harness.get("now")["at_work"]["r"]["text"].startswith("1 of 2 updates received")
    harness.publish(round_outcome("r", "failed", verdicts={"a": "masked: no sum", "b": "missing"}))
    assert harness.get("rounds/r")["masked_updates"] == 1
    assert harness.get("rounds/r/timeline")["devices"][0]["bars"][-1]["state"] == "sent"
    assert harness.get("proplets/a/history")["rounds"][0]["text"].startswith("sent its masked")


def test_waiting_experiment_has_no_round(harness):
    step = Waiting(reason="approval", devices={"a": "pending"})
    harness.publish(experiment("e", waiting=step, message="waiting for a"))
    (item,) = harness.get("experiments")["items"]
    assert item["far"] == "not started: waiting for a"
    assert item["verdict"]["headline"] == "Waiting for the owners' approval"
    harness.publish(experiment("e", "failed", failed_while=step))
    assert harness.get("experiments/e")["verdict"]["headline"] == "Failed before the first round"


@pytest.mark.parametrize(("project", "names_command"), [(None, True), ("study", False)])
def test_a_wait_for_consent_shows_the_owners_command(harness, project, names_command):
    step = Waiting(reason="approval", devices={"a": "pending"}, project=project)
    harness.publish(experiment("e", waiting=step, message="waiting for `roost program approve`"))
    assert ("approve`" in harness.get("experiments/e")["verdict"]["detail"]) is names_command


def test_local_baseline_is_not_an_evaluation(harness):
    step = "e:0001.local"
    harness.publish(*experiment_with_results("e", "running", current_round=step))
    harness.publish(
        open_round_state(step, measure_on=MeasureOn.HELD_OUT),
        round_task(step, "a", progress={"loss": 9}),
    )
    (lane,) = harness.get(f"rounds/{step}/timeline")["devices"]
    assert (lane["text"], lane["evaluation"]) == ("is training alone", {})
    assert harness.get("experiments/e")["far"].startswith("training each device alone")


@pytest.mark.parametrize(("last", "tone"), [(0.01, "worse"), (0.75, "done")])
def test_verdict_reports_a_model_that_stayed_much_worse(harness, last, tone):
    harness.publish(
        *experiment_with_results("e", last=last, notices=(Notice.of("model_worse", "worse"),))
    )
    verdict = harness.get("experiments/e")["verdict"]
    assert verdict["tone"] == tone
    assert ("Version 2 has 0.01 dice" in verdict["detail"]) == (tone == "worse")


def test_scores_from_other_runs_do_not_replace_an_experiments_own(harness):
    other_data = {"evaluation": {"dice": 0.99}}
    versions = (version(n, f"e:{n:04d}").model_copy(update=other_data) for n in (1, 2, 3))
    harness.publish(*experiment_with_results("e"), index_with(*versions))
    assert harness.get("experiments/e/curve")["metrics"]["dice"] == [0.75, 0.7, None]
    assert harness.get("experiments/e")["metrics"]["dice"] == 0.7
