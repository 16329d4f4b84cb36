"""Ancestries, client states and adapter names that an earlier release stored stay readable."""

import json
from pathlib import Path

import numpy as np
from pydantic import TypeAdapter
from roost.checkpoints.adapter_names import plan_adapter_file
from roost.coordinator.core.handle import CoordinatorCore
from roost.train.updates.local_tensors import LocalTensors
from roost.train.weights.ancestry import Ancestry
from safetensors.numpy import save_file

from tests.system.faults.leftovers import entities
from tests.upgrade import snapshots

# Device "a" missed the quorum of e:0002. Never change these records.
ANCESTRY = '{"rounds":2,"root":"e:0001","runs":[["e:0002",2]],"uncounted":["ca97811247e7f1ac"]}'
STATES = {
    "m.earlier/1": {"experiment": "e", "round_id": "e:0001", "round_number": "1", "root": "e:0001"},
    "m.safetensors": {
        "experiment": "e",
        "round_id": "e:0002",
        "round_number": "2",
        "root": "e:0001",
        "continues": "true",
    },
}


def test_a_stored_ancestry_selects_the_stored_client_state(tmp_path: Path) -> None:
    """The coordinator's record becomes the label."""
    label = TypeAdapter(CoordinatorCore.kinds["ancestry"]).validate_json(ANCESTRY).encode()
    ancestry = Ancestry.read({"roost_ancestry": label}, 2)
    (tmp_path / "m.earlier").mkdir()
    for number, (name, metadata) in enumerate(STATES.items(), 1):
        save_file({"n": np.array([number])}, tmp_path / name, metadata)
    for device, expected in {"a": 1, "b": 2}.items():
        local = LocalTensors(("n",), tmp_path / "m.safetensors", ancestry=ancestry, device=device)
        assert local.read({"n": np.zeros(1)})["n"].tolist() == [expected]


def test_the_coordinator_writes_the_record_that_devices_read() -> None:
    """`roost.train` cannot import the coordinator, so this record pins both hash functions."""
    first = CoordinatorCore.kinds["ancestry"]().extended("e:0001", "ab", ())
    assert first.extended("e:0002", "b", [("a", "e:0002")]).encode() == ANCESTRY
    assert first.extended("e:0002", "b", [("a", "e:0002.reserve1")]).encode() == ANCESTRY


def test_a_recorded_site_keeps_its_ancestry(tmp_path: Path) -> None:
    """Its coordinator had completed the first round of an experiment."""
    site = json.loads((snapshots.STATES / "8/site.json").read_text(encoding="utf-8"))
    snapshots.restore(site["coordinator"], tmp_path)
    stored = entities(tmp_path, "ancestry")["fl/models/kept_v1"]
    label = TypeAdapter(CoordinatorCore.kinds["ancestry"]).validate_python(stored).encode()
    first = "experiment:0001"
    assert Ancestry.read({"roost_ancestry": label}, 1) == Ancestry(1, first, ((first, 1),))


def test_stored_adapter_names_are_applied() -> None:
    """Null marks a tensor that PEFT computes."""
    names = '{"base_model.vera_A": "base_model.vera_A.medical", "prompt_embeddings": null}'
    plan = plan_adapter_file(["base_model.vera_A.medical"], {"roost.adapter_names": names})
    assert plan == json.loads(names)
