"""A recorded model from `roost stats glm --publish` keeps its predictions, and imputes nothing."""

import math
from pathlib import Path

import pytest
from roost.modeling.inference import predict_one
from roost.protocol.round.formats.model import parse_model
from roost.stats.classification import Classifier
from roost.tables import TableError

MODEL = parse_model((Path(__file__).parent / "regression_models/1.safetensors").read_bytes())
ROW = {"age": 50, "ward": "west"}
LOG_ODDS = 0.2103842
"""The prediction of statsmodels for `ROW`."""


def test_recorded_model_gives_the_fitted_probability():
    risk = predict_one(MODEL, ROW).probabilities["1"]
    assert math.log(risk / (1 - risk)) == pytest.approx(LOG_ODDS, abs=1e-5)
    assert Classifier.from_metadata("fl/models/risk_v0", MODEL.metadata).is_regression


@pytest.mark.parametrize("name", ROW)
def test_recorded_model_requires_its_inputs(name):
    with pytest.raises(TableError, match=name):
        predict_one(MODEL, ROW | {name: None})
