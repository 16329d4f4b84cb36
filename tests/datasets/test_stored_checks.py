"""The checks that all imports share, with the vectors that the phone page also passes."""

import json
from pathlib import Path

import pytest
from roost.datasets import import_series, import_text
from roost.tables import ReadOptions, import_table
from roost.tables.stored_checks import StoredSummary, ValueRange

from .graphs import linear, load, spec

VECTORS = json.loads((Path(__file__).parents[2] / "specs/vectors/import-checks.json").read_bytes())


@pytest.mark.parametrize("case", VECTORS["checks"], ids=lambda case: case["name"])
def test_findings_match_the_vectors(case):
    """DATASET-050."""
    summary = StoredSummary(
        [ValueRange(**column) for column in case.get("columns", ())],
        case.get("isScaled", False),
        case.get("trainingClasses", ()),
        case.get("heldOutClasses", ()),
        case.get("splitsWords", False),
    )
    for image in case.get("images", ()):
        summary.add_image(image)
    for text in case.get("texts", ()):
        summary.add_text(text)
    assert [finding.code for finding in summary.check()] == case["findings"]


@pytest.mark.parametrize("case", VECTORS["series"], ids=lambda case: case["name"])
def test_windows_match_the_vectors(tmp_path, case):
    """DATASET-033, DATASET-037, DATASET-038."""
    (tmp_path / "s.csv").write_text(case["text"])
    classes = case.get("classes", [])
    model = spec(linear((2,), (2,), "nll" if classes else "mse", columns=["v"], classes=classes))
    reading = ReadOptions(label="y" if classes else "")
    imported = import_series(tmp_path / "s.csv", tmp_path / "out", model, None, reading)
    expected = [[first, first + 1] for first in case["training"] + case["heldOut"]]
    assert load(tmp_path / "out")[0].tolist() == expected
    assert imported.held_out == len(case["heldOut"])
    assert sum(note.startswith("warning") for note in imported.notes) == case["warnings"]


def test_tables_text_and_series_report_findings(tmp_path):
    file, out = tmp_path / "t.csv", tmp_path / "out"
    file.write_bytes(("a,b\n" + "5,cafÃ©\n" * 20).encode())
    model = spec(linear((1,), (1,), "mse", columns=["a"], mean=[0], scale=[0.001]))
    assert "same value in 'a'" in str(import_table(file, out).notes)
    assert "corrupt character" in str(import_text(file, out, text_column="b").notes)
    assert "'a' reach 5e+03 standard deviations" in str(import_series(file, out, model).notes)
