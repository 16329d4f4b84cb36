"""Importing SPSS, Stata and SAS files."""

import datetime as dt
import sys

import pandas as pd
import pyreadstat
import pytest
from roost.tables import TableError, import_table
from roost.tables.files import statistical_packages
from roost.tables.files.csv_conversion import open_as_text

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
