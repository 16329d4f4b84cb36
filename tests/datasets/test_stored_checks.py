"""The checks that all imports share, with the vectors that the phone page also passes."""

import json
from itertools import zip_longest
from pathlib import Path

import pytest
from PIL import Image
from roost.client_wasm.reference import held_out
from roost.datasets import DatasetError, SeriesOptions, import_images, import_series, import_text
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
    for image, label in zip_longest(case.get("images", ()), case.get("imageClasses", ())):
        summary.add_image(image, label)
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


@pytest.mark.parametrize("case", VECTORS["tables"], ids=lambda case: case["name"])
def test_table_splits_match_the_vectors(tmp_path, case):
    """DATASET-050."""
    rows = (f"{n % 7},{'rare' if n in case['rare'] else 'usual'}" for n in range(case["rows"]))
    (tmp_path / "t.csv").write_text("\n".join(["a,y", *rows]))
    notes = map(str, import_table(tmp_path / "t.csv", tmp_path / "out", "y").notes)
    warnings = [note for note in notes if "'rare'" in note]
    assert len(warnings) == bool(case["warning"])
    assert all(case["warning"] in warning for warning in warnings)


def test_a_class_of_one_held_out_person_is_reported(tmp_path):
    person = held_out(50, 0.1)[2]
    rows = (f"{n % 50},{n % 7},{int(n % 50 == person)}" for n in range(500))
    (tmp_path / "t.csv").write_text("\n".join(["patient,a,y", *rows]))
    imported = import_table(tmp_path / "t.csv", tmp_path / "out", "y", id="patient")
    assert "all samples of '1' are held out" in str(imported.notes)


@pytest.mark.parametrize(("time", "first"), [(None, 1), ("none", 28)])
def test_calendar_columns_remain_inputs_without_a_warning(tmp_path, time, first):
    """DATASET-039."""
    rows = (f"2026,2,{day},{day}" for day in range(28, 0, -1))
    (tmp_path / "s.csv").write_text("\n".join(["year,month,day,v", *rows]))
    options = SeriesOptions(window=2, time=time)
    imported = import_series(tmp_path / "s.csv", tmp_path / "out", None, options)
    assert load(tmp_path / "out")[0][0, 0].tolist() == [2026, 2, first, first]
    assert "warning" not in str(imported.notes)


def test_a_series_without_enough_complete_rows_names_the_column(tmp_path):
    rows = (f"{n},{n if n > 95 else ''}" for n in range(100))
    (tmp_path / "s.csv").write_text("\n".join(["wind,gust", *rows]))
    with pytest.raises(DatasetError, match="missing values in 'gust': 96"):
        import_series(tmp_path / "s.csv", tmp_path / "out", None, SeriesOptions(window=4))


def test_one_blank_image_class_is_named(tmp_path):
    for name in ("cat", "dog", "fox"):
        (tmp_path / "in" / name).mkdir(parents=True)
        image = Image.new("L", (256, 256)) if name == "dog" else Image.linear_gradient("L")
        image.save(tmp_path / "in" / name / "1.png")
    notes = import_images(tmp_path / "in", tmp_path / "out", None).notes
    assert "warning: most images of 'dog' have almost no contrast" in notes
