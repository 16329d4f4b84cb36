"""The guest never trains on shifted labels, tokens or columns."""

import json
import math
import random
from dataclasses import replace

import numpy as np
import pytest
from roost.cli.device.dataset_descriptions import describe_dataset
from roost.datasets import SeriesOptions, Tokenizer, import_images, import_series, import_text

from tests.client_wasm.runner import random_layers, safetensors_model

from .graphs import bigram, evaluate, linear, run_on, spec
from .test_images import write_images
from .test_series import minute_rows, write

SHAPE = (1, 2, 2)
VOCABULARY = {"type": "vocabulary", "words": ["a", "b", "é"]}


def images(folder, *names):
    root = write_images(folder / "in", *(f"{name}/{n}.png" for n, name in enumerate(names)))
    import_images(root, folder / "out", shape=SHAPE)
    return folder / "out"


def assert_rejected(outcome, words):
    assert (outcome.code, outcome.files.keys() - {"private-cause"}) == (2, set())
    assert words in outcome.stderr


def test_classes_are_mapped_by_name(tmp_path):
    """DATASET-041. The device lacks a class, and each model always predicts fox."""
    folder = images(tmp_path, *["Cat", "fox", "fox", "fox"] * 5)
    model = linear(SHAPE, (3,), bias=[0, 0, 1], classes=["cat", "dog", "fox"])
    assert evaluate(model, folder)["accuracy"] == 0.75
    binary = linear(SHAPE, (1,), "bce_with_logits", bias=-1, classes=["fox", "cat"])
    assert evaluate(binary, folder)["accuracy"] == 0.75


def test_an_unknown_class_is_named_only_if_it_is_common_and_not_summed(tmp_path):
    """DATASET-041."""
    model = linear(SHAPE, (2,), classes=["cat", "dog"])
    common, rare = (images(tmp_path / str(n), "cat", *["fox"] * n) for n in (5, 4))
    assert_rejected(run_on(model, common), 'class "fox"')
    for outcome in (run_on(model, rare), run_on(model, common, env={"UPDATE_TYPE": "sum"})):
        assert_rejected(outcome, "a class that the model lacks")
        assert "fox" not in outcome.stderr


def test_a_model_without_names_needs_numbered_classes(tmp_path):
    """DATASET-041. Another device's two classes could be ant and cat, which would shift cat."""
    named, numbered = images(tmp_path / "a", "cat", "fox"), images(tmp_path / "b", "2", "2")
    for model in (linear(SHAPE, (3,)), safetensors_model(random_layers([4, 3], 0))):
        assert_rejected(run_on(model, named), "the model has no class names")
        assert evaluate(model, numbered)["class_share_2"] == 1
    assert_rejected(run_on(linear(SHAPE, (2,)), named), "the model has no class names")
    assert_rejected(run_on(linear(SHAPE, (2,)), numbered), "a class that the model lacks")


@pytest.mark.parametrize("content", ['{"name": "scans", "classes": 2}', '[{"v": 1}]'])
def test_a_dataset_json_of_another_tool_is_ignored(tmp_path, content):
    """DATASET-040. Released guests train on such a folder."""
    folder = images(tmp_path, "0", "1")
    (folder / "dataset.json").write_text(content)
    assert evaluate(safetensors_model(random_layers([4, 2], 0)), folder)["num_samples"] == 2


def test_a_private_task_does_not_name_a_class(tmp_path):
    dp_sgd = {"noise": 1, "rate": 0.5, "steps": 2, "clip": 1, "count_noise": 1}
    model = linear(SHAPE, (2,), classes=["cat", "dog"])
    outcome = run_on(model, images(tmp_path, "cat", *["secret"] * 5), dp_sgd=dp_sgd)
    assert outcome.code == 2
    assert "secret" not in outcome.stderr


def test_only_the_models_tokenizer_is_accepted_and_padding_is_skipped(tmp_path):
    """DATASET-024, DATASET-026, DATASET-042."""
    (tmp_path / "a.txt").write_text("a b é", "utf-8")
    table = np.zeros((5, 5))
    table[2, 3] = table[3, 4] = table[0, 1] = 1
    model, out = bigram(4, table, tokenizer=VOCABULARY), tmp_path / "out"
    import_text(tmp_path / "a.txt", out, spec(model))
    assert evaluate(model, out)["accuracy"] == 1
    assert_rejected(run_on(bigram(4, table), out), 'the model needs "hash:5"')
    import_text(tmp_path / "a.txt", out, tokenizer=Tokenizer.from_words("baé"), window=4)
    assert_rejected(run_on(model, out), 'has the tokenizer "vocabulary:')
    import_text(tmp_path / "a.txt", out, window=4)
    assert run_on(bigram(4, np.zeros((256, 256))), out).code == 0
    assert_rejected(run_on(linear((5,), (2,), kind="image"), out), 'the kind "text"')


def test_numbered_classes_are_not_taken_for_next_tokens(tmp_path):
    """DATASET-003."""
    (tmp_path / "in/1").mkdir(parents=True)
    (tmp_path / "in/1/a.txt").write_text("good")
    import_text(tmp_path / "in", tmp_path / "out", window=4)
    model = bigram(4, np.zeros((256, 256)), each_position=False)
    assert_rejected(run_on(model, tmp_path / "out"), "the model is not a classifier")


@pytest.fixture
def series(tmp_path):
    """Twenty rows of b and a, of which the last four are held out."""
    options = SeriesOptions(columns=("b", "a"), holdout=0.2)
    import_series(write(tmp_path, minute_rows(range(20))), tmp_path / "out", None, options)
    return tmp_path / "out"


@pytest.mark.parametrize(
    ("declared", "words"),
    [
        ({"columns": ["a", "b"]}, 'the columns "b, a", but the model needs "a, b"'),
        ({"columns": ["b", "a"], "mean": [1, 2], "scale": [1, 1]}, "is not scaled with"),
        ({"columns": ["b", "a"], "targets": ["b", "a"]}, 'the targets ""'),
    ],
)
def test_series_preprocessed_differently_from_the_model_is_rejected(series, declared, words):
    """DATASET-042."""
    assert_rejected(run_on(linear((2,), (2,), "mse", **declared), series), words)


def test_unnamed_columns_are_left_to_the_coordinator(series):
    """DATASET-042, UPDATE-011."""
    model = linear((2,), (2,), "mse")
    assert run_on(model, series, lr=1e-6).update["columns"] == "b, a"
    assert_rejected(run_on(model, series, env={"UPDATE_TYPE": "sum"}), "does not name its columns")


def test_a_device_cannot_choose_its_own_targets(tmp_path):
    """DATASET-042. Another device could forecast a instead."""
    options = SeriesOptions(targets=("b",))
    import_series(write(tmp_path, minute_rows(range(20))), tmp_path / "out", None, options)
    assert_rejected(run_on(linear((2,), (1,), "mse"), tmp_path / "out"), 'the targets "b"')


def test_a_forecast_of_all_columns_need_not_list_them(tmp_path):
    """DATASET-042. The phone page copies `targets` from the model, which has none."""
    model, out = linear((3, 2), (2,), "mse", columns=["a", "b"]), tmp_path / "out"
    description = dict(
        import_series(write(tmp_path, minute_rows(range(20))), out, spec(model)).description
    )
    del description["targets"]
    (out / "dataset.json").write_text(json.dumps(description))
    assert evaluate(model, out)["num_samples"] == description["samples"]


def test_the_tail_is_the_held_out_set(series):
    """DATASET-043. The model outputs 0, so its error is the mean value."""
    model = linear((2,), (2,), "mse", columns=["b", "a"])
    held_out = evaluate(model, series, "held_out", holdout=0.5)
    assert (held_out["num_samples"], held_out["mae"]) == (4, 50 + 17.5)
    update = run_on(model, series, lr=1e-30).update
    assert (update["num_samples"], update["metrics"]["mae"]) == (16, 50 + 7.5)
    assert run_on(model, series, lr=1e-30, holdout=0).update["num_samples"] == 20


def test_dp_sgd_holds_out_the_same_tail(tmp_path):
    """DATASET-043. Only the held-out images are dogs, which the model always predicts."""
    folder = images(tmp_path, *["train/cat"] * 5, *["val/dog"] * 3)
    dp_sgd = {"noise": 0.5, "rate": 1, "steps": 5000, "clip": 1, "count_noise": 1}
    model = linear(SHAPE, (2,), bias=[0, 1], classes=["cat", "dog"])
    result = evaluate(model, folder, "held_out", dp_sgd=dp_sgd)
    assert result["num_samples"] == 3
    assert math.isclose(result["accuracy"], 1, abs_tol=0.05)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"samples": 19}, "does not describe"),
        ({"held_out": 20}, "does not describe"),
        ({"v": 2}, "newer Roost"),
        ({"classes": 3}, "dataset.json"),
    ],
)
def test_a_stale_or_invalid_description_is_rejected(series, change, words):
    """DATASET-040, DATASET-042."""
    file = series / "dataset.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | change))
    assert_rejected(run_on(linear((2,), (2,), "mse"), series), words)


def test_table_query_on_a_series_is_rejected_with_a_fix(series):
    assert_rejected(run_on(b"", series, "describe"), "`roost model init --torch`")


def test_a_damaged_description_never_traps(series):
    """DATASET-040. The runner raises if the guest traps."""
    file, rng = series / "dataset.json", random.Random(0)
    extra = {"classes": ["1", "x"], "mean": [1e308], "targets": [], "tokenizer": VOCABULARY}
    originals = (file.read_bytes(), json.dumps(json.loads(file.read_text()) | extra).encode())
    for _ in range(40):
        content = bytearray(rng.choice(originals))
        at = rng.randrange(len(content))
        content[at : at + rng.randrange(4)] = rng.choices(b'[]{},:"9-\0\xff', k=1)
        file.write_bytes(content)
        assert run_on(linear((2,), (2,), "mse"), series, lr=1e-30).code in (0, 2)


@pytest.mark.parametrize("pixel_range", [(0, 4095), (-1024.5, 3071)])
def test_images_imported_without_the_models_pixel_range_are_rejected(tmp_path, pixel_range):
    """DATASET-016. An earlier release writes the same description as an import without a model."""

    def model_with(values):
        declared = replace(spec(linear(SHAPE, (2,), kind="image")), pixel_range=values)
        return linear(SHAPE, (2,), **json.loads(declared.to_json()))

    model, folder = model_with(pixel_range), images(tmp_path, "0", "1")
    assert_rejected(run_on(model, folder), "import the data again with `roost data import --model`")
    imported = import_images(tmp_path / "in", folder, spec(model))
    assert describe_dataset(imported.description).startswith("2 images")
    assert run_on(model, folder).code == 0
    for other in ((), (pixel_range[0], 1023)):
        assert_rejected(run_on(model_with(other), folder), "but the model needs")
