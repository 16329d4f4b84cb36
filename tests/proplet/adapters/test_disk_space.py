"""A task that fails on a full disk runs again once there is space (WIRE-067)."""

import errno
from dataclasses import replace
from unittest.mock import DEFAULT, Mock

import pytest
from roost.chassis.errors import InsufficientSpaceError
from roost.proplet.adapters.disk_space import DiskSpace
from roost.proplet.core.effects import StopGuest
from roost.proplet.errors import InputUnavailableError

from tests.proplet import guests, programs

from .test_budgets import BudgetedDevice
from .test_executor import ExecutorHarness

OUTPUTS = [{"file": "answer", "topic": "out"}]
FULL = OSError(errno.ENOSPC, "No space left on device")
NO_ROOM_FOR_INPUT = InputUnavailableError("input 'model'")
NO_ROOM_FOR_INPUT.__cause__ = InsufficientSpaceError("it needs more")
WRITE_FAILS = "import errno, os; raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))"


class _Disk:
    """A device's disk, on which the owner frees space after a task has waited three times."""

    def __init__(self, device, free=0, on_freed=lambda: None):
        self.free, self.on_freed, self.problems = free, on_freed, []
        self.space = DiskSpace(lambda _folder: self.free, self.sleep)
        device.executor = replace(device.executor, disk=self.space)

    def sleep(self, _seconds):
        self.problems.append(self.space.problem())
        if len(self.problems) == 3:
            self.free = 10**10
            self.on_freed()


@pytest.fixture
def bench(tmp_path, modules):
    return ExecutorHarness(tmp_path, modules)


def fail_first_fetch(bench, error):
    fetch = Mock(wraps=bench.executor.inputs.fetch, side_effect=[error, DEFAULT])
    bench.executor = replace(bench.executor, inputs=Mock(fetch=fetch))
    return bench.run_effect(guests.prints("42"), outputs=OUTPUTS)


def install(folder, script):
    programs.allow(folder, x=programs.entry(folder, [*programs.PYTHON, script]))


@pytest.mark.parametrize("error", [FULL, NO_ROOM_FOR_INPUT])
def test_task_whose_input_does_not_fit_waits_and_succeeds(bench, error):
    disk = _Disk(bench, free=5_000_000)
    assert bench.outcome(fail_first_fetch(bench, error)).reason is None
    assert bench.stdout == "42"
    assert ["free up disk space" in problem for problem in disk.problems] == [True] * 3
    assert disk.space.problem() is None


@pytest.mark.parametrize(
    ("script", "free", "outputs", "reason"),
    [
        (WRITE_FAILS, 5_000_000, OUTPUTS, None),
        ("raise SystemExit(1)", 0, OUTPUTS, None),
        ("raise SystemExit(1)", 5_000_000, OUTPUTS, "exit_code"),
        (WRITE_FAILS, 10**9, OUTPUTS, "exit_code"),
        (WRITE_FAILS, 0, [], "exit_code"),
    ],
    ids=["nearly full", "full", "other error", "other disk", "no outputs"],
)
def test_program_runs_again_only_if_its_outputs_lacked_space(
    bench, tmp_path, script, free, outputs, reason
):
    install(tmp_path, script)
    _Disk(bench, free, on_freed=lambda: install(tmp_path, "print(42)"))
    assert bench.outcome(bench.run_effect(b"", image="program:x", outputs=outputs)).reason == reason


def test_waiting_task_fails_at_its_deadline_and_the_fault_stays_reported(bench):
    disk = _Disk(bench)
    disk.space.sleep = lambda seconds: setattr(bench, "now", bench.now + seconds)
    assert "free up disk space" in bench.outcome(fail_first_fetch(bench, FULL)).message
    assert disk.space.problem() is not None
    disk.free = 10**7
    assert disk.space.problem() is None


def test_waiting_task_can_be_cancelled(bench):
    _Disk(bench).space.sleep = lambda _seconds: bench.executor.stop(StopGuest("t:1", 2))
    effect = fail_first_fetch(bench, FULL)
    assert not bench.executor.execute(effect)


def test_run_that_was_charged_to_a_budget_is_not_repeated(tmp_path, modules):
    device = BudgetedDevice(tmp_path, modules)
    _Disk(device)
    assert (device.run(WRITE_FAILS).reason, device.steps) == ("exit_code", [1])


def test_run_whose_charge_could_not_be_written_is_charged_once(tmp_path, modules, monkeypatch):
    device = BudgetedDevice(tmp_path, modules)
    monkeypatch.setattr(type(device.ledgers), "_append", Mock(side_effect=FULL))
    _Disk(device, on_freed=monkeypatch.undo)
    assert (device.run().reason, device.steps) == (None, [1])
