"""The problems of experiments that the coordinator publishes, and its informational alert."""

from datetime import UTC, datetime, timedelta

import pytest
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.coordinator.adapters.problems import experiment_problems
from roost.coordinator.core.effects import SendAlert
from roost.coordinator.core.events import ExperimentStopRequested
from roost.coordinator.settings import CoordinatorSettings
from roost.protocol.round.topics import COORDINATOR_PROBLEMS
from roost.protocol.task.state import TaskStatus
from roost.wire.problems import ProblemList

from tests.coordinator.fleet import Fleet
from tests.support.problems import last_list

from .test_model_ownership import adopt, world_without_state
from .test_promotion import _Site, start_site
from .test_scheduled_rounds import run_night

DAY_S = 86_400.0
SETTINGS = CoordinatorSettings(alert_command="true")


def start(fleet, **more):
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(SETTINGS))
    fleet.connect_and_sync("a", "b").set_clock("2026-01-10T01:00+01:00")
    fleet.start_experiment(**more)
    return fleet


def start_nightly(fleet=None, **more):
    return start(fleet or Fleet(), cron="0 2 * * *", zone="Europe/Berlin", **more)


def listed(fleet):
    fleet.advance_time(5)
    problems = last_list(fleet.effects, COORDINATOR_PROBLEMS).problems
    return [f"{problem.code}: {problem.text}" for problem in problems]


def test_failed_nights_are_one_problem_until_a_round_completes():
    """The problem survives a restart, and alerts once to open and close (WIRE-100, WIRE-102)."""
    fleet = start_nightly(rounds=9)
    for day in (10, 11):
        run_night(fleet, day, "crashes")
        fleet.restart()
        fleet.connect_and_sync("a", "b")
    assert listed(fleet) == ["rounds_failing: fails its scheduled rounds, 2 times in a row"]
    run_night(fleet, 12, "trains")
    opened, cleared = (alert.text for alert in fleet.effects_of(SendAlert))
    assert opened.startswith("experiment e fails its scheduled rounds")
    assert (listed(fleet), "no longer" in cleared) == ([], True)


def test_failed_rounds_outlast_their_completed_experiment_by_a_day():
    fleet = start_nightly(rounds=2)
    run_night(fleet, 10, "trains")
    run_night(fleet, 11, "crashes")
    assert (fleet.experiment("e").state, len(listed(fleet))) == ("completed", 1)
    fleet.now += DAY_S
    assert listed(fleet) == []


def test_failed_rounds_that_fail_their_experiment_are_not_reported_as_cleared():
    """`experiment_failed` replaces the problem without an all-clear alert (WIRE-102)."""
    fleet = start_nightly(rounds=2)
    run_night(fleet, 10, "crashes")
    listed(fleet)
    run_night(fleet, 11, "crashes")
    assert [line.partition(":")[0] for line in listed(fleet)] == ["experiment_failed"]
    assert ["no longer" in alert.text for alert in fleet.effects_of(SendAlert)] == [False, False]


def test_stopping_an_experiment_clears_its_problem():
    fleet = start_nightly()
    run_night(fleet, 10, "crashes")
    fleet.handle(ExperimentStopRequested(fleet.now, "e", "enough"))
    assert listed(fleet) == []


def test_a_skipped_night_is_a_problem():
    fleet = start_nightly(at_least=3)
    fleet.now += DAY_S / 2
    assert listed(fleet) == ["experiment_waiting: skips its scheduled rounds"]


def test_a_wait_for_devices_is_a_problem_after_a_day():
    fleet = start(Fleet(), at_least=3)
    fleet.now += DAY_S - 60
    assert listed(fleet) == []
    fleet.now += 60
    assert listed(fleet) == ["experiment_waiting: has been waiting"]
    fleet.bring_online("c")
    fleet.advance_time(30)
    assert listed(fleet) == []


@pytest.mark.parametrize(("earlier_rounds", "hours"), [(0, 6), (1, 1)])
def test_a_round_that_waits_far_longer_than_usual_is_a_problem_until_it_ends(earlier_rounds, hours):
    fleet = start(Fleet(), participants=("a", "b"), k_of_n=2, at_least=None, timeout_s=DAY_S)
    for number in range(earlier_rounds):
        fleet.train(f"e:{number + 1:04d}")
    fleet.advance_time(400)
    fleet.now += hours * 3600 - 460
    assert listed(fleet) == []
    fleet.now += 60
    assert listed(fleet) == ["experiment_waiting: has been waiting in a round"]
    fleet.train(fleet.experiment("e").current_round)
    assert listed(fleet) == []


@pytest.mark.parametrize("status", [TaskStatus.FAILED, TaskStatus.EXPIRED])
def test_a_device_that_fails_in_every_round_is_a_problem_until_it_contributes(status):
    fleet = start(Fleet(), participants=("a", "b"), k_of_n=1, at_least=None, rounds=9)
    for number in (1, 2, 3):
        reason = "exit_code" if status is TaskStatus.FAILED else None
        fleet.task("b", status, f"e:000{number}", reason=reason)
        fleet.train(f"e:000{number}", "a")
        is_open = number > 1 and status is TaskStatus.FAILED
        assert listed(fleet) == ["participants_failing: gets no updates from b"] * is_open
    fleet.train("e:0004", "b")
    assert listed(fleet) == []


@pytest.mark.parametrize(("minutes", "alerts"), [(60, 0), (62, 2)])
def test_a_contributor_that_loses_its_dataset_is_a_problem_until_it_is_back(minutes, alerts):
    """The loss is alerted only once the manager's `dataset_missing` has expired (WIRE-102)."""
    fleet = Fleet()
    fleet.core = ProblemReportingCore(fleet.core, experiment_problems(SETTINGS))
    fleet.connect_and_sync("a", "b", mounts=("train",)).set_clock("2026-01-10T01:00+01:00")
    fleet.start_experiment(cron="0 2 * * *", zone="Europe/Berlin", among={"mount": "train"})
    run_night(fleet, 10, "trains")
    fleet.bring_online("b", "newcomer")
    assert listed(fleet) == ["participants_failing: gets no updates from b"]
    fleet.advance_time(minutes * 60)
    fleet.bring_online("b", mounts=("train",))
    assert (listed(fleet), len(fleet.effects_of(SendAlert))) == ([], alerts)


def test_a_model_without_a_known_history_is_a_problem_until_it_is_adopted():
    world = world_without_state()
    world.core = ProblemReportingCore(world.core, experiment_problems(SETTINGS))
    world.connect()
    world.index()
    assert listed(world) == ["model_unadopted: cannot be trained"]
    adopt(world)
    assert listed(world) == []


def test_thirty_healthy_nights_have_no_problem_and_only_informational_alerts():
    """A candidate that loses within noise causes information, not a problem (EXP-085)."""
    accuracy = (0.9, 0.91, 0.9, 0.92, 0.91, 0.92, 0.9, 0.93, 0.92, 0.91)
    site = _Site(accuracy=accuracy)
    site.promote(0)
    start_nightly(site, promote=True, rounds=30)
    night = datetime(2026, 1, 10, 1, tzinfo=UTC)
    site.now += 3590
    for day in range(30):
        assert site.experiment("e").next_round_at.startswith(f"{night + timedelta(day):%Y-%m-%d}")
        began = site.now
        site.night()
        for hour in range(1, 25):
            site.now = began + hour * 3600 - 5
            assert listed(site) == []
    published = site.published_on(COORDINATOR_PROBLEMS.template)
    assert (site.experiment("e").state, published) == ("completed", [ProblemList().encode()])
    alerts = site.effects_of(SendAlert)
    for alert in alerts:
        assert alert.text.endswith("(information: the difference is within noise)")
        assert alert.is_information
    assert len(alerts) > 10


@pytest.mark.parametrize(("loss", "is_noise"), [(1.01, True), (1.5, False)])
def test_a_metric_without_a_standard_error_has_relative_noise(loss, is_noise):
    """A loss that is 1% worse counts as noise, but one that is 50% worse does not (EXP-085)."""
    site = start_site(test_on="lab", objective="min:loss")
    site.step(lab={"loss": 1.0})
    while site.decision is None:
        is_new = site.starts[site.experiment("e").current_round].model_uri.endswith("1")
        site.step(lab={"loss": loss if is_new else 1.0})
    assert [alert.is_information for alert in site.effects_of(SendAlert)] == [is_noise]
