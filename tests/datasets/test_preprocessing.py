"""Preprocessing that travels with the model: its tokenizer, resizing and stride."""

import json
from dataclasses import replace

import numpy as np
import pytest
from roost.datasets import (
    DatasetError,
    SeriesOptions,
    import_images,
    import_series,
    import_text,
    prepare_text,
)
from roost.datasets.pretrained_tokenizer import PretrainedTokenizer
from roost.datasets.resizing import Resizing
from roost.modeling.default_hyperparams import with_model_defaults
from roost.modeling.graph_inference import predict_series
from roost.modeling.sample_inference import predict_sample

from tests.support.pretrained import VECTORS, require

from .graphs import bigram, linear, load, run_on, spec

pytestmark = pytest.mark.extra


def declare(model, **changes):
    declared = replace(spec(model), **changes).to_metadata()
    return replace(model, metadata={**model.metadata, **declared})


def text_model(vector, **changes):
    require("tokenizers")
    definition = json.dumps(vector["definition"] | changes)
    tokenizer = PretrainedTokenizer.from_metadata(vector["tokenizer"], definition)
    model = bigram(16, np.zeros((300, 2)), each_position=False, classes=["a", "b"])
    return declare(model, tokenizer=tokenizer)


@pytest.mark.parametrize("vector", VECTORS["texts"], ids=["wordpiece", "bpe"])
def test_text_gets_the_tokens_of_the_shared_vectors(vector):
    """DATASET-060, DATASET-061."""
    model = spec(text_model(vector))
    for text, sample in vector["samples"]:
        assert prepare_text(text, model) == sample


def test_text_imported_for_another_tokenizer_is_rejected(tmp_path):
    """DATASET-042, DATASET-060."""
    model, other = map(text_model, VECTORS["texts"])
    text, sample = VECTORS["texts"][0]["samples"][-1]
    (tmp_path / "in/a").mkdir(parents=True)
    (tmp_path / "in/a/1.txt").write_text(text)
    imported = import_text(tmp_path / "in", tmp_path / "out", spec(model))
    assert load(tmp_path / "out")[0].tolist() == [sample]
    assert "truncated" in imported.notes[0]
    assert run_on(model, tmp_path / "out").code == 0
    assert "has the tokenizer" in run_on(other, tmp_path / "out").stderr


@pytest.mark.parametrize("vector", VECTORS["text_notes"])
def test_a_prediction_reports_truncation_and_a_literal_padding_token(vector):
    """DATASET-064."""
    model = text_model(VECTORS["texts"][vector["tokenizer"]])
    assert predict_sample(model, {"text": vector["text"]}).get("notes", []) == vector["notes"]


def test_an_import_counts_the_texts_with_a_literal_padding_token(tmp_path):
    """DATASET-064."""
    (tmp_path / "in/a").mkdir(parents=True)
    for index, text in enumerate(["a [PAD] [PAD] b", "a", "b [PAD]"]):
        (tmp_path / f"in/a/{index}.txt").write_text(text)
    imported = import_text(tmp_path / "in", tmp_path / "out", spec(text_model(VECTORS["texts"][0])))
    assert "texts from which the model's padding token '[PAD]' was removed: 2" in imported.notes


def test_a_text_of_only_padding_is_refused_with_the_cause():
    with pytest.raises(DatasetError, match="empty after the model's padding token"):
        prepare_text("[PAD]", spec(text_model(VECTORS["texts"][0])))


def test_a_device_that_tokenizes_differently_refuses():
    """DATASET-062."""
    with pytest.raises(DatasetError, match="differently"):
        prepare_text("a", spec(text_model(VECTORS["texts"][0], normalizer=None)))


def test_an_oversized_tokenizer_is_refused():
    """DATASET-063."""
    with pytest.raises(DatasetError, match="above the limit"):
        PretrainedTokenizer.from_definition(json.dumps({"model": "x" * 3_000_000}), [0])


@pytest.mark.parametrize("vector", VECTORS["images"])
def test_images_are_resized_as_the_model_specifies(vector, tmp_path):
    """DATASET-004, DATASET-017."""
    pixels = np.array(vector["rgb"], np.uint8).reshape(vector["height"], vector["width"], 3)
    (tmp_path / "in/a").mkdir(parents=True)
    require("PIL.Image").fromarray(pixels).save(tmp_path / "in/a/1.png")
    plain = linear(vector["shape"], [2], kind="image", classes=["a", "b"])
    model = declare(plain, resize=Resizing(**vector["resize"]))
    import_images(tmp_path / "in", tmp_path / "out", spec(model))
    assert load(tmp_path / "out")[0].ravel().tolist() == vector["sample"]
    assert run_on(model, tmp_path / "out").code == 0
    for other in (plain, declare(plain, resize=Resizing(0.5))):
        assert "import the data again" in run_on(other, tmp_path / "out").stderr


@pytest.mark.parametrize("vector", VECTORS["series"])
def test_a_series_is_cut_with_the_models_stride(vector, tmp_path):
    """DATASET-004, DATASET-029."""
    rows = ("" if row in vector["missing"] else row + 0.5 for row in range(vector["rows"]))
    table, folder = tmp_path / "series.csv", tmp_path / "out"
    table.write_text("v,w\n" + "".join(f"{value},1.5\n" for value in rows))
    plain = linear([vector["window"]], [vector["window"]], "mse", kind="series", columns=["v"])
    model = declare(plain, stride=vector["stride"])
    import_series(table, folder, spec(model))
    assert load(folder)[0][:, 0].astype(int).tolist() == vector["starts"]
    assert run_on(model, folder, "evaluate").code == 0
    for changes in ({"stride": 2}, {"columns": ("w",)}, {"mean": (1.0,), "scale": (2.0,)}):
        assert "import the data again" in run_on(declare(model, **changes), folder).stderr
    options = SeriesOptions(stride=vector["stride"])
    assert predict_series(model, table) == predict_series(plain, table, options=options)
    with pytest.raises(DatasetError, match="omit --stride 1"):
        import_series(table, folder, spec(model), SeriesOptions(stride=1))


def test_the_request_overrides_the_models_hyperparameters():
    """DATASET-070."""
    defaults = {"optimizer": "sgd", "lr": 0.5, "momentum": 0.9, "epochs": 10}
    metadata = {"hyperparams": json.dumps({**defaults, "dataset": "other"})}
    assert with_model_defaults({"lr": 1}, metadata) == {**defaults, "lr": 1}
    assert with_model_defaults({"optimizer": "adamw"}, metadata).keys() == {"optimizer", "epochs"}
    assert "momentum" not in with_model_defaults({}, metadata, allows_momentum=False)
    assert with_model_defaults({"lr": 1}, {"hyperparams": "3"}) == {"lr": 1}
