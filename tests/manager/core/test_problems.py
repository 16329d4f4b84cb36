"""The problems of devices, services and schedules that the manager publishes."""

from dataclasses import replace

import pytest
from roost.chassis.core import Started
from roost.chassis.problems.reporting_core import ProblemReportingCore
from roost.manager.adapters.alerts import format_alert
from roost.manager.adapters.problems import work_problems
from roost.manager.core.effects import Alert
from roost.manager.core.handle import ManagerCore
from roost.protocol.task.runtimes import EXTENDED_STREAMS
from roost.protocol.task.services.output_rules import ERRORS, ErrorRate
from roost.protocol.task.topics import PROBLEMS, TOPICS
from roost.wire.redaction import redact_payload

from tests.manager.world import IMAGE, bindings_of
from tests.support.problems import last_list

from .test_schedules import SCHEDULE_TOPIC, ClockedWorld
from .test_service_membership import announce, declare, report

ALERT_AFTER_S = 600.0
EXIT_MESSAGE = "restarted 1 s after its last exit: exit_code: secret"


class _Site(ClockedWorld):
    """A manager that reports problems, with the devices in `online`."""

    online = ""

    def run(self, seconds):
        for _ in range(seconds // 10):
            for name in self.online:
                self.telemetry(name)
            self.wait(10)

    def add(self, names, **more):
        self.online += names
        for name in names:
            announce(self, name, **more)

    @property
    def problems(self):
        return last_list(self.sent, PROBLEMS).problems

    @property
    def listed(self):
        return [f"{problem.code} {problem.subject}: {problem.text}" for problem in self.problems]

    @property
    def alerts(self):
        return [format_alert(effect) for effect in self.asked if isinstance(effect, Alert)]


def start_site():
    site = _Site(
        ProblemReportingCore(ManagerCore(alert_after_s=ALERT_AFTER_S), work_problems(ALERT_AFTER_S))
    )
    site.set_clock("2026-01-10T01:00:05+00:00")
    site.handle(Started(site.at))
    site.load(bindings_of())
    site.connect()
    return site


@pytest.fixture
def site():
    return start_site()


def crash(site, restarts, names="a"):
    for name in names:
        report(site, name, service={"restarts": restarts, "pause_s": 1}, message=EXIT_MESSAGE)


def test_a_service_that_crashes_on_rare_messages_is_one_problem_across_a_restart(site):
    """The third crash opens a problem that alerts once and later closes (WIRE-100, WIRE-102)."""
    site.add("ab")
    declare(site)
    site.run(10)
    for restarts in range(1, 6):
        crash(site, restarts, "ab")
        site.run(300)
        assert len(site.problems) == (restarts >= 3)
    [before] = site.problems
    assert site.listed == ["service_crashing s: exited 5 times on a and 1 more"]
    site.disconnect()
    site.restart()
    site.connect()
    assert site.problems == (before,)
    for name in "ab":
        announce(site, name)
    site.run(320)
    opened, cleared = site.alerts
    assert "secret. `roost task logs s:a` shows" in opened
    assert cleared.startswith("service s no longer has the problem service_crashing")
    assert site.problems == ()


def test_restarting_a_broken_service_does_not_clear_its_problem(site):
    site.add("a")
    declare(site)
    site.run(10)
    for restarts in range(1, 4):
        crash(site, restarts)
        site.run(10)
    before = site.problems
    declare(site, "2")
    site.run(20)
    report(site, "a")
    site.run(20)
    assert (site.problems, len(before)) == (before, 1)
    site.run(60)
    assert site.problems == ()


def test_the_list_is_not_journaled_and_viewers_see_no_output(site):
    """The problem list is retained, and its redacted copy omits output (WIRE-103, WIRE-105)."""
    site.add("a")
    declare(site)
    site.run(10)
    report(site, "a", service={"health": "unhealthy"}, message="secret")
    site.run(10)
    assert site.listed == ["service_crashing s: fails its health check on a"]
    message = site.take(PROBLEMS.template)[-1]
    assert (message.retain, message.durable, b"secret" in message.payload) == (True, False, True)
    copy = redact_payload(TOPICS, message.topic, message.payload)
    assert (b"health check" in copy, b"secret" in copy) == (True, False)


def test_a_service_that_never_starts_is_a_problem_unless_its_device_is_drained(site):
    declare(site)
    site.run(290)
    assert site.listed == []
    site.run(20)
    assert site.listed == ["service_not_started s: has no device"]
    site.add("a")
    site.run(310)
    assert site.listed == ["service_not_started s: has not started on a"]
    announce(site, "a", draining=True)
    site.run(10)
    assert site.listed == []


def test_a_refused_service_is_a_problem_but_a_stopped_one_is_not(site):
    site.add("ab")
    declare(site)
    site.launch("alone", image="program:x", proplet="a", restart="always")
    site.launch("roost-update", image="program:x", proplet="a", restart="always")
    site.run(10)
    report(site, "a", "failed", reason="mount_unknown")
    for name in ("alone", "roost-update"):
        site.report("a", name, 1, "failed", reason="image_refused")
    site.receive("tasks/s:b/cancel")
    site.run(10)
    assert sorted(site.listed) == [
        "service_not_started alone: failed on a",
        "service_not_started s: failed on a",
    ]
    assert any("lsblk" in problem.fix for problem in site.problems)


@pytest.mark.parametrize(
    ("topic", "place"), [("out", "'out'"), ("$local/out", "'out' of that device's local broker")]
)
def test_errors_after_a_long_healthy_run_are_a_problem_until_answers_follow(site, topic, place):
    site.add("a", runtimes=["program", "services", "streams", EXTENDED_STREAMS])
    declare(site, stream={"topics": ["in"], "to": topic})
    site.run(10)
    for printed, errors, is_open in ((9000, 1, 0), (9002, 3, 0), (9006, 6, 1), (9020, 7, 0)):
        report(site, "a", progress={"printed": printed, "error_lines": errors}, service={})
        site.run(10)
        assert site.listed == ["service_errors s: mostly answers with errors on a"] * is_open
        assert [site.state("s:a").get("fault")] == ["erroring" if is_open else None]
        assert all(problem.fix.endswith(place) for problem in site.problems)


def test_the_error_rate_survives_a_restart_of_the_program_and_invalid_counts():
    high = ErrorRate(10, 10, 1.0)
    assert ERRORS.judge(high, {"printed": "many"}, 2.0) is high
    assert ERRORS.judge(high, {"printed": 1}, 2.0) == ErrorRate(high_since=1.0)
    assert ERRORS.judge(high, {"printed": 6}, 2.0) == ErrorRate(6, 0)


def end_run(site, status, task_id=None, **more):
    task_id = task_id or site.job()["last_run"]["task_id"]
    site.report("a", task_id, 1, status, **more)


def test_a_success_clears_a_schedule_that_failed_without_a_device(site):
    """Regression: failures without a device were never followed by a success."""
    site.schedule(cron="* * * * *", task={"image": "program:x", "proplets": "all"})
    site.run(130)
    assert site.listed == ["schedule_failing job: fails, 2 times in a row"]
    site.add("a")
    site.run(60)
    assert len(site.problems) == 1  # The next run has not ended.
    end_run(site, "succeeded", site.job()["last_run"]["task_id"] + ":a")
    site.run(10)
    assert site.listed == []


def test_a_manual_run_clears_a_nightly_schedule_but_a_cancelled_one_does_not(site):
    site.add("a", runtimes=["wasm"])
    site.schedule(cron="1 1 * * *", zone="UTC", task={"image": IMAGE, "proplet": "a"})
    site.run(60)
    end_run(site, "failed", reason="exit_code", message="No module named x")
    site.receive(f"{SCHEDULE_TOPIC}/run", {"task_id": "first"})
    site.receive("tasks/first/cancel")
    site.run(610)
    assert site.listed == ["schedule_failing job: fails on a"]
    assert "Install that module" in site.alerts[0]
    site.receive(f"{SCHEDULE_TOPIC}/run", {"task_id": "second"})
    end_run(site, "succeeded", "second")
    site.run(10)
    assert (site.listed, len(site.alerts)) == ([], 2)


def test_a_failure_that_an_earlier_release_stored_is_a_problem_until_a_pause(site):
    site.schedule(cron="1 1 * * *", zone="UTC", task={"image": IMAGE, "proplets": "all"})
    site.run(60)
    site.states["schedule"]["job"] = replace(site.get("schedule", "job"), failed_runs=None)
    site.run(10)
    assert site.listed == ["schedule_failing job: fails"]
    site.receive(f"{SCHEDULE_TOPIC}/pause")
    site.run(10)
    assert site.listed == []


def test_a_schedule_that_cannot_be_planned_is_a_problem(site):
    site.set_clock("1970-01-20T00:00+00:00")
    site.schedule()
    site.run(10)
    assert site.listed == ["schedule_invalid job: does not run"]


def test_an_offline_device_is_listed_after_a_minute_and_alerted_only_once(site):
    site.presence("roof")
    site.presence("roof", "offline")
    site.run(50)
    assert site.listed == []
    site.run(1200)
    assert (site.listed, len(site.alerts)) == (["device_offline roof: is offline"], 1)
    site.presence("roof", boot_id="b2")
    site.run(10)
    assert site.listed == []


def test_a_manager_that_was_frozen_does_not_report_its_devices_as_offline(site):
    """Regression: its overdue check ran before it had received their heartbeats."""
    site.add("ab")
    site.run(1200)
    site.at += 2 * ALERT_AFTER_S
    site.wait(0)
    assert (site.listed, site.alerts) == ([], [])
    site.online = "a"
    site.run(60)
    site.run(10)
    assert (site.listed, len(site.alerts)) == (["device_offline b: is offline"], 1)
