"""The stored state of the objects in `keep` opens in every later release.

Never change a recording. ``python -m tests.upgrade.test_kept_objects 2`` records a new format.
"""

import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import pytest

from tests.train.device import PROPLET
from tests.train.in_process import run_round
from tests.train.test_kept_objects import Client, tasks_of

FOLDER = Path(__file__).parent / "kept_objects"
FILE = Path(PROPLET, "m.safetensors")


def run(task):
    """Run a round in which all of the script's state stays on the device."""
    client = Client()
    keep = [client.net, client.offset, client.optimizer, client.scheduler, client.scaler]
    run_round(task, {"w": np.zeros(1)}, client.train, keep=[*keep, client.generators])
    return client


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*")), ids=lambda path: path.stem)
def test_a_script_continues_from_the_recorded_round(file, tmp_path):
    """CSTATE-001."""
    (tmp_path / PROPLET).mkdir()
    shutil.copy(file, tmp_path / FILE)
    _, second = tasks_of(tmp_path, ["counted"] * 2)
    client, reference = run(second), Client()
    reference.train()
    reference.train()
    assert client.scheduler.get_last_lr() == [0.05]
    assert client.generators[1].random() == reference.generators[1].random()
    np.testing.assert_allclose(client.weights()["weight"], reference.weights()["weight"], atol=1e-3)


if __name__ == "__main__":
    with TemporaryDirectory() as scratch:
        run(next(tasks_of(Path(scratch), ["counted"])))
        FOLDER.mkdir(exist_ok=True)
        shutil.copy(scratch / FILE, FOLDER / f"{sys.argv[1]}.safetensors")
