"""A broker that refuses, or lacks something, is told with its own reason."""

import os
import queue
import random
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.mqtt import broker_faults
from roost.chassis.mqtt.broker_faults import BrokerFault, BrokerFaultClassifier, ResponseWatchdog
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings

from tests import conftest as broker_setup
from tests.conftest import Mosquitto
from tests.support.waiting import DEADLINE_S

OLD: Final = "the broker supports only MQTT 3.1.1; Roost needs MQTT 5"
ACCEPTED_3: Final = b"\x20\x02\0\0"
PASSING: Final = {136, 137, 151, 159}
LACKS: Final = {132, 154, 155, 162}


def reasons_of(packet: int) -> list[ReasonCode]:
    """Return all reasons for which a broker sends such a packet, but success."""
    known = ReasonCode(packet).names
    return [ReasonCode(packet, identifier=code) for code in known if code >= 128
            and any(packet in kinds for kinds in known[code].values())]  # fmt: skip


@pytest.mark.parametrize("reason", reasons_of(PacketTypes.CONNACK), ids=str)
def test_refused_connection_reports_its_reason_unless_transient(reason: ReasonCode) -> None:
    """WIRE-024."""
    fault = BrokerFaultClassifier("one").on_refused(reason, None)
    if reason.value in PASSING:
        assert fault is None
        return
    assert fault is not None
    assert fault.lasts == (reason.value in LACKS)
    assert fault.lasts or str(reason) in fault.why


@pytest.mark.parametrize("reason", reasons_of(PacketTypes.DISCONNECT), ids=str)
def test_broker_disconnect_is_reported_with_its_reason(reason: ReasonCode) -> None:
    """Only "session taken over" is attributed to another process (WIRE-018, WIRE-024)."""
    finder, faults = BrokerFaultClassifier("one"), []
    for _ in range(8):
        finder.on_accepted(100.0, None)
        faults.append(finder.on_disconnected(100.5, reason))
    first, last = faults[0], faults[-1]
    assert last is not None
    assert ("another process" in last.why) == (reason.value == 142)
    assert (first is not None) == (reason.value in LACKS | {142})
    assert last.lasts or reason.value == 142 or str(reason) in last.why


@contextmanager
def fake_broker(answer: Callable[[bytes], bytes]) -> Iterator[str]:
    """Yield the URL of a broker that answers each CONNECT so, and then hangs up."""

    def serve() -> None:
        while True:
            try:
                connection, _ = server.accept()
            except OSError:
                return  # the test is over
            with connection:
                connection.sendall(answer(connection.recv(1000)))

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"mqtt://127.0.0.1:{server.getsockname()[1]}"
        server.shutdown(socket.SHUT_RDWR)
        thread.join(DEADLINE_S)


def fault_at(url: str) -> str:
    """Connect there, and return why the service has to end."""
    told: queue.SimpleQueue[str] = queue.SimpleQueue()
    session = Session(BrokerSettings(broker=url), "one", rng=random.Random(1))
    session.on_fatal = told.put
    session.start()
    try:
        return told.get(timeout=DEADLINE_S)
    finally:
        session.stop()


def only_to_3(connect: bytes) -> bytes:
    """Answer MQTT 3.1.1, and nothing else."""
    return ACCEPTED_3 if b"MQTT\x04" in connect else b""


@pytest.mark.parametrize(
    "answer",
    [lambda _: b"\x20\x02\0\1", lambda _: ACCEPTED_3, lambda _: b"\x20\x02\0\5", only_to_3],
    ids=["refuses the version", "accepts it unread", "asks for a login", "says nothing"],
)
def test_mqtt3_broker_is_reported_as_too_old(
    answer: Callable[[bytes], bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: services logged nothing or restarted forever (WIRE-024)."""
    monkeypatch.setattr(broker_faults, "RESPONSE_TIMEOUT_S", 0.1)
    with fake_broker(answer) as url:
        assert fault_at(url) == OLD


def test_non_mqtt_port_is_not_reported_as_an_mqtt3_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    """A proxy whose broker is down also accepts connections, so the service waits."""
    monkeypatch.setattr(broker_faults, "RESPONSE_TIMEOUT_S", 0.0)
    with fake_broker(lambda _: b"") as url:
        assert broker_faults.detect_mqtt3_broker(BrokerSettings(broker=url), "one") is None


def test_service_exits_with_code_2_on_a_permanent_broker_fault(tmp_path: Path) -> None:
    """Exit code 2 signals to a supervisor that a restart will not help (WIRE-024)."""
    with fake_broker(lambda _: ACCEPTED_3) as url:
        environment = {**os.environ, "ROOST_BROKER": url, "ROOST_STATE_DIR": str(tmp_path)}
        command = [sys.executable, "-m", "roost.model_server"]
        ended = subprocess.run(
            command, env=environment, capture_output=True, check=False, timeout=DEADLINE_S
        )
    assert (ended.returncode, OLD in ended.stderr.decode()) == (2, True), ended.stderr
    assert b"Traceback" not in ended.stderr


def test_missing_retained_message_support_is_reported(
    make_broker: Callable[[], Mosquitto], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: the fault was reported as a duplicate client ID."""
    config = f"{broker_setup.CONFIG}retain_available false\n"
    monkeypatch.setattr(broker_setup, "CONFIG", config)
    assert "does not support retained messages" in fault_at(make_broker().url)


def test_late_broker_response_during_version_probe_reports_no_fault(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """WIRE-024."""
    monkeypatch.setattr(broker_faults, "RESPONSE_TIMEOUT_S", 0.0)
    asked: queue.SimpleQueue[threading.Thread] = queue.SimpleQueue()
    told: list[object] = []

    def ask() -> BrokerFault:
        asked.put(threading.current_thread())
        silence.cancel()
        monkeypatch.setattr(broker_faults, "RESPONSE_TIMEOUT_S", 2 * DEADLINE_S)
        silence.begin()
        return BrokerFault(OLD, lasts=True)

    silence = ResponseWatchdog(ask, told.append)
    before = set(threading.enumerate())
    silence.begin()
    asked.get(timeout=DEADLINE_S).join(DEADLINE_S)
    [timer] = set(threading.enumerate()) - before
    silence.cancel()
    timer.join(DEADLINE_S)
    assert not timer.is_alive()
    assert told == []
