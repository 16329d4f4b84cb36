"""Recorded folders of images, text and time series evaluate alike in every later release.

Never change a recording; a new format version gets a new folder. Each has the imported `data`, the
model that it was imported for, and the release's evaluation of all samples and the held-out ones.
"""

import json
from pathlib import Path

import numpy as np
import pytest
from roost.cli.device.dataset_descriptions import describe_dataset
from roost.datasets import ModelInput, import_images, import_series, import_text, prepare_image

from tests.datasets.graphs import evaluate

RECORDINGS = sorted((Path(__file__).parent / "datasets").glob("*/*"))


@pytest.mark.parametrize("folder", RECORDINGS, ids=lambda path: f"{path.parent.name}-{path.name}")
def test_recorded_dataset_gives_the_recorded_evaluation(folder):
    """DATASET-001, DATASET-040."""
    model = folder / "model.safetensors"
    for subset, expected in json.loads((folder / "evaluation.json").read_text()).items():
        metrics = evaluate(model.read_bytes(), folder / "data", subset)
        if folder.match("1/series"):  # A forecast, which reports two more metrics since 0.5.0.
            del metrics["forecast_mae"], metrics["last_value_mae"]
        assert metrics == pytest.approx(expected)
    description = json.loads((folder / "data/dataset.json").read_bytes())
    assert ModelInput.from_file(model).kind == description["kind"].partition(":")[0] == folder.name
    assert describe_dataset(description)


@pytest.mark.parametrize("version", [2, 3])
def test_recorded_pixel_range_gives_the_recorded_pixels(version):
    """DATASET-015."""
    folder = Path(__file__).parent / f"datasets/{version}/image"
    spec = ModelInput.from_file(folder / "model.safetensors")
    pixels = prepare_image(folder / "12-bit.png", spec.shape, spec.pixel_range)
    assert list(pixels) == np.load(folder / "data/x.npy").ravel().tolist() == [0, 85, 170, 255]
    assert spec.image_kind == json.loads((folder / "data/dataset.json").read_bytes())["kind"]


@pytest.mark.extra
@pytest.mark.parametrize(
    ("kind", "importer", "source"),
    [
        ("image", import_images, "source"),
        ("text", import_text, "source"),
        ("series", import_series, "source.csv"),
    ],
)
def test_recorded_preprocessing_gives_the_recorded_samples(kind, importer, source, tmp_path):
    """DATASET-004, DATASET-017, DATASET-029, DATASET-060."""
    pytest.importorskip("tokenizers", reason="SKIPPED LOUDLY: `make frameworks` installs it")
    folder = Path(__file__).parent / "datasets/4" / kind
    model = ModelInput.from_file(folder / "model.safetensors")
    imported = importer(folder / source, tmp_path / "data", model)
    assert imported.description == json.loads((folder / "data/dataset.json").read_bytes())
    assert np.array_equal(np.load(tmp_path / "data/x.npy"), np.load(folder / "data/x.npy"))
