"""A scheduled experiment that cannot score its candidates has one problem, with one alert."""

import pytest
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.coordinator.adapters.problems import experiment_problems
from roost.protocol.round.topics import COORDINATOR_PROBLEMS

from tests.support.problems import last_list

from .test_failed_experiments import alerts
from .test_problems import SETTINGS, listed
from .test_promotion import _Site
from .test_removed_devices import remove
from .test_resume import stop

UNSCORED_PROBLEMS = ["candidates_unscored: cannot score its new versions for promotion"]


def start_promoting(site, **fields):
    """Start an experiment that trains and promotes every minute."""
    site.connect_and_sync("a", "b", "lab").set_clock("2026-01-10T01:00:30+00:00")
    site.start_experiment(**{"promote": True, "cron": "* * * * *", "rounds": 4} | fields)
    return site


def start(**fields):
    site = _Site()
    site.core = ProblemReportingCore(site.core, experiment_problems(SETTINGS))
    return start_promoting(site, **fields)


def run_without_samples(site):
    """Play a training round, and an evaluation in which no device has samples."""
    site.step()
    site.step(0, a={}, b={}, lab={})
    assert site.decision.outcome == "unscored"


def only_problem(site):
    assert listed(site) == UNSCORED_PROBLEMS
    return last_list(site.effects, COORDINATOR_PROBLEMS).problems[0]


@pytest.mark.parametrize(
    ("fields", "cause", "fix"),
    [
        ({}, "no participant has evaluation samples", "`--test-on DEVICE` or `--set holdout=0.1`"),
        ({"hyperparams": {"holdout": 0.1}}, "no participant has", "or a larger `holdout`"),
        ({"test_on": "lab"}, "the test device lab has no samples", "another `--test-on`"),
    ],
)
def test_runs_without_samples_are_one_problem_until_a_candidate_is_scored(fields, cause, fix):
    """The problem names its cause and fix, and alerts once to open and once to close (EXP-098)."""
    site = start(**fields)
    for _ in range(2):
        run_without_samples(site)
        problem = only_problem(site)
        assert (cause in problem.cause, fix in problem.fix) == (True, True)
        assert "`roost experiment stop e`" in problem.fix
        assert [cause in alert for alert in alerts(site)] == [True]
    assert (site.night(), listed(site), len(alerts(site))) == ("promoted", [], 2)


def test_a_removed_test_device_is_named_until_the_experiment_is_stopped():
    """The problem reports the removal, and closes when the experiment ends (EXP-098)."""
    site = remove(start(test_on="lab"), "lab")
    site.step()
    site.advance_time(5)
    assert "the test device lab was removed" in only_problem(site).cause
    stop(site, now=False)
    assert (listed(site), alerts(site)[-1].endswith(": the experiment has ended")) == ([], True)


@pytest.mark.parametrize(("cron", "rounds"), [(None, 1), ("* * * * *", 1), ("* * * * *", 2)])
def test_an_unscored_last_candidate_alerts_unless_its_problem_has(cron, rounds):
    """Missing samples cause exactly one alert, however many rounds have run (EXP-098)."""
    site = start(cron=cron, rounds=rounds, test_on="lab")
    for _ in range(rounds):
        run_without_samples(site)
        listed(site)
    (alert,) = (text for text in alerts(site) if "has no samples" in text)
    assert (listed(site), "experiment stop" in alert) == ([], rounds > 1)
