"""A failed experiment is an open problem until someone responds to it."""

from dataclasses import replace

import pytest
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.coordinator.adapters.problems import experiment_problems
from roost.coordinator.core import kinds
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.events import ExperimentStopRequested
from roost.protocol.round.topics import COORDINATOR_PROBLEMS
from roost.protocol.task.state import TaskStatus
from roost.wire.requester import Requester

from tests.coordinator.fleet import Fleet
from tests.support.audit import ADA, CLEO
from tests.support.problems import last_list

from .test_problems import DAY_S, SETTINGS
from .test_protection import _Protected
from .test_resume import SCORE, play, resume, stop, time_out

REQUEST = {"participants": ("a", "b"), "k_of_n": 2, "at_least": None, "timeout_s": 30.0}


def start(fleet=None, **fields):
    fleet = fleet or Fleet()
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(SETTINGS))
    fleet.connect_and_sync("a", "b").start_experiment(**REQUEST | fields)
    return fleet


def failed(fleet):
    fleet.advance_time(5)
    return [problem.subject for problem in last_list(fleet.effects, COORDINATOR_PROBLEMS).problems]


def alerts(fleet):
    return [alert.text for alert in fleet.effects_of(SendAlert)]


def test_a_failure_alerts_at_once_with_one_remedy_and_ends_after_a_week():
    """A failure alerts once, even across a restart, and expires (EXP-003, EXP-095, EXP-096)."""
    fleet = start()
    fleet.task("a", TaskStatus.FAILED, "e:0001")
    fleet.advance_time(10)
    fleet.task("a", TaskStatus.FAILED, "e:0001")
    assert (failed(time_out(fleet)), len(alerts(fleet))) == (["e"], 1)
    assert "start a new round" in fleet.experiment("e").message
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    fleet.now += 6 * DAY_S
    assert failed(fleet) == ["e"]
    (alert,) = alerts(fleet)
    assert ("new round" in alert, alert.count("roost experiment resume e")) == (False, 1)
    fleet.now += DAY_S
    assert failed(fleet) == []
    assert alerts(fleet)[-1].endswith(": nobody responded to the failure for a week")


@pytest.mark.parametrize(
    ("respond", "reason"),
    [
        (resume, "it was resumed"),
        (stop, "the failure was dismissed"),
        (
            lambda f: f.start_experiment(**REQUEST, experiment_id="n"),
            "experiment n has replaced it",
        ),
    ],
)
def test_the_closing_alert_names_the_response_to_a_failure(respond, reason):
    """A resume, a dismissal or a new experiment clears the problem and is named (WIRE-102)."""
    fleet = time_out(start())
    assert failed(fleet) == ["e"]
    respond(fleet)
    assert (failed(fleet), alerts(fleet)[-1].rpartition(": ")[2]) == ([], reason)


@pytest.mark.parametrize("now", [False, True])
@pytest.mark.parametrize("rounds", [0, 1], ids=["ended", "evaluating"])
def test_a_stop_dismisses_a_failure_but_not_the_next_one(now, rounds):
    """A stop clears the problem; a failure after a resume opens it again (EXP-097)."""
    fleet = time_out(play(start(), rounds, evaluation=SCORE))
    before = fleet.experiment("e")
    assert (failed(fleet), before.dismissed) == (["e"], False)
    stop(fleet, now=now)
    state = fleet.experiment("e")
    assert (failed(fleet), state.state, state.dismissed) == ([], "failed", True)
    assert state.message == before.message
    assert rounds or state.end_time == before.end_time
    fleet.advance_time(100)
    assert (resume(fleet), fleet.experiment("e").dismissed) == (None, None)
    assert failed(time_out(fleet)) == ["e"]


def test_an_analyst_cannot_dismiss_the_failure_of_another_user():
    """The problem stays open, because the analyst does not own the experiment (EXP-097)."""
    fleet = time_out(start())
    eve = Requester.parse("analyst/eve")
    fleet.handle(ExperimentStopRequested(fleet.now, "e", "enough", requester=eve))
    assert failed(fleet) == ["e"]


def test_resuming_clears_the_problem():
    """A resumed experiment is no longer listed as failed (EXP-095)."""
    fleet = time_out(start())
    assert (failed(fleet), resume(fleet), failed(fleet)) == (["e"], None, [])


def test_only_an_accepted_experiment_on_the_same_model_clears_the_problem():
    """A rejected request or an experiment on another model leaves the problem open (EXP-095)."""
    fleet = time_out(start())
    fleet.start_experiment(**REQUEST | {"experiment_id": "rejected", "k_of_n": 5})
    assert (fleet.experiment("rejected").state, failed(fleet)) == ("failed", ["e"])
    other = {"experiment_id": "other", "model_uri": "fl/models/other_v0"}
    fleet.start_experiment(**REQUEST | other)
    assert "e" in failed(fleet)
    fleet.start_experiment(**REQUEST, experiment_id="next")
    assert "e" not in failed(fleet)


def follow_failure(owner, follower, *, is_protected):
    """Fail an experiment of `owner`, and start one of `follower` on the same model."""
    site = time_out(start(_Protected(requester=owner, is_protected=is_protected)))
    assert failed(site) == ["e"]
    site.requester = follower
    site.start_experiment(**REQUEST, experiment_id="next", rounds=1)
    return site


@pytest.mark.parametrize(
    ("owner", "follower", "is_protected", "expected"),
    [
        (CLEO, ADA, True, ["e"]),
        (None, ADA, True, ["e"]),
        (CLEO, ADA, False, []),
        (ADA, ADA, True, []),
        (ADA, CLEO, True, []),
    ],
)
def test_proposals_do_not_clear_an_administrators_failure(owner, follower, is_protected, expected):
    """On a protected model, an analyst's experiment clears only an analyst's failure (EXP-095).

    A restart, after which the model index is unknown at first, changes nothing.
    """
    site = follow_failure(owner, follower, is_protected=is_protected)
    assert failed(site) == expected
    sent = alerts(site)
    site.restart()
    site.connect()
    assert (failed(site), alerts(site)) == (expected, sent)


def test_the_closing_alert_does_not_credit_a_proposal():
    """A proposal leaves the problem open, so the alert reports its expiry instead (WIRE-102)."""
    site = follow_failure(CLEO, ADA, is_protected=True)
    site.train("next:0001")
    site.versions[1] = site.versions[1].model_copy(update={"proposed_by": "ada"})
    site.index()
    assert failed(site) == ["e"]
    site.now += 7 * DAY_S
    assert failed(site) == []
    assert alerts(site)[-1].endswith("for a week")


@pytest.mark.parametrize(("has_proposed", "expected"), [(True, ["e"]), (False, [])])
def test_a_change_of_protection_does_not_affect_a_finished_follower(has_proposed, expected):
    """A later experiment clears the failure only if its version was no proposal (EXP-095)."""
    site = follow_failure(CLEO, ADA, is_protected=has_proposed)
    site.train("next:0001")
    proposed_by = "ada" if has_proposed else None
    index = site.current_index()
    line = index.models["global_model"]
    versions = (line.versions[0], line.versions[1].model_copy(update={"proposed_by": proposed_by}))
    line = line.model_copy(update={"protected": not has_proposed, "versions": versions})
    site.deliver_index(index.model_copy(update={"models": {"global_model": line}}))
    assert (site.experiment("next").state, failed(site)) == ("completed", expected)


@pytest.mark.parametrize("now", [False, True])
def test_a_stop_is_never_a_failure(now):
    """A stopped experiment causes no problem or alert, even if no device responds (EXP-095)."""
    fleet = start()
    stop(fleet, now=now)
    fleet.advance_time(3600)
    assert (fleet.experiment("e").state, failed(fleet), alerts(fleet)) == ("stopped", [], [])


@pytest.mark.parametrize(("has_end_time", "expected"), [(True, ["e"]), (False, [])])
def test_a_failure_from_before_the_upgrade_is_not_alerted_again(has_end_time, expected):
    """An older record causes no alert, and is listed only if it has an end time (EXP-096)."""
    fleet = Fleet().connect_and_sync("a", "b")
    fleet.start_experiment(**REQUEST)
    stored = time_out(fleet).states.get(kinds.EXPERIMENT, "e")
    results = stored.results if has_end_time else replace(stored.results, ended_at=None)
    fleet.states.put((kinds.EXPERIMENT, "e"), replace(stored, failure=None, results=results))
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(SETTINGS))
    fleet.restart()
    fleet.connect_and_sync("a", "b")
    assert (failed(fleet), alerts(fleet)) == (expected, [])
