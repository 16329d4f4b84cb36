"""Grouping a table's rows by person with `--id`."""

import json
import random

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.client.tabular.partitioning import partition_table
from roost.tables import AmbiguousTableError, TableError
from roost.tables.npy_writer import NpyWriter

from .test_analysis import analysis_columns, metadata, store


def visits(ids):
    return "patient,dose,k\n" + "".join(f"{id_},{n}.5,{n % 2}\n" for n, id_ in enumerate(ids))


def groups(data):
    """Return the original row numbers of each person's labeled rows."""
    rows, people = np.load(data / "features.npy")[:, 0].astype(int), np.load(data / "subjects.npy")
    assert people.dtype == np.dtype("<u4")
    assert (people[:-1] <= people[1:]).all()
    assert (np.load(data / "y.npy") == rows % 2).all()
    return [part.tolist() for part in np.split(rows, np.flatnonzero(np.diff(people)) + 1)]


@pytest.mark.parametrize(
    ("ids", "expected"),
    [
        (["b", "a", "b", "c", "a"], [[0, 2], [1, 4], [3]]),
        (["007", "70", " 7 ", "7.0", "0", "00"], [[0, 2, 3], [1], [4, 5]]),
        (["P 01", "p01", "P02", "943 476 5919", "9434765919"], [[0, 1], [2], [3, 4]]),
        (["90071992547409921", "90071992547409922", "90071992547409921"], [[0, 2], [1]]),
        (["1.1", "1.10", "1.1", "x", "01/02/03"], [[0, 2], [1], [3], [4]]),
    ],
)
def test_rows_are_grouped_by_id(tmp_path, ids, expected):
    """TABLE-004, TABLE-008."""
    table = store(tmp_path, visits(ids), "k", id="patient")
    assert groups(tmp_path / "data") == expected
    assert table.people == metadata(tmp_path / "data")["people"] == len(expected)
    assert [column.name for column in table.features] == ["dose"]


def test_merged_spellings_are_reported(tmp_path):
    table = store(tmp_path, visits(["007", "8", "7"]), "k", id="patient")
    assert [str(note) for note in table.notes] == [
        "'007' and '7' in column 'patient' are one person"
    ]


def test_a_large_unsorted_table_is_grouped_and_stores_no_id(tmp_path):
    """TABLE-004, TABLE-009."""
    rng = random.Random(0)
    ids = [f"MRN-{rng.randrange(4000)}" for _ in range(12_000)]
    store(tmp_path, visits(ids), "k", id="patient")
    expected = {}
    for row, id_ in enumerate(ids):
        expected.setdefault(id_, []).append(row)
    data = tmp_path / "data"
    assert groups(data) == list(expected.values())
    assert not any(b"MRN" in file.read_bytes() for file in data.iterdir())
    assert json.loads((data / "table.json").read_text())["v"] == 2
    assert not (data / "x.npy").exists()


def test_rows_without_an_id_require_the_missing_ids_option(tmp_path):
    """TABLE-004."""
    text = visits(["a", "", "a", "NA", "b", ""])
    with pytest.raises(AmbiguousTableError, match="3 rows have no id in column 'patient'") as error:
        store(tmp_path, text, "k", id="patient")
    assert error.value.questions[0].options == ("--missing-ids separate", "--missing-ids drop")
    store(tmp_path, text, "k", id="patient", missing_ids="separate")
    assert sorted(groups(tmp_path / "data")) == [[0, 2], [1], [3], [4], [5]]
    assert store(tmp_path, text, "k", id="patient", missing_ids="drop").analysis_rows == 3
    assert groups(tmp_path / "data") == [[0, 2], [4]]
    with pytest.raises(TableError, match="the id column 'patient' is empty"):
        store(tmp_path, visits(["", ""]), "k", id="patient", missing_ids="drop")


@pytest.mark.parametrize("label", [None, "k"])
def test_the_rows_for_analysis_are_grouped_too(tmp_path, label):
    table = store(tmp_path, "id,a,k\n5,1,x\n6,2,\n7,3,y\n5,4,\n6,5,\n", label, id="id")
    assert analysis_columns(tmp_path / "data")["a"] == [1, 4, 2, 5, 3]
    assert np.load(tmp_path / "data/analysis_subjects.npy").tolist() == [0, 0, 1, 1, 2]
    assert table.people == 3


def test_repeated_ids_suggest_the_id_option(tmp_path):
    text = visits([1, 2, 3, 1])
    assert any("--id 'patient'" in note.text for note in store(tmp_path, text, "k").notes)
    assert store(tmp_path, text, "k", id="patient").notes == ()


def test_a_partition_has_all_rows_of_its_people(tmp_path):
    """TABLE-017."""
    text = visits(n % 10 for n in range(40)) + "3,103,\n11,111,\n"
    store(tmp_path, text, "k", id="patient")
    folders = [tmp_path / name for name in "pqr"]
    assert sorted(partition_table(tmp_path / "data", folders)) == [12, 12, 16]
    assert sorted(rows for f in folders for rows in groups(f)) == groups(tmp_path / "data")
    for folder in folders:
        rows = analysis_columns(folder)["dose"]
        assert (103 in rows) == (3.5 in rows)
        assert len(np.load(folder / "analysis_subjects.npy")) == metadata(folder)["rows"]
    assert sum(metadata(folder)["people"] for folder in folders) == 11
    with pytest.raises(UsageError, match="cannot split 10 people among 11 devices"):
        partition_table(tmp_path / "data", [tmp_path / str(n) for n in range(11)])


@pytest.mark.parametrize("label", [None, "k"])
def test_replacing_a_table_without_its_id_is_reported(tmp_path, label):
    """TABLE-004: the owner's thresholds and budget would otherwise count rows unnoticed."""
    text = visits(n % 10 for n in range(40))

    def is_reported(**options):
        notes = store(tmp_path, text, label, **options).notes
        return any("now protect single rows" in note.text for note in notes)

    assert not is_reported(id="patient")
    assert not is_reported(id="patient")
    assert store(tmp_path, text).people == 10
    assert is_reported(reset=True)
    assert not is_reported()


def test_the_spool_is_deleted_before_the_analysis_copy_is_grouped(tmp_path, monkeypatch):
    """Grouping copies the file once more, which would triple its disk space."""
    reorder, files = NpyWriter.reorder, set()

    def record_files(self, order):
        files.update(path.name for path in self.path.parent.iterdir())
        reorder(self, order)

    monkeypatch.setattr(NpyWriter, "reorder", record_files)
    store(tmp_path, visits(n % 10 for n in range(40)), id="patient")
    assert files == {"analysis.npy"}
