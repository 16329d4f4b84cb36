"""A recorded tree model keeps its predictions.

``python -m tests.upgrade.test_tree_models 1`` records one.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.boosting.constraints import inherit_constraints
from roost.modeling.inference import predict_record
from roost.protocol.round.formats.model import encode_model, parse_model

from tests.client_wasm.test_serving import serve
from tests.support.tree_models import OUTPUTS, expected_outputs, random_rows, random_trees

FOLDER = Path(__file__).parent / "tree_models"
CONSTRAINTS = {
    "monotone_constraints": '{"directions": {"heat": 1, "oil": -1}, "positive_class": "worn"}'
}
"""The metadata of a constrained model. Never change this record."""


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.safetensors")), ids=lambda path: path.stem)
def test_recorded_trees_predict_the_same_in_python_and_in_the_guest(path):
    """MODEL-130, MODEL-131."""
    model = parse_model(path.read_bytes())
    rows, risks = zip(*json.loads(path.with_suffix(".json").read_text()), strict=True)
    for answers in ([predict_record(model, row) for row in rows], serve(model, rows)):
        predicted = [answer["probability of state = broken"] for answer in answers]
        assert predicted == pytest.approx(risks, rel=1e-3)


@pytest.mark.parametrize(("positive_class", "sign"), [("worn", 1), ("ok", -1)])
def test_recorded_constraints_are_inherited(positive_class, sign):
    """BOOST-012."""
    base = {"schema": '{"output": {"classes": ["ok", "worn"]}}', "positive_class": positive_class}
    inherited = inherit_constraints({}, CONSTRAINTS, base)
    assert inherited == {"monotone_constraints": {"heat": sign, "oil": -sign}}


if __name__ == "__main__":
    trees, sample = random_trees(OUTPUTS["multiclass"], rounds=2), random_rows(12)
    expected = expected_outputs(trees, OUTPUTS["multiclass"], sample)[:, -1].tolist()
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.safetensors").write_bytes(encode_model(trees))
    (FOLDER / f"{sys.argv[1]}.json").write_text(
        json.dumps([*zip(sample, expected, strict=True)]) + "\n"
    )
