"""`roost.supervisor.readiness`: what it tells after the first look, when something changes."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

import pytest
from roost.client.mqtt.connection import OPERATOR, BrokerConnection
from roost.client.mqtt.reachability import is_port_open
from roost.client_wasm.images import PREVIOUS_TRAINING_DIGEST
from roost.protocol.round.messages import CoordinatorState, ModelIndex
from roost.protocol.round.topics import COORDINATOR_STATE, MODEL_INDEX
from roost.protocol.task.topics import WORKLOADS_STATE
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.supervisor.processes.child_process import REPORT_FD
from roost.supervisor.readiness import IMAGES_VARIABLE, PROPLETS_VARIABLE
from roost.wire.blob import BLOB_MANIFEST

from tests.conftest import Mosquitto
from tests.support.enrolled_devices import command
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system


@contextmanager
def readiness(broker: BrokerLaunchPlan, images: Path) -> Iterator[IO[str]]:
    """Run it without a Roost around it, and give what it reports."""
    read_end, write_end = os.pipe()
    env = {
        **os.environ, "ROOST_BROKER": broker.url, IMAGES_VARIABLE: str(images),
        PROPLETS_VARIABLE: "",
        REPORT_FD: str(write_end),
    }  # fmt: skip
    argv = [sys.executable, "-m", "roost.cli.desk"]  # its earlier name, which installed units have
    with Process(argv, env=env, pass_fds=[write_end]) as process:
        os.close(write_end)
        ending = threading.Timer(DEADLINE_S, process.kill)
        ending.start()
        try:
            with os.fdopen(read_end) as reports:
                yield reports
        finally:
            ending.cancel()
            process.kill()


def test_the_previous_training_guest_is_offered(broker: BrokerLaunchPlan, tmp_path: Path) -> None:
    """The terms of a device that is one release behind name this guest by its digest."""
    topic = BLOB_MANIFEST.format(owner=OPERATOR, sha256=PREVIOUS_TRAINING_DIGEST)
    with BrokerConnection.connect(broker.url) as wire, readiness(broker, tmp_path):
        assert hashlib.sha256(wire.fetch(topic, DEADLINE_S)).hexdigest() == PREVIOUS_TRAINING_DIGEST


def test_unadopted_models_are_reported_once_even_after_startup(
    broker: BrokerLaunchPlan, tmp_path: Path
) -> None:
    """A busy coordinator may find the models after readiness was reported."""

    def state(*unadopted: str) -> CoordinatorState:
        return CoordinatorState(unadopted=unadopted)

    def say(wire: BrokerConnection, *unadopted: str) -> None:
        wire.publish(COORDINATOR_STATE.template, state(*unadopted), retain=True, expiry_s=None)

    with BrokerConnection.connect(broker.url) as wire:
        wire.publish(WORKLOADS_STATE.template, b"{}", retain=True, expiry_s=None)
        wire.publish(MODEL_INDEX.template, ModelIndex(models={}), retain=True, expiry_s=None)
        say(wire)
        with readiness(broker, tmp_path) as reports:
            ready: dict[str, Any] = json.loads(reports.readline())
            assert (ready["missing"], ready["unadopted"]) == ([], [])
            say(wire, "global_model")
            told = [json.loads(reports.readline())]  # it listens now, if it did not before
            for unadopted in (("global_model",), (), ("global_model", "toy")):
                say(wire, *unadopted)
            told.append(json.loads(reports.readline()))
    assert told == [
        {"event": "unadopted", "models": ["global_model"]},
        {"event": "unadopted", "models": ["global_model", "toy"]},
    ]


@contextmanager
def started_with(url: str, images: Path) -> Iterator[Process[str]]:
    """Run it with JSON logs on a pipe."""
    env = {**os.environ, "ROOST_BROKER": url, IMAGES_VARIABLE: str(images), PROPLETS_VARIABLE: ""}
    argv = [sys.executable, "-m", "roost.cli.readiness"]
    with Process(
        argv, env={**env, "ROOST_LOG_FORMAT": "json"}, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def test_readiness_waits_for_a_broker_that_starts_later(tmp_path):
    broker = Mosquitto(tmp_path)
    with started_with(broker.url, tmp_path) as process:
        outage = json.loads(process.stderr.readline())
        assert (outage["event"], outage["why"]) == ("broker.unreachable", "nothing answers")
        assert outage["broker"] == f"127.0.0.1:{broker.port}"
        events = (json.loads(line)["event"] for line in process.stderr)
        broker.start()
        try:
            assert "broker.recovered" in events
            assert "image.offered" in events
        finally:
            broker.kill()


def test_invalid_broker_url_exits_without_a_traceback(tmp_path):
    with started_with("mqtt://127.0.0.1:port", tmp_path) as process:
        [line] = process.stderr
        assert (process.wait(), line[:7]) == (2, "error: ")


DELAY_JOIN_SERVER = """
import os, sys
if "roost.site.join_server" in sys.orig_argv and not os.path.exists({flag!r}):
    os._exit(1)
"""


@pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed")
@pytest.mark.slow
def test_up_is_not_ready_before_its_join_server(tmp_path):
    """An invitation must work as soon as `roost up --listen` reports that it is ready."""
    flag, port = tmp_path / "may-start", free_port(others=2)
    (tmp_path / "sitecustomize.py").write_text(DELAY_JOIN_SERVER.format(flag=str(flag)))
    options = ["--state", tmp_path / "state", "--proplets", 0, "--port", free_port()]
    options += ["--listen", f"127.0.0.1:{port}"]
    env = {**os.environ, "PYTHONPATH": str(tmp_path)}
    with command("up", "--json", *options, env=env) as process:
        try:
            exits = 0
            while (event := json.loads(process.stdout.readline())).get("event") != "ready":
                exits += event.get("event") == "ended"
                if exits == 4:  # With the restart delays, all other services are up by now.
                    flag.touch()
            assert is_port_open("127.0.0.1", port + 2, DEADLINE_S)
            assert event["missing"] == []
        finally:
            process.terminate()
            process.communicate(timeout=DEADLINE_S)
