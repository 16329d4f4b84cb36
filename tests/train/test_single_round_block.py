"""A task is one round: what a script does after its block is lost, and told."""

from pathlib import Path

import numpy as np
import pytest

from .device import ScriptTask, run

pytestmark = pytest.mark.extra

HEAD = "import numpy as np, roost.train as fl\nmodel = {'w': np.zeros(2)}\n"
TRAIN = "with fl.round(model, samples=1):\n    model['w'] += 1\n"
BASE = {"w": np.zeros(2)}


def told(folder: Path, text: str) -> tuple[int, str]:
    """Return how a script ended in a round, and all that it said."""
    script = folder / "train.py"
    script.write_text(HEAD + text)
    done = run(script, ScriptTask(folder / "t", BASE))
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("after", "said"),
    [
        ("print(model['w'])\n", ""),
        ("model['w'] *= 0\n", "changed the model after the round's block"),
        ("other = {'w': np.ones(2)}\n" + TRAIN.replace("model", "other"), "starts a second round"),
    ],
)
def test_model_change_or_second_round_after_the_block_gets_a_warning(
    tmp_path: Path, after: str, said: str
) -> None:
    code, text = told(tmp_path, TRAIN + after)
    assert code == 0, text
    assert said in text
    assert ScriptTask(tmp_path / "t").update().num_samples == 1
    assert ("after the round's block" in text, "second round" in text) == (
        "after the round's block" in said,
        "second round" in said,
    )


@pytest.mark.usefixtures("torch")
@pytest.mark.parametrize(("made", "learned"), [("copy.deepcopy(net)", 5.0), ("Linear(3, 1)", 7.0)])
def test_rebound_model_is_submitted_only_if_its_shapes_match(
    tmp_path: Path, made: str, learned: float
) -> None:
    """Regression: `model = train(model)` submitted the last state, not the returned best."""
    script = tmp_path / "train.py"
    script.write_text(
        "import copy, torch, roost.train as fl\n"
        "from torch.nn import Linear\n"
        "def train(net):\n"
        "    torch.nn.init.constant_(net.weight, 5)\n"
        f"    best = {made}\n"
        "    torch.nn.init.constant_(net.weight, 7)\n"
        "    return best\n"
        "model = Linear(1, 1)\n"
        "with fl.round(model, samples=1):\n"
        "    model = train(model)\n"
    )
    base = {"weight": np.zeros((1, 1), np.float32), "bias": np.zeros(1, np.float32)}
    given = ScriptTask(tmp_path / "t", base)
    done = run(script, given)
    assert done.returncode == 0, done.stderr
    assert given.updated_tensors()["weight"].tolist() == [[learned]]


@pytest.mark.parametrize("more", ["", "model = (model[0] + 1,)"])
def test_rounds_loop_does_not_trigger_the_second_round_warning(tmp_path: Path, more: str) -> None:
    loop = f"model = (np.zeros(2),)\nfor _ in fl.rounds(model, samples=1):\n    pass\n    {more}\n"
    script = tmp_path / "train.py"
    script.write_text(HEAD + loop)
    done = run(script, ScriptTask(tmp_path / "t", {"0": np.zeros(2)}))
    assert done.returncode == 0, done.stderr
    assert "second round" not in done.stdout


def test_exit_inside_the_round_block_fails_the_task(tmp_path: Path) -> None:
    """Regression: the round reported a malformed `round_id` instead."""
    code, text = told(tmp_path, TRAIN.replace("model['w'] += 1", "raise SystemExit(0)"))
    assert code == 1
    assert "without submitting an update" in text.splitlines()[-1]


def test_partial_fit_accepts_a_batch_with_a_missing_class(tmp_path: Path) -> None:
    """The pickled estimator does not depend on Roost."""
    pytest.importorskip("sklearn")
    script = tmp_path / "train.py"
    script.write_text(
        "import pickle, numpy as np, roost.train as fl\n"
        "from sklearn.neural_network import MLPClassifier\n"
        "x, y = np.eye(4), np.arange(4) % 2\n"
        "model = MLPClassifier((3,), random_state=0).partial_fit(x, y, classes=[0, 1])\n"
        "with fl.round(model, samples=4):\n"
        "    model.partial_fit(x[:1], y[:1])\n"
        "print(b'roost' in pickle.dumps(model))\n"
    )
    made = run(script, ScriptTask(tmp_path / "first"))
    assert made.returncode == 0, made.stderr
    done = run(
        script, ScriptTask(tmp_path / "t", ScriptTask(tmp_path / "first").initial_model().tensors)
    )
    assert done.returncode == 0, done.stderr
    assert "False" in done.stdout
