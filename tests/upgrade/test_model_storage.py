"""The model server's retention state, and an upgrade from a release that retained everything."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.storage.serialization import Serializer
from roost.chassis.transfer.blobs import blob_messages
from roost.chassis.transfer.fetcher import publish_all
from roost.client.mqtt.connection import BrokerConnection
from roost.model_server.core.handle import ModelServerCore
from roost.model_server.core.states import served_manifest
from roost.protocol.round.messages import ModelIndex

from tests.coordinator.system_harness import SystemHarness, running_harness, safetensors_model
from tests.support.releases import export_release
from tests.support.waiting import DEADLINE_S

RECORDED = sorted((Path(__file__).parent / "model_storage").glob("*.json"))
MANIFESTS = "blobs/model-server/+/manifest"


def without_new_fields(stored: Any, recorded: Any) -> Any:
    """Drop the fields, at any depth, that were added since the recording."""
    if isinstance(recorded, dict):
        return {name: without_new_fields(stored[name], value) for name, value in recorded.items()}
    if isinstance(recorded, list):
        return [without_new_fields(*pair) for pair in zip(stored, recorded, strict=True)]
    return stored


@pytest.mark.parametrize("recorded", RECORDED, ids=lambda path: path.stem)
def test_recorded_states_are_read_without_loss(recorded: Path) -> None:
    """Every field that was stored is still stored (WIRE-045)."""
    serializer = Serializer(ModelServerCore.kinds, ())
    for kind, body in json.loads(recorded.read_text(encoding="utf-8")).items():
        state = serializer.load_state(kind, json.dumps(body).encode())
        assert (
            without_new_fields(json.loads(serializer.dump_state((kind, ""), state)), body) == body
        )


def publish(stage: SystemHarness, number: int) -> ModelIndex:
    label = {"name": "m", "version": str(number), "publish_id": f"r{number}"}
    parent = {"parent": str(number - 1)} if number else {}
    stage.offer_model(safetensors_model({"w": np.full(300_000, number, "<f4")}, **label, **parent))
    return stage.index(lambda index: index.find(f"fl/models/m_v{number}") is not None)


def await_retained(url: str, index: ModelIndex, numbers: set[int]) -> None:
    """Wait until the broker holds all chunks of these versions, and no others."""
    digests = [version.sha256 for version in index.models["m"].versions]
    levels = [*"01234", "manifest"]
    wanted = {f"blobs/model-server/{digests[n]}/{level}" for n in numbers for level in levels}
    with BrokerConnection.connect(url) as changes:
        changes.subscribe(MANIFESTS, retained=False)
        while True:
            with BrokerConnection.connect(url) as connection:
                topics = {message.topic for message in connection.collect("blobs/model-server/#")}
            if topics == wanted:
                return
            changes.await_message(lambda _: True, DEADLINE_S, f"differences: {topics ^ wanted}")


@pytest.mark.system
def test_an_upgraded_site_keeps_its_chunks_until_it_switches(broker: Any, tmp_path: Path) -> None:
    """Afterwards, a restart clears chunks that the broker got back (MODEL-061, MODEL-064)."""
    release = export_release(tmp_path, "protocol", "chassis", "round-protocol", "model-server")
    small = {"ROOST_RETAINED_MB": "2", "ROOST_KEEP_GB": "0.001"}
    with running_harness(broker.url, tmp_path, "model_server", PYTHONPATH=release) as stage:
        index = [publish(stage, number) for number in range(5)][-1]
        assert not index.on_demand
        stage.kill("model_server")
        stage.launch("model_server", **small)
        index = publish(stage, 5)
        assert (len(index.models["m"].versions), index.retains_all) == (6, True)
        await_retained(broker.url, index, set(range(6)))

        stage.kill("model_server")
        stage.launch("model_server", ROOST_RETAIN_ALL_VERSIONS="false", **small)
        await_retained(broker.url, index, {5})
        assert stage.model("fl/models/m_v1").tensors["w"][0] == 1

        stage.kill("model_server")
        old = index.models["m"].versions[2]
        manifest = served_manifest(old.sha256, None, old.size).model_copy(update={"retained": True})
        file = tmp_path / "model_server" / "models" / "m_v2.safetensors"
        publish_all(stage.session, blob_messages(manifest, file), DEADLINE_S)
        stage.launch("model_server", **small)
        await_retained(broker.url, index, {5})
