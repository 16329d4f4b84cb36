"""Optional fields keep their stored values, which the recorded states of whole services lack."""

import json
from pathlib import Path

import pytest
from pydantic import TypeAdapter
from roost.chassis.storage.serialization import Serializer
from roost.coordinator.core.effects import ExtendModel, PublishModel
from roost.coordinator.core.experiment.promotion_state import Measurement
from roost.coordinator.core.experiment.state import DeviceHistory, TableCheck
from roost.coordinator.core.handle import CoordinatorCore
from roost.coordinator.core.model.state import ModelPublication
from roost.manager.core.handle import ManagerCore
from roost.protocol.round.messages import ExperimentStart

# Never change these records.
RATES = {
    "flagged_rate": {"printed": 40, "errors": 30, "high_since": 1800000000.0},
    "warning_rate": {"printed": 40, "errors": 1, "high_since": None},
}
ENDED_REQUEST = {"task_id": "t", "image": "file:x", "proplet": "a", "mounts": ["cohort", "x?"]}
PUBLICATION = {
    "publish_id": "e:0001", "name": "m", "version": 1, "parent": 0, "digest": "d", "binary": True,
    "analyst": "ada",
}  # fmt: skip
PARTS = [
    (DeviceHistory, {"unmasked_sums": [["a", "b", "c"], ["a", "b", "d"]]}),
    (TableCheck, {"training": {}, "check_id": "extend-1", "name": "surveying", "repeats": 2}),
    (ModelPublication, PUBLICATION),
    (PublishModel, PUBLICATION),
    (ExtendModel, {
        "check_id": "extend-1", "model_uri": "fl/models/m_v0", "digest": "d", "sha256": "s",
        "surveys": ["{}"], "has_all_devices": False,
    }),
    (Measurement, {
        "objective": "accuracy", "data": "d", "score": {
            "version": 1, "value": 0.9, "samples": 70, "round_id": "e:0001",
            "baseline_accuracy": 0.6,
        },
    }),
    (ExperimentStart, {
        "experiment_id": "e", "rounds": 2, "model_uri": "fl/models/m_v0", "participants": ["a"],
        "task_wasm_image": "file:x", "k_of_n": 1, "timeout_s": 300.0,
        "recipe": ["clipping", "equal_steps", "scaffold"],
    }),
]  # fmt: skip


def select(stored, record):
    """Return the parts of a stored value that a record has, at any depth."""
    if not isinstance(record, dict):
        return stored
    return {name: select(stored[name], value) for name, value in record.items()}


@pytest.mark.parametrize(("type_", "record"), PARTS, ids=[type_.__name__ for type_, _ in PARTS])
def test_recorded_part_of_a_state_or_an_effect_loses_no_field(type_, record):
    """WIRE-045."""
    adapter = TypeAdapter(type_)
    stored = json.loads(adapter.dump_json(adapter.validate_json(json.dumps(record))))
    assert select(stored, record) == record


@pytest.mark.parametrize(
    ("core", "kind", "fields"),
    [
        (ManagerCore, "task", RATES),
        (ManagerCore, "ended", {"request": ENDED_REQUEST}),
        (CoordinatorCore, "fit", {"has_summed": True}),
    ],
    ids=["rates", "mounts", "has_summed"],
)
def test_recorded_state_loses_no_optional_field(core, kind, fields):
    """WIRE-045."""
    folder = Path(__file__).parent
    tasks = json.loads((folder / "follow_ups/1.json").read_bytes())["manager"]
    bodies = {row[0]: row[2] for row in json.loads((folder / "fits/2/states.json").read_bytes())}
    body = tasks[0][2] if core is ManagerCore else bodies[kind]
    serializer = Serializer(core.kinds, ())
    state = serializer.load_state(kind, json.dumps(body | fields).encode())
    assert select(json.loads(serializer.dump_state((kind, "t"), state)), fields) == fields
