"""The files and pending effects that the services store for large models are still understood.

``python -m tests.upgrade.test_large_model_files 1`` records today's.
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.chassis.storage.serialization import OutboxRow, Serializer
from roost.coordinator.adapters.model_cache import ModelCache, model_file_digest
from roost.coordinator.core import effects as coordinator
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.model.tensor_shapes import BaseModelShapes
from roost.coordinator.core.round.participants import PARTICIPANT, Participant
from roost.model_server.core import effects as model_server
from roost.model_server.core.handle import ModelServerCore
from roost.model_server.core.states import Version, served_manifest
from roost.protocol.round.formats.floats import BF16, round_to, to_floats
from roost.protocol.round.formats.model import encode_safetensors, parse_model
from roost.protocol.round.formats.model_label import ModelLabel, read_label

from tests.coordinator.adapter_harness import AdapterHarness
from tests.coordinator.adapters.test_large_models import HEADER, METRICS, cache, download, encode
from tests.support.tensor_files import quantize_model
from tests.support.updates import pack_update

FOLDER = Path(__file__).parent / "large_model_files"
RECORDED = sorted(FOLDER.glob("*.zip"))
SERIALIZERS = {
    "coordinator": Serializer(CoordinatorCore.kinds, CoordinatorCore.effects),
    "model-server": Serializer(ModelServerCore.kinds, ModelServerCore.effects),
}
A, B = "aa" * 32, "bb" * 32


def constant(value: float) -> dict[str, Any]:
    """Return BF16 tensors that are too large to be sent inline."""
    return {"w": round_to(np.full(600_000, value), BF16)}


def example_effects() -> dict[str, list[Any]]:
    """Return the effects that large models added or extended, by service."""
    copy = served_manifest(B, A, 2_000_000)
    version = Version(
        "m", 1, "fl/models/m_v1", A, A, 8_000_000, "safetensors", 0, "r", quantized=copy
    )
    return {
        "coordinator": [
            coordinator.CancelFetches("r"),
            coordinator.FetchUpdate("r", "a", copy),
            coordinator.PublishModel("r", "m", 1, 0, A, binary=True, metrics={}, on_demand=True),
            coordinator.Tidy(("r",), (A,), 1.0, None, (A, B), (B,)),
        ],
        "model-server": [
            model_server.Release(version, retained=True),
            model_server.OfferBlob(version, quantized=True),
            model_server.WithdrawBlob(copy),
            model_server.PublishManifest(version.topic, version.manifest),
            model_server.Verify(version),
            model_server.Quantize(version),
            model_server.PublishCopy(version, "file", retained=True),
            model_server.Refresh(
                (version,), "{}", blobs=True, retained=(A,), stale=("fl/models/I8/m_v0",)
            ),
        ],
    }


def record(folder: Path, archive: Path) -> None:
    """Record a coordinator's folder with updates of 1, 2 and 3, and their labelled mean."""
    harness = AdapterHarness(folder)
    quantized = bytes(quantize_model(encode_safetensors(constant(3), {})))
    payloads = [
        encode(constant(1)),
        encode(constant(2), plain=False),
        pack_update(HEADER, METRICS, quantized),
    ]
    updates = [harness.spool.store_update_file("r", "a", download(harness, p)) for p in payloads]
    paths = [harness.spool.path(update.spool) for update in updates]
    mean = harness.models.aggregate(
        cache(harness.models, constant(0)), paths, [1, 1, 1], "r"
    ).digest
    harness.models.stage_for_publishing(mean, "r", ModelLabel(version=1, parent=0, publish_id="r"))
    states = {
        PARTICIPANT: Participant(held=updates[0]),
        "shapes": BaseModelShapes(updates[0].tensors, ("w",)),
    }
    rows = [
        (service, SERIALIZERS[service].dump_effect(effect))
        for service, effects in example_effects().items()
        for effect in effects
    ]
    stored = {
        "mean": mean,
        "states": {
            kind: json.loads(SERIALIZERS["coordinator"].dump_state((kind, ""), state))
            for kind, state in states.items()
        },
        "effects": [(service, row.kind, json.loads(row.body)) for service, row in rows if row],
    }
    (folder / "stored.json").write_text(json.dumps(stored, indent=1), encoding="utf-8")
    shutil.make_archive(str(archive), "zip", folder)


@pytest.fixture(params=RECORDED, ids=lambda path: path.stem)
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    """Unpack a recording into `tmp_path`, and return its states and effects."""
    shutil.unpack_archive(request.param, tmp_path)
    return json.loads((tmp_path / "stored.json").read_text(encoding="utf-8"))


def is_contained(old: Any, new: Any) -> bool:
    """Return whether a JSON value equals another, except for added fields."""
    if isinstance(old, dict):
        return all(name in new and is_contained(value, new[name]) for name, value in old.items())
    if isinstance(old, list):
        return len(old) == len(new) and all(map(is_contained, old, new))
    return bool(old == new)


def test_states_and_effects_are_read_without_loss(stored: Any) -> None:
    """Every field that was stored is still stored (WIRE-045)."""
    serializer = SERIALIZERS["coordinator"]
    for kind, body in stored["states"].items():
        state = serializer.load_state(kind, json.dumps(body).encode())
        assert is_contained(body, json.loads(serializer.dump_state((kind, ""), state)))
    for service, kind, body in stored["effects"]:
        serializer = SERIALIZERS[service]
        effect = serializer.load_effect(OutboxRow(kind, json.dumps(body).encode()))
        row = serializer.dump_effect(effect)
        assert row is not None
        assert is_contained(body, json.loads(row.body))


def test_a_cached_aggregate_is_published_and_recomputed(stored: Any, tmp_path: Path) -> None:
    """The updates are a plain BF16 file, and BF16 and I8 in MessagePack (WIRE-045)."""
    models, mean = ModelCache(tmp_path / "models"), stored["mean"]
    label = ModelLabel(version=2, parent=0, publish_id="r")
    staged = models.stage_for_publishing(mean, "r", label)
    model = parse_model(staged.read_bytes())
    assert (model_file_digest(staged), read_label(model.form, model.metadata)) == (mean, label)
    assert (to_floats(model.tensors["w"]) == 2).all()
    updates = sorted((tmp_path / "spool" / "r").iterdir())
    assert models.aggregate(mean, updates, [1, 1, 1], "again").digest == mean


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(Path(scratch), FOLDER / sys.argv[1])
