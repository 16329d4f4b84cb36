"""A recorded version from `roost model configure` keeps its positive class and threshold.

``python -m tests.upgrade.test_decision_rules 1`` records one.
"""

import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.client.ids import generate_id
from roost.modeling.inference import predict_record, with_decision_rule
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.protocol.round.formats.model_label import ModelLabel, read_label, with_label
from roost.protocol.round.publish_ids import CONFIGURE, is_configure_publish_id

from tests.client.test_decision_rules import classifier
from tests.client_wasm.test_serving import serve

FOLDER = Path(__file__).parent / "decision_rules"
RECORDED = pytest.mark.parametrize("path", sorted(FOLDER.iterdir()), ids=lambda path: path.stem)
ROWS = [{"age": 0}, {"age": 1}]


def record():
    model = with_decision_rule(classifier(), "died", 0.04)
    label = ModelLabel(name="pumps", version=1, parent=0, publish_id=generate_id(CONFIGURE))
    return encode_model(replace(model, metadata=with_label(model.form, model.metadata, label)))


@RECORDED
def test_recorded_rule_decides_in_python_and_in_the_guest(path):
    """MODEL-120, MODEL-121. Both rows more probably survive."""
    model = parse_model(path.read_bytes())
    served = serve(replace(model, metadata=model.metadata | {"version": "0"}), ROWS)
    for answers in ([predict_record(model, row) for row in ROWS], served):
        assert [answer["predicted outcome"] for answer in answers] == ["survived", "died"]
        risks = [answer["probability of outcome = died"] for answer in answers]
        assert risks == pytest.approx([0.01799, 0.04743], abs=1e-4)


@RECORDED
def test_recorded_version_is_recognized_as_configured(path):
    """MODEL-122."""
    model = parse_model(path.read_bytes())
    assert is_configure_publish_id(read_label(model.form, model.metadata).publish_id)


if __name__ == "__main__":
    (FOLDER / f"{sys.argv[1]}.safetensors").write_bytes(record())
