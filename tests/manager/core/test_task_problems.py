"""The problems of waiting tasks, skipped runs and failed updates that the manager publishes."""

import pytest

from tests.manager.world import IMAGE

from . import test_late_rollbacks as late_rollbacks
from .test_followed_inputs import follow, publish
from .test_problems import end_run, start_site
from .test_schedules import SCHEDULE_TOPIC
from .test_service_membership import announce, declare, report, settle


@pytest.fixture
def site():
    site = start_site()
    site.add("a", slots=1, runtimes=["wasm", "program", "services"])
    site.run(10)
    return site


@pytest.mark.parametrize(
    ("request_", "listed_after_s"),
    [
        ({"proplet": "typo"}, [10, 310]),
        ({"selector": {"rom": "attic"}}, [10, 310]),
        ({"image": "program:other"}, [10, 310]),
        ({"selector": {"room": "attik"}}, [310]),
        ({"after": ["first"]}, []),
        ({}, []),
    ],
)
def test_a_queued_task_is_a_problem_unless_it_waits_behind_others(site, request_, listed_after_s):
    site.launch("first", deadline_s=3600)
    site.report("a", "first", 1, "running")
    for name in ("t", "u"):
        site.launch(name, deadline_s=3600, **request_)
    for waited_s, step_s in ((10, 10), (310, 300)):
        site.run(step_s)
        expected = ["task_waiting t: has been waiting with 1 more"] * (waited_s in listed_after_s)
        assert site.listed == expected
    for name in ("t", "u"):
        site.receive(f"tasks/{name}/cancel")
    site.run(10)
    assert site.listed == []


def test_a_task_may_wait_for_a_drained_device(site):
    announce(site, "a", draining=True)
    site.launch("t", proplet="a", deadline_s=3600)
    site.run(400)
    assert (site.state("t")["state"], site.listed) == ("queued", [])


def test_a_run_that_hangs_is_a_problem_until_it_ends(site):
    site.schedule(cron="* * * * *", task={"image": IMAGE, "proplet": "a", "deadline_s": 86_400})
    site.run(60)
    end_run(site, "running")
    site.run(280)
    assert site.listed == []
    site.run(400)
    assert site.listed == ["schedule_skipping job: skips runs because one has not finished"]
    assert "`roost task stop job:" in site.alerts[0]
    end_run(site, "succeeded")
    site.run(10)
    assert site.listed == []


@pytest.mark.parametrize(
    ("devices", "outcome", "is_listed"),
    [(["a", "b"], "succeeded", False), (["a", "b"], "failed", True), (["b"], None, False)],
)
def test_a_schedule_does_not_fail_by_waiting_for_a_drained_device(
    site, devices, outcome, is_listed
):
    site.add("b", draining=True, runtimes=["wasm"])
    site.schedule(cron="* * * * *", task={"image": IMAGE, "proplets": devices})
    site.run(60)
    if outcome:
        more = {"reason": "exit_code"} if outcome == "failed" else {}
        end_run(site, outcome, site.job()["last_run"]["task_id"] + ":a", **more)
    site.run(60)
    assert site.listed == ["schedule_failing job: fails"] * is_listed


@pytest.mark.parametrize("is_manual", [True, False])
def test_a_missed_run_is_a_problem_until_another_run(site, is_manual):
    site.schedule(cron="0 2 * * *", zone="UTC", missed="skip", task={"image": IMAGE})
    site.run(10)
    site.set_clock("2026-01-10T05:00:00+00:00")
    site.run(70)
    assert site.listed == ["schedule_skipping job: skipped its last run"]
    if is_manual:
        site.receive(f"{SCHEDULE_TOPIC}/run", {"task_id": "late"})
        end_run(site, "succeeded", "late")
    else:
        site.set_clock("2026-01-11T01:59:00+00:00")
    site.run(70)
    assert site.listed == []


def test_a_rolled_back_update_is_a_problem_for_a_day_with_one_alert(site):
    declare(site)
    settle(site, "a", 20)
    declare(site, "2")
    report(site, "a", service={"restarts": 1})
    settle(site, "a", 700)
    assert site.listed == ["update_failed s: was rolled back to its previous version"]
    assert len(site.alerts) == 1
    site.set_clock("2026-01-11T02:00:00+00:00")
    site.run(10)
    assert site.listed == []


def test_an_update_that_fails_on_a_returning_device_is_a_problem_but_its_absence_is_not(site):
    site.add("b")
    declare(site)
    settle(site, "ab", 20)
    site.presence("b", "offline", runtimes=["program", "services"], programs=["x"],
                  labels={"room": "attic"})  # fmt: skip
    settle(site, "a", 40)
    declare(site, "2")
    settle(site, "a", 400)
    assert site.listed == ["device_offline b: is offline"]
    announce(site, "b")
    site.run(10)
    report(site, "b", service={"restarts": 1})
    settle(site, "ab", 20)
    assert site.listed == ["update_failed s: has its new version on 1 of 2 devices"]
    site.presence("a", "offline", runtimes=["program", "services"], programs=["x"],
                  labels={"room": "attic"})  # fmt: skip
    settle(site, "b", 40)
    assert "update_failed s: has its new version on 1 of 2 devices" in site.listed


@pytest.mark.parametrize("works_on", ["", "b"], ids=["all devices", "one device"])
def test_the_rollback_of_a_followed_input_alerts_at_once_and_only_once(works_on):
    """Rolled-back content opens one problem, on one device or on all (TASK-312, WIRE-102)."""
    site = start_site()
    site.add("ab", runtimes=late_rollbacks.RUNTIMES)
    site.run(10)
    follow(site, stream=late_rollbacks.STREAM)
    for digit in "12":
        publish(site, digit)
        settle(site, "ab")
    for name in works_on:
        late_rollbacks.handle_message(site, name)
    late_rollbacks.crash(site)
    for seconds in (10, 1200):
        settle(site, "ab", seconds)
        assert ([problem.code for problem in site.problems], len(site.alerts)) == (
            ["update_failed"],
            1,
        )
