"""Predictions have class names, words and the series' own units."""

import numpy as np
import pytest
from roost.datasets import DatasetError
from roost.modeling.graph_inference import predict_images, predict_series, predict_texts

from .graphs import bigram, linear
from .test_images import write_images
from .test_series import minute_rows, write


def test_image_predictions_use_class_names(tmp_path):
    files = [write_images(tmp_path, "0.png", "1.png") / f"{n}.png" for n in (0, 1)]
    model = linear((1, 1, 1), (2,), weight=[[0], [510]], bias=[1, 0], classes=["dark", "light"])
    assert [p["class"] for p in predict_images(model, files)] == ["dark", "light"]
    binary = linear((4,), (1,), "bce_with_logits", bias=np.log(3), classes=["no", "yes"])
    assert predict_images(binary, files[:1]) == [
        {"class": "yes", "probabilities": pytest.approx({"yes": 0.75, "no": 0.25})}
    ]
    with pytest.raises(DatasetError, match="takes text, not images"):
        predict_images(bigram(2, np.zeros((5, 5))), files)


def test_next_words_exclude_padding_and_the_unknown_word():
    table = np.zeros((4, 4))
    table[2], table[3] = [9, 9, 0, 1], [9, 9, 1, 0]
    model = bigram(3, table, tokenizer={"type": "vocabulary", "words": ["to", "be"]})
    predictions = predict_texts(model, ["To", "or not to be", "be to"], top=1)
    assert [[*p["probabilities"]] for p in predictions] == [["be"], ["to"], ["be"]]


def test_a_truncated_prompt_is_reported():
    """DATASET-064."""
    model = bigram(3, np.zeros((4, 4)), tokenizer={"type": "vocabulary", "words": ["to", "be"]})
    notes = []
    fits, longer = predict_texts(model, ["not to be", "or not to be"], notes=notes)
    assert "notes" not in fits
    assert longer["notes"] == ["the text was truncated to its last 3 tokens"]
    assert notes == ["texts truncated to their last 3 tokens: 1"]


def test_series_predictions_give_forecasts_in_original_units_and_anomaly_scores(tmp_path):
    file = write(tmp_path, minute_rows(range(3)))
    scaling = {"columns": ["a", "b"], "mean": [0, 100], "scale": [1, 2]}
    forecaster = linear((2, 2), (2, 2), "mse", bias=[1, 2, 3, 4], targets=["b", "a"], **scaling)
    assert predict_series(forecaster, file)[-1] == {
        "time": "2026-03-01 23:52:00",
        "forecast": {"b": [102, 106], "a": [2, 4]},
    }
    scores = predict_series(linear((2,), (2,), "mse", **scaling), file)
    assert [p["anomaly_score"] for p in scores] == [0, 0.625, 2.5]
