"""The files that a training script stores between rounds open in every later release.

Never change a recording. ``python -m tests.upgrade.test_script_state 2`` records a new format.
"""

import sys
from pathlib import Path

import numpy as np
import pytest
from roost.train.updates.local_tensors import LocalTensors
from roost.train.updates.topk import ResidualStore

FOLDER = Path(__file__).parent / "script_state"
ZEROS = {"w": np.zeros(2, np.float32)}

pytestmark = pytest.mark.parametrize("folder", sorted(FOLDER.glob("*")), ids=lambda path: path.name)


def record(folder):
    """Record the state after the round `run:0002`, which trained version 1."""
    residuals = ResidualStore(folder / "m.rest", "fl/models/m_v1", "run:0002", "run:0001")
    residuals.write({"w": np.float32([1, 2])}, {"w": np.float32([3, 4])})
    LocalTensors(("w",), folder / "m.safetensors", "run:0002").write({"w": np.float32([5, 6])})


def test_a_residual_belongs_to_the_lineage_of_its_model(folder):
    def read(version, round_id, publish_id):
        store = ResidualStore(folder / "m.rest", f"fl/models/m_v{version}", round_id, publish_id)
        return store.read(ZEROS)["w"].tolist()

    assert read(2, "run:0003", "run:0002") == [3, 4]
    assert read(1, "run:0003", "run:0001") == [1, 2]
    assert read(2, "other:0003", "other:0002") == [0, 0]


def test_local_tensors_belong_to_their_experiment(folder):
    def read(round_id):
        local = LocalTensors(("w",), folder / "m.safetensors", round_id, is_first_version=True)
        return {name: array.tolist() for name, array in local.read(ZEROS).items()}

    assert read("run:0003") == {"w": [5, 6]}
    assert read("other:0001") == {}


if __name__ == "__main__":
    record(FOLDER / sys.argv[1])
