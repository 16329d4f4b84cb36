"""A new model type works once it is registered, without a change to any other module."""

import sys

import numpy as np
import pytest
from roost.client import UsageError, connect
from roost.modeling.runtimes.base import ModelRuntime
from roost.modeling.runtimes.registry import RUNTIMES
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.model_types.base import ModelType, TypeConflict
from roost.protocol.round.model_types.registry import MODEL_TYPES

from specs.generate.generated import all_parts
from specs.generate.pages import fill
from tests.architecture.task_side import ROOT
from tests.client.test_request_parity import front_ends, site
from tests.dashboard import messages

__all__ = ["front_ends", "site"]

TRAINER = """
import numpy as np
import roost.train as fl

rows = {"high": [[70], [90]], "low": [[10], [30]]}
model = {"centroids": np.zeros((2, 1), np.float32)}
with fl.round(model, samples=4):
    model["centroids"][:] = [np.mean(rows[name], axis=0) for name in sorted(rows)]
"""
"""The type's arithmetic on a device, because the built-in guest does not know the type."""


class Centroids(ModelType):
    """A classifier that predicts the class with the nearest mean."""

    name = "centroids"
    title = "nearest centroids"
    origin = "`--arch centroids`"
    is_table_choice = True
    conflicts = (TypeConflict((Feature.TOP_K,), "a mean has no small changes to omit"),)


class CentroidRuntime(ModelRuntime):
    """The operations on one mean per class, in the inputs' own units."""

    model_type = Centroids()

    def init_tensors(self, schema, *_):
        """Place every mean at the origin."""
        return {"centroids": np.zeros(schema.sizes[::-1], np.float32)}

    def adapt_schema(self, schema):
        """Leave the inputs unscaled."""
        return schema.for_trees()

    def score_rows(self, model, x):
        """Return the negative distance from each mean."""
        return -np.linalg.norm(x[:, None] - model.tensors["centroids"], axis=2)


@pytest.fixture(autouse=True)
def _registered():
    MODEL_TYPES.append(CentroidRuntime.model_type)
    RUNTIMES.append(CentroidRuntime())
    yield
    MODEL_TYPES.pop()
    RUNTIMES.pop()


def test_a_new_type_appears_on_the_compatibility_page():
    """COMPAT-006."""
    page = fill((ROOT / "docs/reference/compatibility.md").read_text("utf-8"), all_parts())
    assert "| nearest centroids | `centroids` | `--arch centroids` |" in page
    assert "| nearest centroids + top-k sparsification | a mean has no small changes" in page


def test_an_experiment_builds_a_missing_model_of_the_new_type(front_ends, monkeypatch):
    def stop_at_build(*_, architecture, **__):
        raise UsageError(f"building {architecture}")

    monkeypatch.setattr("roost.client.tabular.model_builder.publish_tabular_model", stop_at_build)
    front_ends.harness.publish(messages.presence("a", mounts=("levels",)))
    with pytest.raises(UsageError, match="building centroids"):
        front_ends.sdk.experiments.start(data="levels", arch="centroids", participants=["a"])


@pytest.mark.system
def test_a_new_type_is_created_trained_and_run_and_its_conflicts_hold(running, roost, tmp_path):
    """COMPAT-006."""
    tmp_path.chmod(0o755)
    (tmp_path / "train.py").write_text(TRAINER)
    (table := tmp_path / "levels.csv").write_text(
        "level,state\n" + "".join(f"{n},{'high' if n > 50 else 'low'}\n" for n in range(1, 100, 2))
    )
    allowed = roost("program", "allow", "levels", *running.at, "--", sys.executable, "train.py")
    assert allowed.code == 0, allowed.err
    client = connect(state=running.state.root)
    client.models.init(table, label="state", name="levels", arch="centroids")

    request = "experiment", "start", "--program", "levels", "--on", "proplet-1", *running.at
    refused = roost(*request, "--update-type", "topk:0.5")
    trained = roost(*request, "--rounds", 1)

    assert refused.code == UsageError.exit_code
    assert "cannot combine nearest centroids with top-k sparsification" in refused.err
    assert trained.code == 0, trained.err
    predictions = client.models.predict(table, name="levels")
    assert [prediction.value for prediction in predictions] == ["low"] * 25 + ["high"] * 25
