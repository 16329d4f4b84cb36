"""A device's stored secrets keep its seeds, and so its held-out split. Recorded files stay.

`seeds/30ccddfa` has the files that 0.4.0 left after training model `m`, and `seeds/1` has those of
a device with secret seeds that has trained model `new`.
"""

import json
import shutil
from pathlib import Path

import pytest
from roost.proplet.runtimes.program.device_secret import SECRET_FILE_NAME, derive_secrets
from roost.train.tasks import LOCAL_BASELINE
from roost.train.trainer import Trainer

from tests.train.device import ScriptTask, warm_script
from tests.train.test_secret_seeds import BASE, SCRIPT

FOLDER = Path(__file__).with_name("seeds")
pytestmark = pytest.mark.extra


def train(state: Path, model: str, number: int, **environ: str) -> list[float]:
    """Return a round's draw before the block, its `fl.seed()` and its draw inside the block."""
    (script := state.parent / "train.py").write_text(SCRIPT)
    env = {"ROUND_ID": f"e:000{number}", "MODEL_URI": f"fl/models/{model}_v{number - 1}"}
    task = ScriptTask(state.parent / f"{model}-{number}", BASE, number, env=env)
    secrets = derive_secrets(state / SECRET_FILE_NAME, "program", "program:program")
    environ |= {**secrets, "ROOST_KEPT": str(state / "kept"), "ROOST_PUBLIC_SEEDS": ""}
    with warm_script(("-m", "roost.train", str(script)), task, **environ) as process:
        process.await_done()
    return task.updated_tensors()["w"].tolist()


def restore(name: str, folder: Path) -> tuple[Path, list[float]]:
    state = shutil.copytree(FOLDER / name, folder / "state")
    return state, json.loads((state / "draws.json").read_text())


def test_model_from_before_the_upgrade_keeps_its_split_but_not_its_noise(tmp_path):
    """SEED-004."""
    state, (split, *noise) = restore("30ccddfa", tmp_path)
    repeated, later = train(state, "m", 1), train(state, "m", 2)
    assert repeated[0] == later[0] == split != train(state, "new", 1)[0]
    assert not {*noise} & {*repeated}


def test_stored_secrets_give_the_recorded_seeds(tmp_path):
    """SEED-005, SEED-007, PROG-016."""
    state, draws = restore("1", tmp_path)
    step = {LOCAL_BASELINE: {"previous": 0, "round": 1, "steps": 0}}
    env = {"ROUND_ID": "e:0001.local", "MODEL_URI": "fl/models/new_v0"}
    task = ScriptTask(tmp_path / "local", BASE, settings=step, args=("evaluate",), env=env)
    secrets = derive_secrets(state / SECRET_FILE_NAME, "program", "program:program")
    environ = {
        **task.environ,
        **secrets,
        "ROOST_KEPT": str(state / "kept"),
        "ROOST_PUBLIC_SEEDS": "",
    }
    assert Trainer(environ).seed() == draws[1]
    assert train(state, "new", 1) == draws
    shutil.rmtree(state / "kept")
    assert train(state, "new", 1) == draws
