"""The problems of rounds and of the models that they train."""

import pytest
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.coordinator.adapters.problems import experiment_problems
from roost.coordinator.core.effects import Average
from roost.coordinator.core.events import AggregationSucceeded
from roost.protocol.round.messages import ModelIndex, OnWorse
from roost.protocol.task.state import TaskStatus

from tests.coordinator.fleet import Fleet
from tests.coordinator.world import sha

from .test_outcome_warnings import BAD_METRICS, GOOD_METRICS, run
from .test_problems import DAY_S, SETTINGS, listed

DEGRADED_PROBLEMS = ["model_degraded: is much worse than its version 1"]
FAILING_PROBLEMS = ["training_failing: has failed to train in 2 rounds in a row"]


class SlowAggregator(Fleet):
    """A fleet whose aggregation finishes only when the test reports it."""

    def _answer(self, effect):
        return [] if isinstance(effect, Average) else super()._answer(effect)


def connect(fleet):
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(SETTINGS))
    return fleet.connect_and_sync("a", "b")


def fail_round(fleet, round_id):
    fleet.start_round(round_id, ("a",), 1, model_uri=fleet.versions[-1].topic)
    fleet.task("a", TaskStatus.FAILED, round_id, reason="exit_code")
    fleet.advance_time(70)


def test_a_round_is_stuck_after_a_minute_of_publishing_also_across_a_restart():
    fleet = connect(Fleet(server_away=True))
    fleet.advance_time(100)
    run(fleet, "r", GOOD_METRICS)
    fleet.advance_time(50)
    assert listed(fleet) == []
    fleet.advance_time(10)
    assert listed(fleet) == ["publishing_stuck: has been stuck in publishing"]
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    assert listed(fleet) == ["publishing_stuck: has been stuck in publishing"]
    fleet.server_away = False
    fleet.advance_time(120)
    assert listed(fleet) == []


def test_slow_aggregation_does_not_count_as_time_spent_publishing():
    fleet = connect(SlowAggregator(server_away=True))
    run(fleet, "r", GOOD_METRICS)
    fleet.advance_time(1700)
    assert listed(fleet) == []
    fleet.advance_time(100)
    assert listed(fleet) == ["aggregation_slow: has been aggregating"]
    fleet.handle(AggregationSucceeded(fleet.now, "r", sha("average")))
    assert listed(fleet) == []


@pytest.mark.parametrize("end", ["success", "day", "removal"])
def test_two_failed_rounds_in_a_row_are_a_problem(end):
    fleet = connect(Fleet())
    fail_round(fleet, "r1")
    fleet.start_round("typo", ("a",), 1, model_uri="fl/models/global_model_v9")
    fleet.advance_time(70)
    assert listed(fleet) == []
    fail_round(fleet, "r2")
    assert listed(fleet) == FAILING_PROBLEMS
    fleet.restart()
    fleet.connect()
    assert listed(fleet) == FAILING_PROBLEMS
    fleet.connect_and_sync("a", "b")
    if end == "success":
        run(fleet, "r3", GOOD_METRICS)
    elif end == "day":
        fleet.now += DAY_S
    else:
        fleet.deliver_index(ModelIndex())
    assert listed(fleet) == []


@pytest.mark.parametrize("end", ["recovery", "day", "eviction"])
def test_a_much_worse_model_is_a_problem_until_it_recovers(end):
    fleet = connect(Fleet())
    run(fleet, "r1", GOOD_METRICS)
    run(fleet, "r2", BAD_METRICS)
    assert listed(fleet) == DEGRADED_PROBLEMS
    run(fleet, "r3", {"accuracy": 0.2, "loss": 40.0})
    assert listed(fleet) == DEGRADED_PROBLEMS
    if end == "recovery":
        run(fleet, "r4", GOOD_METRICS)
    elif end == "day":
        fleet.now += DAY_S
    else:
        del fleet.versions[:2]
        fleet.index()
    assert listed(fleet) == []


def test_an_automatic_rollback_is_no_problem():
    fleet = connect(Fleet())
    run(fleet, "r1", GOOD_METRICS)
    run(fleet, "r2", BAD_METRICS, on_worse=OnWorse.ROLL_BACK)
    assert listed(fleet) == []


def test_a_silent_model_server_is_not_also_reported_as_stuck_publishing():
    fleet, silent = Fleet(server_away=True), {"model-server"}
    source = experiment_problems(SETTINGS, silent.__contains__)
    fleet.core = ProblemReportingCore(fleet.core, source)
    run(fleet.connect_and_sync("a", "b"), "r", GOOD_METRICS)
    fleet.advance_time(300)
    assert listed(fleet) == []
    silent.clear()
    assert listed(fleet) == ["publishing_stuck: has been stuck in publishing"]
