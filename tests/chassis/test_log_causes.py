"""`roost doctor` reads the cause of a logged fault, whatever its wording."""

import errno
import json
import sqlite3
from pathlib import Path

import pytest
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.reasoncodes import ReasonCode
from roost.chassis.log_causes import LogCause
from roost.chassis.mqtt import broker_faults
from roost.chassis.storage import disk_faults
from roost.doctor import log_parser
from structlog.testing import capture_logs


def parsed(**fields: object) -> list[log_parser.LogEntry]:
    """Return a log event as doctor reads it."""
    return log_parser.parse_log([json.dumps({"timestamp": "2026-01-06T02:00:00Z", **fields})])


@pytest.mark.parametrize(
    ("error", "is_full"),
    [
        (OSError(errno.ENOSPC, "x"), True),
        (OSError(errno.EDQUOT, "x"), True),
        (sqlite3.OperationalError("database or disk is full"), True),
        (OSError(errno.EIO, "x"), False),
    ],
)
def test_unwritable_state_is_recognized(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception, is_full: bool
) -> None:
    """The service also knows whether the disk is full, for its telemetry."""
    monkeypatch.setattr(disk_faults, "describe_disk_error", lambda *_: "reworded")
    disk = disk_faults.DiskHealth(tmp_path)
    with capture_logs() as events:
        disk.failed(error)
    assert log_parser.unwritable_since(parsed(**events[0])) is not None
    assert disk.is_full is is_full
    disk.recovered()
    assert not disk.is_full


def test_duplicate_client_id_is_recognized() -> None:
    """The broker reports that another connection took the session over."""
    taken_over = ReasonCode(PacketTypes.DISCONNECT, identifier=broker_faults.TAKEN_OVER)
    fault = broker_faults.BrokerFaultClassifier("roof").on_disconnected(0.0, taken_over)
    assert fault is not None
    assert fault.cause is LogCause.CLIENT_ID_TAKEN
    assert log_parser.find_duplicate_client(
        parsed(event="service.failed", why="reworded", cause=fault.cause)
    )
    assert not log_parser.find_duplicate_client(parsed(event="service.failed", why="reworded"))
