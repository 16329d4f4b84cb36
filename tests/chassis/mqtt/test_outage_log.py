"""The log of a process that cannot reach its broker (WIRE-092)."""

import os
import random
import socket
import threading

import pytest
from roost.chassis.logs import set_level
from roost.chassis.mqtt.outage_log import REPEAT_AFTER_S, OutageLog
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from structlog.testing import capture_logs

from tests.architecture.test_acl_suffices import await_log_text
from tests.support.processes import start_service
from tests.support.waiting import DEADLINE_S


def test_each_kind_of_error_is_repeated_rarely_and_the_recovery_is_logged():
    now = 0.0
    set_level("info")
    with capture_logs() as entries:
        outages = OutageLog("p1", "roost.example:1883", lambda: now)
        outages.record_success()
        for error in (ConnectionRefusedError("refused"), socket.gaierror("unknown name")) * 2:
            outages.record_failure(error)
        now += REPEAT_AFTER_S
        outages.record_failure(ConnectionRefusedError("refused"))
        outages.record_success()
        outages.record_failure(ConnectionRefusedError("refused again"))
    shown = [entry for entry in entries if entry["log_level"] != "debug"]
    assert [(e["log_level"], e.get("why") or e["after_s"]) for e in shown] == [
        ("warning", "refused"),
        ("warning", "unknown name"),
        ("warning", "refused"),
        ("info", REPEAT_AFTER_S),
        ("warning", "refused again"),
    ]


def test_stopping_session_does_not_diagnose_its_failed_connection(monkeypatch):
    """Regression: a second slow name lookup outlasted Compose's grace period."""
    lookups, has_begun, is_stopping = [], threading.Event(), threading.Event()

    def fail_slowly(address, **_options):
        lookups.append(address)
        has_begun.set()
        is_stopping.wait(DEADLINE_S)
        raise socket.gaierror("temporary failure")

    monkeypatch.setattr(socket, "create_connection", fail_slowly)
    session = Session(BrokerSettings(broker="mqtts://localhost:8883"), "p1", rng=random.Random(0))
    join = session._client.loop_stop
    monkeypatch.setattr(session._client, "loop_stop", lambda: (is_stopping.set(), join()))
    session.start()
    assert has_begun.wait(DEADLINE_S)
    session.stop()
    assert lookups == [("localhost", 8883)]


@pytest.mark.system
@pytest.mark.parametrize("module", ["model_server", "proplet"])
def test_process_names_the_address_and_the_cause_by_default(broker, tmp_path, module):
    broker.kill()
    settings = {"ROOST_BROKER": broker.url, "ROOST_STATE_DIR": str(tmp_path / "state")}
    settings |= {"ROOST_PROPLET_ID": "p1", "ROOST_DATA_DIR": str(tmp_path)}
    process = start_service(f"roost.{module}", os.environ | settings, log := tmp_path / "log")
    try:
        await_log_text("Connection refused", log, process)
        broker.start()
        await_log_text("broker.recovered", log, process)
    finally:
        process.terminate()
        process.wait(DEADLINE_S)
    (line,) = (line for line in log.read_text().splitlines() if "broker.unreachable" in line)
    assert "warning" in line
    assert f"127.0.0.1:{broker.port}" in line
