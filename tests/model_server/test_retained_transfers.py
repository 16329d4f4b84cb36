"""A device that announces no `transfer` trains a model that is otherwise only served on demand."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from roost.client import NotFound, connect
from roost.client.models import find_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.defaults import default_image
from roost.protocol.round.messages import RoundComplete
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_EVALUATE, ROUND_START
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.simulation.digits_data import partition_digits
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir
from roost.wire.topic import Topic

from tests.support.cli import Roost, roost, up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S

__all__ = ["roost"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is missing"),
]
MANIFESTS = "blobs/model-server/+/manifest"
WITHOUT_TRANSFER = """
import runpy
from roost.protocol.task import protocol_versions as versions
versions.supported_protocols = lambda: {versions.NAME: versions.VERSION}
runpy.run_module("roost.proplet", run_name="__main__")
"""


@contextmanager
def proplet_without_transfer(url: str, state: StateDir) -> Iterator[None]:
    env = {
        **os.environ,
        "ROOST_BROKER": url,
        "ROOST_PROPLET_ID": "old",
        "ROOST_STATE_DIR": str(state.root / "old-state"),
        "ROOST_DATA_DIR": str(state.root / "proplets" / "old" / "data"),
    }
    with BrokerConnection.connect(url) as connection:
        connection.subscribe("proplets/old/presence")
        with Process([sys.executable, "-c", WITHOUT_TRANSFER], env=env) as process:
            try:
                message = connection.await_message(lambda _: True, DEADLINE_S, "no presence")
                presence = Presence.decode(message.payload)
                assert presence.status is PresenceStatus.ONLINE
                assert not presence.supports_on_demand
                yield
            finally:
                process.terminate()


def retained_topics(url: str) -> list[str]:
    """Return the last level of each topic that is retained under the model server's blobs."""
    with BrokerConnection.connect(url) as connection:
        retained = connection.collect("blobs/model-server/#")
    return [message.topic.rpartition("/")[2] for message in retained]


def await_cleared(connection: BrokerConnection, url: str) -> None:
    while retained_topics(url):
        connection.await_message(lambda message: not message.payload, DEADLINE_S, "not cleared")


def peak_retained(connection: BrokerConnection, blobs: int) -> int:
    """Wait until this many blobs were retained and cleared, and return the most at one time."""
    held, seen, peak = set[str](), set[str](), 0
    while held or len(seen) < blobs:
        message = connection.await_message(lambda _: True, DEADLINE_S, f"still retained: {held}")
        (held.add if message.payload else held.discard)(message.topic)
        seen.add(message.topic)
        peak = max(peak, len(held))
    return peak


def run_plain_round(url: str, start: Topic, model_uri: str) -> str:
    """Request a round on the released proplet as `mosquitto_pub` would, and return its outcome."""
    round_id = start.template.rpartition("/")[2]
    request = {
        "round_id": round_id,
        "model_uri": model_uri,
        "task_wasm_image": default_image(),
        "participants": ["old"],
        "k_of_n": 1,
        "hyperparams": {"epochs": 1},
    }
    with BrokerConnection.connect(url) as connection:
        connection.subscribe(ROUND_COMPLETE.format(round_id=round_id))
        connection.publish(start.template, json.dumps(request).encode())
        outcome = connection.await_message(lambda _: True, DEADLINE_S, f"no outcome of {round_id}")
    return RoundComplete.decode(outcome.payload).outcome


def test_a_device_without_transfer_trains_and_the_model_can_be_deleted(
    roost: Roost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Chunks exist only while they are needed (MODEL-062, MODEL-063, MODEL-071, MODEL-073)."""
    monkeypatch.setenv("ROOST_RETAINED_MB", "0")
    state, devices = StateDir.at(tmp_path / "site"), StateDir.at(tmp_path / "devices")
    partition_digits(state, ["proplet-1"], 0)
    partition_digits(devices, ["old"], 0)
    at, port = ["--state", state.root], free_port()
    url = f"mqtt://127.0.0.1:{port}"
    options = ["--proplets", 1, "--port", port, "--broker", "mosquitto", "--dashboard-port", 0]

    def run(*args: object) -> str:
        result = roost(*args, *at)
        assert result.code == 0, result
        return result.out

    with up(state, *options), BrokerConnection.connect(url) as connection:
        init = ["model", "init", "--arch", "mlp", "--layers", "64,3600,10"]
        run(*init)
        assert retained_topics(url) == []
        connection.subscribe(MANIFESTS)
        with proplet_without_transfer(url, devices):
            both = ["--on", "proplet-1,old", "-k", 2, "--hyperparams", '{"epochs":1}']
            run("experiment", "start", "--rounds", 2, *both)
            assert peak_retained(connection, blobs=2) == 1
            for start in (ROUND_EVALUATE, ROUND_START):
                assert run_plain_round(url, start, "fl/models/global_model_v2") == "completed"
                assert peak_retained(connection, blobs=1) == 1

        sha256 = find_version(connection, "global_model", "2").sha256
        last_chunk = f"blobs/model-server/{sha256}/4"
        connection.subscribe(last_chunk)
        run("model", "retain", "2")
        connection.await_message(
            lambda message: message.topic == last_chunk and bool(message.payload),
            DEADLINE_S,
            "no chunks",
        )
        assert retained_topics(url) == [*"01234", "manifest"]

        assert "confirm with --yes" in roost("model", "remove", "global_model", *at).err
        assert "latest version" in roost("model", "remove", "global_model", 3, "--yes", *at).err
        models = connect(url).models
        assert models.retain(0, seconds=0).version == 0
        assert models.delete("global_model", [1]) == 1
        with pytest.raises(NotFound, match="has no version 1"):
            models.delete("global_model", [1])
        assert "deleted 3 versions" in run("model", "remove", "global_model", "--yes")
        await_cleared(connection, url)
        run("model", "init", "--arch", "mlp", "--layers", "64,16,10")
        run("round", "start", "--on", "proplet-1", "-k", 1)
        large = [
            path
            for folder in ("model-server", "coordinator", "blobs")
            for path in (state.root / folder).rglob("*")
            if path.is_file() and path.stat().st_size > 1_000_000 and "sqlite" not in path.name
        ]
        assert large == []
