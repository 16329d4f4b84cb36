"""What a proplet had accepted and was cancelled while it was away never begins."""

from collections.abc import Callable
from dataclasses import dataclass, field

import pytest
from roost.proplet.adapters.startup_delay import AFTER_CONNECT_S, MAX_DELAY_S, StartupDelay
from roost.proplet.errors import TaskStoppedError
from roost.proplet.guest import Stopper


@dataclass
class Time:
    """A clock that moves when somebody sleeps."""

    now: float = 100.0
    due: dict[float, Callable[[], None]] = field(default_factory=dict)

    def sleep(self, seconds: float) -> None:
        """Let time pass, and happen what is due."""
        self.now += seconds
        for at in [at for at in self.due if at <= self.now]:
            self.due.pop(at)()


def test_task_cancelled_while_offline_never_starts() -> None:
    """The stop request arrives with the first connection (TASK-086)."""
    time, stopper = Time(), Stopper()
    time.due[102.2] = stopper.stop
    pause = StartupDelay(lambda: time.now >= 102.0, lambda: time.now, time.sleep)
    with pytest.raises(TaskStoppedError):
        pause.wait(stopper)


def test_delay_after_connecting_applies_only_once() -> None:
    """TASK-086."""
    time = Time()
    pause = StartupDelay(lambda: True, lambda: time.now, time.sleep)
    pause.wait(Stopper())
    assert time.now == pytest.approx(100 + AFTER_CONNECT_S, abs=0.1)
    before = time.now
    pause.wait(Stopper())
    assert time.now == before


def test_delay_times_out_without_a_broker() -> None:
    """TASK-086."""
    time = Time()
    StartupDelay(lambda: False, lambda: time.now, time.sleep).wait(Stopper())
    assert time.now == pytest.approx(100 + MAX_DELAY_S, abs=0.1)


def test_a_rejected_device_resumes_tasks_only_after_a_login(tmp_path):
    def wait_s():
        clock = []  # One entry per second. The broker accepts the device after 99.
        delay = StartupDelay(lambda: len(clock) >= 99, clock.__len__, clock.append, rejection=file)
        delay.wait(Stopper())
        return len(clock)

    file = tmp_path / "login-rejected"
    StartupDelay(bool, rejection=file).record_rejection()
    assert [wait_s(), wait_s()] == [100, 10]
