"""Health checks: what they add up to, and what comes of it."""

import itertools
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.agent.events import GuestStarted
from roost.chassis.core import Connected, Disconnected
from roost.proplet.adapters.health import ServiceHealthMonitor
from roost.proplet.core.events import HealthChecked
from roost.proplet.core.health_checks import HealthState
from roost.proplet.guest import ModuleCache
from roost.protocol.task.report import FailureReason
from roost.protocol.task.services.health import Health, HealthCheck

from tests.proplet import guests, programs
from tests.proplet.adapters.test_executor import ExecutorHarness
from tests.support.waiting import DEADLINE_S

from .test_services import CRASH, SERVICE, ServiceHarness

LINES = HealthCheck(interval_s=60.0, retries=2, start_period_s=90.0)
CHECKED = SERVICE.model_copy(update={"health": LINES})


@given(st.lists(st.booleans(), max_size=12))
def test_check_fails_after_consecutive_failures_past_the_start_period(well: list[bool]) -> None:
    checked, row = HealthState.begin(LINES, 0.0), 0
    for good in well:
        at = checked.due
        checked = checked.after_check(None if good else "why", at)
        assert checked.due == at + LINES.interval_s
        row = 0 if good else row + (at >= LINES.start_period_s)
        assert (checked.failures, checked.failed) == (row, row >= LINES.retries)
        assert (checked.health is Health.UNHEALTHY) == (checked.problem is not None) == (row > 0)


def test_service_without_output_is_stopped_as_unhealthy() -> None:
    """TASK-190."""
    ticks, told, over = itertools.count(step=60), [], threading.Event()
    check = LINES.model_copy(update={"start_period_s": 0.0})
    with ServiceHealthMonitor(
        check, lambda: float(next(ticks)), lambda *news: told.append(news), over.set
    ) as watch:
        assert over.wait(DEADLINE_S)
    assert [health for health, _ in told] == [Health.UNHEALTHY] * 2
    assert watch.failure is not None
    assert watch.failure.startswith("no line for ")


def test_complete_output_line_immediately_marks_the_service_healthy() -> None:
    """TASK-190."""
    now, told, heard = [0.0], [], threading.Event()

    def tell(health: Health, problem: str | None) -> None:
        told.append((health, problem))
        heard.set()

    with ServiceHealthMonitor(LINES, lambda: now[0], tell, lambda: None) as watch:
        now[0] = 5.0
        watch.record_output(b"half")
        assert not watch._wake.is_set()
        watch.record_output(b" a line\n")
        assert heard.wait(LINES.interval_s / 2)
    assert told == [(Health.HEALTHY, None)]


def test_health_changes_are_reported_live_and_after_reconnect() -> None:
    """TASK-191."""
    board = ServiceHarness()
    board.handle(Connected(board.at, 1))
    board.start("s", CHECKED)
    board.handle(GuestStarted(board.at, "s", 1))
    board.handle(HealthChecked(board.at, "s", 1, Health.UNHEALTHY, "no line for 60 s"))
    assert board.said[-1]["message"] == "unhealthy: no line for 60 s"
    board.handle(HealthChecked(board.at, "s", 1, Health.HEALTHY))
    assert "message" not in board.said[-1]
    assert board.said[-1]["service"] == {"restarts": 0, "health": "healthy"}
    board.handle(Disconnected(board.at))
    board.end("s", CRASH)
    board.said.clear()
    board.handle(Connected(board.at, 2))
    assert [each["service"] for each in board.said] == [
        {"restarts": 1, "pause_s": 1.0, "health": "unhealthy", "restarting": True}
    ]
    assert board.said[0]["message"].startswith("restarted 1 s after")


@pytest.fixture
def bench(tmp_path: Path, modules: ModuleCache) -> ExecutorHarness:
    """Return an executor over fakes, on a device with a program that complains."""
    complains = "import sys; sys.exit('the door is shut')"
    programs.allow(tmp_path, check=programs.entry(tmp_path, [*programs.PYTHON, complains]))
    return ExecutorHarness(tmp_path, modules)


@pytest.mark.parametrize(
    ("program", "why"),
    [("program:check", "exit code 1: the door is shut"), ("program:none", "'none' is not allowed")],
)
def test_failing_check_program_stops_the_service_as_unhealthy(
    bench: ExecutorHarness, monkeypatch: pytest.MonkeyPatch, program: str, why: str
) -> None:
    """TASK-190."""
    interval_s, enter = (
        60.0,
        ServiceHealthMonitor.__enter__,
    )  # the program has as much time to answer

    def enter_late(watch: ServiceHealthMonitor) -> ServiceHealthMonitor:
        bench.now += interval_s
        return enter(watch)

    monkeypatch.setattr(ServiceHealthMonitor, "__enter__", enter_late)
    health = {"interval_s": interval_s, "program": program, "retries": 1}
    order = bench.run_effect(guests.SLEEPS, restart="always", health=health)
    outcome = bench.outcome(order)
    assert outcome.reason is FailureReason.UNHEALTHY
    assert why in outcome.message
    assert isinstance(bench.posted[-1], HealthChecked)
