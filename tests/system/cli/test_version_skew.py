"""A proplet or a client that the server does not support is told so, with the fix."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from roost.client import RoostError, connect
from roost.client.mqtt import connection, server_releases
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.topics import LAUNCH, PRESENCE, STATE

from tests.support.cli import SLEEPER, Roost, RunningRoost, wasm
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system
#: A proplet as it will be one day: all that it does is real but for the number.
FROM_THE_FUTURE = """
import runpy
from roost.protocol.task import protocol_versions
protocol_versions.VERSION = 9
runpy.run_module("roost.proplet", run_name="__main__")
"""


def test_newer_protocol_proplet_is_reported_by_list_doctor_and_task_state(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """TASK-102."""
    instance = running.state.read_instance()
    assert instance is not None
    env = {
        **os.environ,
        "ROOST_BROKER": instance.broker,
        "ROOST_PROPLET_ID": "future",
        "ROOST_STATE_DIR": str(tmp_path / "state"),
        "ROOST_DATA_DIR": str(tmp_path),
    }
    with BrokerConnection.connect(instance.broker) as wire:
        topic = PRESENCE.format(proplet_id="future")
        wire.subscribe(topic)
        command = [sys.executable, "-c", FROM_THE_FUTURE]
        process = Process(command, env=env, stderr=subprocess.DEVNULL)
        try:
            wire.await_message(
                lambda r: Presence.decode(r.payload).status is PresenceStatus.ONLINE,
                DEADLINE_S,
                "absent",
            )
            look(running, roost, tmp_path)
        finally:
            process.terminate()
            process.wait(DEADLINE_S)
            wire.publish(topic, b"", retain=True, expiry_s=None)


def test_client_outside_the_window_is_refused_when_it_connects_and_when_it_sends(
    running: RunningRoost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WIRE-130, WIRE-131."""
    broker = running.state.read_instance().broker
    with BrokerConnection.connect(broker) as wire:
        wire.subscribe(STATE.filter, retained=False)
        request = {"image": "program:x", "proplet": "nobody", "deadline_s": 1}
        with monkeypatch.context() as patch:  # The server was upgraded since the client connected.
            patch.setattr(connection, "VERSION", "0.1.0")
            wire.publish(LAUNCH.template, TaskRequest(task_id="skew-old", **request))
        wire.publish(LAUNCH.template, TaskRequest(task_id="skew-current", **request))
        first = wire.await_message(lambda received: "/skew-" in received.topic, DEADLINE_S, "none")
        assert first.topic == STATE.format(task_id="skew-current")

    monkeypatch.setattr(server_releases, "VERSION", "0.1.0")
    with pytest.raises(RoostError, match=r"this client runs Roost 0\.1\.0, but .*pip install"):
        connect(broker).proplets()


def look(running: RunningRoost, roost: Roost, tmp_path: Path) -> None:
    """Look wherever an operator may look."""
    listed = {row["proplet"]: row for row in roost("device", "list", "--json", *running.at).json}
    assert {name: row["protocol"] for name, row in listed.items()} == {
        "future": 9, "proplet-1": 1, "proplet-2": 1,
    }  # fmt: skip
    (found,) = wait_until(
        lambda: [
            finding
            for finding in roost("doctor", "--json", *running.at).json
            if finding["what"] == "proplet future"
        ],
        "the doctor lists the proplet",
    )
    assert found["level"] == "problem"
    assert "the task protocol, but the server uses version 1. Upgrade the server" in found["found"]
    file = wasm(tmp_path, SLEEPER)
    image = roost("image", "push", file, *running.at).out.strip()
    order = ["task", "run", image, "--id", "t-future", "--on", "future", "--detach"]
    assert roost(*order, "--deadline", "3600", *running.at).code == 0
    said = roost("task", "show", "t-future", *running.at).out
    assert "protocol_version (210): proplet 'future' uses version 9 of the task protocol" in said
    assert "Upgrade the server" in said
    assert roost("task", "stop", "t-future", *running.at).code == 0
