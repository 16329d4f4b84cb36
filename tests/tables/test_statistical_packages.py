"""Importing SPSS, Stata and SAS files."""

import datetime as dt
import sys
from types import SimpleNamespace

import pandas as pd
import pyreadstat
import pytest
from roost.tables import ReadOptions, TableError, append_table, import_table
from roost.tables.files import statistical_packages
from roost.tables.files.csv_conversion import open_as_text
from roost.tables.mappings.stored_mapping import TableMapping
from roost.tables.prediction_input import open_prediction_input
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

from tests.tables.test_analysis import analysis_columns

pytestmark = pytest.mark.extra
FRAME = pd.DataFrame(
    {"ARM": [1, 2, None, 1], "AGE": [50.5, 99, 61, 70], "SEEN": [dt.date(1950, 2, 1)] * 4}
)
LABELS = {"ARM": {1: "Placebo", 2: "Drug"}, "AGE": {99: "Refused"}}


def read(file, notes=None):
    with open_as_text(file, notes=notes) as text:
        return text.read_text().replace(",1950-02-01", "").split()[1:]


@pytest.mark.parametrize("kind", ["sav", "dta", "xport", "por"])
def test_values_and_labels_are_read_across_chunks(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(statistical_packages, "_CHUNK_CELLS", 6)
    file, notes = tmp_path / "export", []
    labels = {"variable_value_labels": LABELS} if kind in ("sav", "dta") else {}
    getattr(pyreadstat, f"write_{kind}")(FRAME, file, **labels)
    one, two = LABELS["ARM"].values() if labels else "12"
    assert read(file, notes) == [f"{one},50.5", f"{two},99", ",61", f"{one},70"]
    assert ("99 = Refused" in str(notes)) == bool(labels)
    assert import_table(file, tmp_path / "data").rows == 4


def test_partly_labeled_scales_share_one_warning(tmp_path):
    file, notes, names = tmp_path / "survey.sav", [], [f"Q{n}" for n in range(30)]
    labels = {name: {1: "Never", 5: "Always"} for name in names}
    frame = pd.DataFrame({name: [1, 3, 5] for name in names})
    pyreadstat.write_sav(frame, file, variable_value_labels=labels)
    read(file, notes)
    [note] = notes
    assert "Q0 keeps its codes" in note.text
    assert "applies to 'Q1'" in note.text


def test_a_user_defined_missing_value_is_missing(tmp_path):
    file, notes = tmp_path / "export.sav", []
    pyreadstat.write_sav(FRAME, file, variable_value_labels=LABELS, missing_ranges={"AGE": [99]})
    assert (read(file, notes)[1], notes) == ("Drug,", [])


def test_a_truncated_file_and_an_absent_reader_are_explained(tmp_path, monkeypatch):
    file = tmp_path / "export.sav"
    pyreadstat.write_sav(FRAME, file)
    file.write_bytes(file.read_bytes()[:-30])
    with pytest.raises(TableError, match="cannot be read"):
        read(file)
    monkeypatch.setitem(sys.modules, "pyreadstat", None)
    with pytest.raises(TableError, match="pip install pyreadstat"):
        read(file)


def write_arms(file, codes):
    frame = pd.DataFrame({"ARM": codes, "AGE": [50.5, 61, 58]})
    pyreadstat.write_dta(frame, file, variable_value_labels=LABELS)
    return file


@pytest.mark.parametrize(
    ("first", "second", "missing", "expected"),
    [
        ([1, 2, 1], [1, 2, 9], [], ["Placebo", "Drug", "9"]),
        ([1, 2, 1], [1, 2, 9], ["ARM=9"], ["Placebo", "Drug", None]),
        ([1, 2, 9], [1, 2, 1], [], [1, 2, 1]),
    ],
)
def test_the_first_import_chooses_labels_or_codes(tmp_path, first, second, missing, expected):
    file, folder = tmp_path / "export.dta", tmp_path / "data"
    import_table(write_arms(file, first), folder)
    append_table(write_arms(file, second), folder, ReadOptions(missing=frozenset(missing)))
    assert analysis_columns(folder)["ARM"][3:] == expected


def test_the_models_type_chooses_labels_without_a_mapping(tmp_path):
    file = write_arms(tmp_path / "export.dta", [1, 2, 9])
    schema = Schema((InputColumn("ARM", "words", words=("Drug", "Placebo")),), OutputColumn("y"))
    with open_prediction_input(file, schema, {}, ReadOptions(), TableMapping(), {}) as table:
        assert [*table.blocks] == [[[0, 1, 0], [1, 0, 0]]]


@pytest.mark.parametrize("name", ["$A", "$A."])
def test_a_sas_catalog_supplies_the_labels(tmp_path, monkeypatch, name):
    file, catalog = tmp_path / "export.xpt", SimpleNamespace(value_labels={name: {"1": "Male"}})
    pyreadstat.write_xport(pd.DataFrame({"SEX": ["1"]}), file, variable_format={"SEX": "$A8."})
    file.with_suffix(".sas7bcat").touch()  # pyreadstat cannot write a catalog.
    monkeypatch.setattr(pyreadstat, "read_sas7bcat", lambda *_, **__: ({}, catalog))
    assert read(file) == ["Male"]
