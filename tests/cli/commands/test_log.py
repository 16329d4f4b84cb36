"""`roost site log-level`: a running service logs more for a while."""

from __future__ import annotations

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.wire.service_messages import LOG_LEVEL_NOW, Level, LogLevelNow

from tests.support.cli import PROPLETS, Roost, RunningRoost
from tests.support.waiting import DEADLINE_S, wait_until

SERVICES = ("manager", "coordinator", "model-server", *PROPLETS)
PATIENT = ("--timeout", 60)
"""On a busy machine services answer later than a person would wait."""


@pytest.mark.system
@pytest.mark.parametrize("service", SERVICES)
def test_every_service_applies_and_confirms_a_level_change(
    running: RunningRoost, roost: Roost, service: str
) -> None:
    """WIRE-070, WIRE-072."""
    answer = roost(
        "site", "log-level", service, "debug", "--for", "1.5m", "--json", *PATIENT, *running.at
    )
    assert answer.code == 0, answer
    assert answer.json == [{"service": service, "level": "debug", "for_s": 90.0}]
    log = running.state.logs / f"{service}.log"
    wait_until(lambda: "log.level_changed" in log.read_text(), "the change is logged")
    answer = roost("site", "log-level", service, "usual", *PATIENT, *running.at)
    assert (answer.code, answer.out) == (0, f"{service} logs at level info\n"), answer


@pytest.mark.system
def test_level_reverts_after_the_duration(running: RunningRoost, roost: Roost) -> None:
    """WIRE-070, WIRE-072."""
    topic = LOG_LEVEL_NOW.format(service="proplet-1")
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        wire.subscribe(topic)
        answer = roost(
            "site", "log-level", "proplet-1", "warning", "--for", "1s", *PATIENT, *running.at
        )
        assert answer.out == "proplet-1 logs at level warning for 1s, then at its usual level\n"

        def is_back(received: ReceivedMessage) -> bool:
            now = decode_received(LOG_LEVEL_NOW, received, LogLevelNow)
            return now is not None and (now.level, now.for_s) == (Level.INFO, None)

        wire.await_message(is_back, DEADLINE_S, "it did not go back")


@pytest.mark.system
def test_unknown_service_times_out_and_suggests_doctor(running: RunningRoost, roost: Roost) -> None:
    answer = roost("site", "log-level", "nobody", "debug", "--timeout", "0.2", *running.at)
    assert answer.code == 4
    assert "'nobody' did not respond; run `roost doctor`" in answer.err


@pytest.mark.parametrize("duration", ["2d", "0", "-1m", "169h", "soon"])
def test_invalid_duration_is_rejected_with_examples(roost: Roost, duration: str) -> None:
    answer = roost("site", "log-level", "manager", "debug", "--for", duration)
    assert answer.code == 2
    assert "a duration such as 90s, 10m or 2h" in answer.err


def test_invalid_level_is_rejected_with_the_valid_levels(roost: Roost) -> None:
    answer = roost("site", "log-level", "manager", "loud")
    assert answer.code == 2
    assert "'debug', 'info', 'warning', 'error', 'usual'" in answer.err
