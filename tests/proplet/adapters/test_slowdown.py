"""A proplet that plays a slower device."""

import pytest
from roost.proplet.adapters.simulated_slowdown import SimulatedSlowdown
from roost.proplet.guest.run import GuestOutcome
from roost.proplet.guest.stopper import Stopper
from roost.protocol.task.report import FailureReason, Usage

RAN = GuestOutcome(None, usage=Usage(wall_s=0.33))


def test_slowdown_multiplies_the_run_time_of_successful_tasks_only() -> None:
    slept: list[float] = []
    slow, failed = (
        SimulatedSlowdown(10, slept.append),
        GuestOutcome(FailureReason.TRAP, usage=RAN.usage),
    )
    assert slow.delay_outcome(failed, Stopper()) == failed
    assert SimulatedSlowdown(1, slept.append).delay_outcome(RAN, Stopper()) == RAN
    assert slow.delay_outcome(RAN, Stopper()).usage.wall_s == pytest.approx(3.3)
    assert sum(slept) == pytest.approx(2.97)


def test_stop_interrupts_the_simulated_delay() -> None:
    stopper = Stopper()
    assert SimulatedSlowdown(1000, lambda _: stopper.stop()).delay_outcome(RAN, stopper).stopped
