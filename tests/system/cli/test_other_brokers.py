"""The main journey on ejabberd, behind late retained messages, and with small packets."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from roost.chassis.transfer.blobs import file_sha256
from roost.client import connect
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_START
from roost.simulation.digits_data import partition_digits
from roost.site.state_dir import StateDir

from tests import conftest as broker_setup
from tests.conftest import Mosquitto
from tests.support import limited_brokers
from tests.support.cli import GREETER, Roost, up, wasm
from tests.support.ejabberd import running_ejabberd
from tests.support.parts import sample_for_ci
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system

DEVICES = ["proplet-1", "proplet-2", "proplet-3"]
ROUND_TIMEOUT_S = 180
COMMAND_TIMEOUT_S = 180
MODELS = {"medium": "64,600,10", "large": "64,3600,10"}
"""180 kB, which is inline unless packets are small, and 1.08 MB, which is always a blob."""


@dataclass(frozen=True)
class OtherBroker:
    """A broker's URL, and a function that kills the broker and starts it again."""

    url: str
    restart: Callable[[], None]


@pytest.fixture(params=sample_for_ci(["ejabberd", "late retained messages", "128 kB packets"], 3))
def other(
    request: pytest.FixtureRequest,
    make_broker: Callable[..., Mosquitto],
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[OtherBroker]:
    """A broker that differs from the one that Roost sets up."""
    if request.param == "128 kB packets":
        monkeypatch.setattr(
            broker_setup, "CONFIG", broker_setup.CONFIG.replace("4194304", "128000")
        )
    with ExitStack() as stack:
        if request.param == "ejabberd":
            broker = stack.enter_context(running_ejabberd(tmp_path_factory.mktemp("ejabberd")))
        else:
            broker = make_broker()
        url = broker.url
        if request.param == "late retained messages":
            url = stack.enter_context(limited_brokers.late_retained(broker.port))

        def restart() -> None:
            broker.kill()
            broker.start()

        yield OtherBroker(url, restart)


def run_round_with_mosquitto_pub(url: str, round_id: str, model: str, image: str) -> RoundComplete:
    """Request a round as the quickstart does, and return its outcome."""
    request = {
        "round_id": round_id,
        "model_uri": model,
        "task_wasm_image": image,
        "participants": DEVICES,
        "hyperparams": {"epochs": 1, "lr": 0.01, "batch_size": 16},
        "k_of_n": len(DEVICES),
        "timeout_s": ROUND_TIMEOUT_S,
    }
    address = ["-h", "127.0.0.1", "-p", str(urlsplit(url).port), "-V", "5", "-q", "1"]
    if "ROOST_USERNAME" in os.environ:
        address += ["-u", os.environ["ROOST_USERNAME"], "-P", os.environ["ROOST_PASSWORD"]]
    message = ["-t", ROUND_START.template, "-m", json.dumps(request)]
    subprocess.run(["mosquitto_pub", *address, *message], check=True, timeout=DEADLINE_S)
    with BrokerConnection.connect(url) as connection:
        topic = ROUND_COMPLETE.format(round_id=round_id)
        return RoundComplete.decode(connection.fetch(topic, ROUND_TIMEOUT_S + DEADLINE_S))


@pytest.mark.skipif(not shutil.which("mosquitto_pub"), reason="SKIPPED LOUDLY: no mosquitto_pub")
def test_rounds_tasks_and_secure_sums_work_across_a_broker_restart(
    other: OtherBroker,
    roost: Roost,
    state: StateDir,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: lost subscriptions, empty lists and a guest that was never published.

    BROKER-062, BLOB-029.
    """
    # A file cannot be a folder, so all blobs pass through the broker, as for remote devices.
    (tmp_path / "file").touch()
    monkeypatch.setenv("ROOST_BLOBS_DIR", str(tmp_path / "file" / "blobs"))
    partition_digits(state, DEVICES, 0)

    def run(*args: object) -> str:
        done = roost(*args, "--timeout", COMMAND_TIMEOUT_S, "--state", state.root)
        assert done.code == 0, done
        return done.out

    def train(name: str) -> None:
        run("round", "start", "--model", name)

    options = ("--proplets", len(DEVICES), "--broker", other.url)
    with up(state, *options) as ready:
        assert (ready["proplets"], ready["missing"]) == (DEVICES, [])
        run("model", "init", "--arch", "mlp", "--layers", "64,16,10")
        first = "fl/models/global_model_v0"
        outcome = run_round_with_mosquitto_pub(other.url, "by-hand", first, ready["image"])
        assert outcome.outcome == "completed", outcome
        run("experiment", "start", "--rounds", 2)
        for name, layers in MODELS.items():
            run("model", "init", "--model", name, "--arch", "mlp", "--layers", layers)
            train(name)
        run("image", "push", app := wasm(tmp_path, GREETER.replace("CODE", "0")))
        assert "hi" in run("task", "run", f"blob:operator/{file_sha256(app)}")
        run("round", "start", "--model", "medium", "--update-type", "sum")
    other.restart()
    with up(state, *options):
        train("medium")
        train("large")
        client = connect(other.url)
        assert [proplet.name for proplet in client.proplets() if proplet.online] == DEVICES
        run("model", "pull", "--model", "medium", "-o", tmp_path / "medium.safetensors")
