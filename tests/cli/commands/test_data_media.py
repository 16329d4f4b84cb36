"""`roost data import`, `data list` and `model predict` for images, text and time series."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.protocol.round.formats.model import encode_model

from tests.datasets.graphs import bigram, linear
from tests.datasets.test_images import write_images
from tests.datasets.test_series import minute_rows, write

PETS = linear((1, 2, 2), (3,), kind="image", classes=["dog", "fox", "cat"])


@pytest.fixture
def files(tmp_path):
    write_images(tmp_path / "photos", "cat/1.png", "dog/1.png")
    write(tmp_path, minute_rows(range(30)))
    (tmp_path / "notes.txt").write_text("Dear diary,\nit rained, so I read.\n\nThen I slept.\n")
    (tmp_path / "tabs.txt").write_text("u\tv\n1.5\t0\n2.5\t1\n")
    (tmp_path / "reviews.csv").write_text("review,mood\ngood film,p\nbad film,n\n")
    (tmp_path / "pets.safetensors").write_bytes(encode_model(PETS))


@pytest.mark.parametrize(
    ("options", "contents"),
    [
        ("photos", "2 images of 3 × 32 × 32"),
        ("photos --model pets.safetensors", "2 images of 1 × 2 × 2"),
        ("notes.txt", "1 sequence of 65 tokens (bytes) for next-token prediction"),
        ("reviews.csv --text review --label mood --tokenizer hash:9 --window 4",
         "2 sequences of 4 tokens (hash:9) for classification"),
        ("s.csv --window 3 --targets b", "24 windows of 3 × 2 (a, b), forecasting b, 1 held out"),
        ("tabs.txt", "2 rows"),
    ],
)  # fmt: skip
def test_data_kind_is_detected_and_listed(roost, files, options, contents):
    answer = roost("data", "import", *options.split(), "--data-dir", "data")
    assert answer.code == 0, answer.err
    (row,) = roost("data", "list", "--data-dir", "data", "--json").json
    assert (row["mount"], row["contents"]) == ("train", contents)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("photos --stride 2", "--stride does not apply to images"),
        ("photos --label v", "--label does not apply to images"),
        ("photos --model pets.safetensors --shape 3,8,8", "the model sets --shape"),
        ("notes.txt --model pets.safetensors", "the model takes images"),
        ("photos --model absent.safetensors", "cannot read absent.safetensors"),
        ("photos --shape big", "expected sizes such as 3,32,32"),
        ("photos/cat/1.png", "is a file; specify a directory"),
        ("s.csv reviews.csv", "takes one file, got 2"),
        ("absent", "cannot read absent"),
    ],
)
def test_invalid_import_options_fail_and_store_nothing(roost, files, options, words):
    answer = roost("data", "import", *options.split(), "--data-dir", "data")
    assert answer.code == 2
    assert words in answer.err
    assert not Path("data/train").exists()


@pytest.mark.system
def test_device_imports_data_without_numpy(files, tmp_path):
    script = """
import sys
sys.modules["numpy"] = None
from roost.cli.app import main
commands = ["photos --model pets.safetensors", "notes.txt", "s.csv --fill 1", "photos --model pets"]
print([main(f"data import {line} --data-dir d --replace".split()) for line in commands])
"""
    argv = [sys.executable, "-c", script]
    result = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert result.stdout.splitlines()[-1] == "[0, 0, 0, 2]", result.stderr
    assert "roost model pull pets" in result.stderr


@pytest.mark.system
def test_devices_with_different_classes_train_one_model(roost, running, files, tmp_path):
    """DATASET-001, DATASET-041, DATASET-045."""

    def succeed(*args):
        answer = roost(*args, *running.at)
        assert answer.code == 0, answer.err
        return answer

    succeed("model", "push", "pets.safetensors", "--model", "pets")
    write_images(tmp_path / "a", "cat/1.png", "cat/2.png", "fox/1.png")
    write_images(tmp_path / "b", "cat/1.png")
    succeed("data", "import", "a", "--dataset", "pets", "--on", "proplet-1")
    succeed("data", "import", "b", "--dataset", "pets", "--on", "proplet-2", "--model", "pets")
    assert all("pets" in row["mounts"] for row in succeed("device", "list", "--json").json)
    assert "3 images of 3 × 32 × 32" in succeed("data", "list").out
    assert succeed("data", "list").out.split()[:2] == ["proplet", "dataset"]
    succeed(
        "data",
        "import",
        "a",
        "--dataset",
        "pets",
        "--on",
        "proplet-1",
        "--shape",
        "1,2,2",
        "--replace",
    )
    answer = succeed("experiment", "start", "--dataset", "pets", "--rounds", 1)
    assert "from 2 updates" in answer.out, answer
    succeed("data", "import", "b", "--dataset", "new", "--on", "proplet-2", "--model", "pets")
    answer = succeed("experiment", "start", "--dataset", "new", "--model", "pets", "--rounds", 1)
    assert "proplet-1 is left out: it has no data in 'new'" in answer.err
    lines = succeed("model", "predict", "--model", "pets", "b", "--top", 3).out.splitlines()
    assert [line.split(",")[1] for line in lines] == ["predicted class", "cat", "fox", "dog"]

    words = bigram(2, np.eye(4)[::-1], tokenizer={"type": "vocabulary", "words": ["to", "be"]})
    sensors = linear((2,), (2,), "mse", columns=["a", "b"])
    for name, model in (("words", words), ("sensors", sensors)):
        Path("model.safetensors").write_bytes(encode_model(model))
        succeed("model", "push", "model.safetensors", "--model", name)
    (next_word,) = succeed("model", "predict", "--model", "words", "--prompt", "oh", "--json").json
    assert (next_word["input"], next_word["next"]) == ("oh", "to")
    lines = succeed("model", "predict", "--model", "sensors", "s.csv").out.splitlines()
    assert lines[:2] == ["input,anomaly score", "2026-03-01 23:50:00,5000.0"]
