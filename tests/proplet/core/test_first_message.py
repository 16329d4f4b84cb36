"""A proplet reports which version of a service has started, and whether it handled a message."""

import threading

import pytest
from roost.agent.events import GuestStarted, StartRequested
from roost.chassis.core import Connected, Started, TimerFired
from roost.proplet.adapters.streams import first_message
from roost.proplet.core.events import FirstMessageHandled
from roost.proplet.core.handle import PRESENCE_TIMER
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import StartedService
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskStream

from tests.proplet.core.test_services import CRASH, JOB, SERVICE, ServiceHarness
from tests.support.waiting import DEADLINE_S

STREAM = SERVICE.model_copy(update={"stream": TaskStream(topics=("in",), to="out")})


@pytest.fixture
def device() -> ServiceHarness:
    device = ServiceHarness()
    device.handle(Connected(device.at, 1))
    device.start("s", STREAM)
    return device


def test_crashes_count_across_reboots_until_a_message_is_handled(device):
    """TASK-207."""
    for reason in (None, FailureReason.DATA_REFUSED, FailureReason.UNHEALTHY):
        device.end("s", AttemptOutcome(reason))
    assert "early_crashes" not in device.said[-1]["service"]
    for _ in range(2):
        device.end("s", CRASH)
        device.states = {key: state for key, state in device.states.items() if key[0] == "task"}
        device.handle(Started(device.at))
        device.handle(Connected(device.at, 1))
    device.handle(GuestStarted(device.at, "s", 1))
    device.said.clear()
    for _ in range(2):
        device.handle(FirstMessageHandled(device.at, "s", 1))
    assert len(device.said) == 1
    device.end("s", CRASH)
    status = device.said[-1]["service"]
    assert (status["restarts"], status["early_crashes"], status["has_handled"]) == (6, 2, True)


def test_a_stream_that_is_no_service_reports_no_status(device):
    device.start("job", JOB.model_copy(update={"stream": STREAM.stream}))
    device.handle(FirstMessageHandled(device.at, "job", 1))
    assert "service" not in device.said[-1]


def test_the_presence_names_the_version_that_has_started(device):
    """TASK-194."""

    def listed():
        device.handle(TimerFired(device.at, PRESENCE_TIMER))
        (entry,) = device.get("link", "broker").presence.running
        return entry.attempt, entry.started

    assert listed() == (1, None)
    device.end("s", CRASH)
    assert listed() == (1, StartedService(restarts=1, restarting=True))
    device.handle(GuestStarted(device.at, "s", 1))
    assert listed() == (1, StartedService(restarts=1, restarting=False))
    device.handle(StartRequested(device.at, "s", 2, 60.0, STREAM))
    assert listed() == (2, None)
    device.handle(GuestStarted(device.at, "s", 2))
    assert listed() == (2, StartedService())


def test_only_output_after_a_message_counts():
    """TASK-207."""
    calls = []
    with first_message.FirstMessageWatch(lambda: calls.append(1)) as watch:
        watch.record_output(2)
        watch.record_input()
    with watch:  # A message waits while the next run prints its banner.
        watch.record_input()
        watch.record_output(2)
        assert calls == []
        watch.record_output(1)
        watch.record_output(1)
    assert calls == [1]


def test_a_silent_program_has_handled_a_message_if_it_outlives_it(monkeypatch):
    """TASK-207."""
    monkeypatch.setattr(first_message, "SILENT_HANDLING_S", 0.0)
    handled = threading.Event()
    with first_message.FirstMessageWatch(handled.set) as watch:
        watch.record_input()
        assert handled.wait(DEADLINE_S)
