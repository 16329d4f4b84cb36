"""A recorded model with a log link keeps its predictions (MODEL-140).

``python -m tests.upgrade.test_log_links 1`` records one.
"""

import json
import sys
from pathlib import Path

import pytest
from roost.modeling.inference import predict_record
from roost.protocol.round.formats.model import encode_model, parse_model

from tests.client_wasm.test_log_link import RATES, ROWS, TREES
from tests.client_wasm.test_serving import serve

FOLDER = Path(__file__).parent / "log_links"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.safetensors")), ids=lambda path: path.stem)
def test_recorded_model_predicts_the_same_in_python_and_in_the_guest(path):
    model = parse_model(path.read_bytes())
    rows, claims = zip(*json.loads(path.with_suffix(".json").read_text()), strict=True)
    for answers in ([predict_record(model, row) for row in rows], serve(model, rows)):
        assert [answer["predicted claims"] for answer in answers] == pytest.approx(claims, rel=1e-4)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.safetensors").write_bytes(encode_model(TREES))
    expected = [(row, row["years"] * rate) for row, rate in zip(ROWS[:8], RATES, strict=False)]
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(expected) + "\n")
