"""Training that does not go on from the round's model is told, or refused with a way on."""

from pathlib import Path

import numpy as np
import pytest
from roost.train.diagnostics.repeat_detection import RepeatDetector

from .device import ScriptTask, run

pytestmark = pytest.mark.extra

FIT = """
import numpy as np
import roost.train as fl
from sklearn.cluster import KMeans
from sklearn.ensemble import HistGradientBoostingClassifier, RandomForestClassifier
from sklearn.linear_model import LogisticRegression, Ridge, SGDClassifier
from sklearn.model_selection import GridSearchCV
from sklearn.pipeline import make_pipeline
from sklearn.svm import SVC, LinearSVC

x = np.random.default_rng(0).normal(size=(40, 3))
y = x[:, 0] > 0
model = {}
with fl.round(model, samples=40):
    model.fit(x, y)
"""


@pytest.mark.parametrize(
    ("model", "way"),
    [
        ("KMeans(3)", "pass its centres"),
        ("GridSearchCV(SGDClassifier(), {'alpha': [0.1, 0.01]})", "search locally first"),
        ("RandomForestClassifier(2)", "by voting"),
        ("HistGradientBoostingClassifier(max_iter=2)", "by voting"),
        ("SVC(kernel='linear')", "SGDClassifier(loss='hinge')"),
        ("make_pipeline(LogisticRegression())", "pass model[-1]"),
        ("LogisticRegression(solver='liblinear')", "use solver='lbfgs'"),
    ],
)
def test_unsupported_estimator_traceback_omits_roost_frames(
    tmp_path: Path, model: str, way: str
) -> None:
    script = tmp_path / "train.py"
    script.write_text(FIT.format(model))
    traceback = run(script, ScriptTask(tmp_path / "t")).stderr.splitlines()
    lines = [line for line in traceback if line.strip(" ~^")]  # Python 3.13 underlines the call.
    assert len(lines) == 4
    assert lines[2] == "    model.fit(x, y)"
    assert way in lines[3]


@pytest.mark.parametrize(("model", "is_told"), [("Ridge()", True), ("LogisticRegression()", False)])
def test_estimator_without_warm_start_gets_a_warning(
    tmp_path: Path, model: str, is_told: bool
) -> None:
    script = tmp_path / "train.py"
    script.write_text(FIT.format(model))
    base = {"layers.0.weight": np.ones((1, 3), np.float32), "layers.0.bias": np.ones(1, np.float32)}
    done = run(script, ScriptTask(tmp_path / "t", base))
    assert done.returncode == 0, done.stderr
    assert ("restarts at each fit" in done.stdout) == is_told


def test_identical_result_from_a_different_base_model_gets_a_warning(tmp_path: Path) -> None:
    script = tmp_path / "train.py"
    text = "import numpy as np\nimport roost.train as fl\nmodel = {'w': np.zeros(2)}\n"
    script.write_text(f"{text}with fl.round(model, samples=1):\n    model['w'][:] = 7\n")
    said = []
    for n, number in enumerate((1, 1, 2)):
        done = run(script, ScriptTask(tmp_path / f"t{n}", {"w": np.full(2, float(n))}, number))
        said.append("instead of continuing from the global model" in done.stdout)
    assert said == [False, False, True]


def test_identical_result_from_the_same_base_model_is_not_flagged(tmp_path: Path) -> None:
    """The same version is trained again after a failed round."""
    repeats = RepeatDetector(tmp_path / "last", "fl/models/m_v1")
    assert not repeats.record_and_compare({"w": np.ones(3)})
    assert not repeats.record_and_compare({"w": np.ones(3)})
    assert RepeatDetector(tmp_path / "last", "fl/models/m_v2").record_and_compare({"w": np.ones(3)})
