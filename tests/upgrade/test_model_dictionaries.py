"""The recorded metadata of a model with a dictionary keeps its codes and ranges."""

import json
from dataclasses import replace
from pathlib import Path

from roost.modeling.inference import predict_one

from tests.client.test_site_predictions import MODEL


def test_recorded_dictionary_decodes_a_row():
    metadata = json.loads((Path(__file__).parent / "model_dictionaries/1.json").read_text())
    model, notes = replace(MODEL, metadata=metadata), []
    coded = predict_one(model, {"age": 101, "sex": 2}, notes)
    assert coded == predict_one(model, {"age": 101, "sex": "female"})
    assert "'age' is 101 years" in notes[0].text
