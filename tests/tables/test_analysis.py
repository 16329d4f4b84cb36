"""The data that an import stores for statistics: all rows, precise values and a snapshot id."""

import json
import os
from pathlib import Path

import numpy as np
import pytest
from roost.client.tabular.partitioning import partition_table
from roost.tables import ReadOptions, TableError, import_table

STUDY = "age,sex,days,died\n61.5,f,30,yes\n47.1,M,12,\n72,m,400,no\n,f,8,no\n55,x,9,\n30,m,5,no\n"


def store(folder, text, label=None, *, reset=False, **options):
    (folder / "t.csv").write_text(text, encoding="utf-8")
    return import_table(
        folder / "t.csv", folder / "data", label, ReadOptions(**options), reset_mapping=reset
    )


def metadata(data):
    return json.loads((data / "analysis.json").read_text(encoding="utf-8"))


def analysis_columns(data):
    """Return the columns of analysis.npy by name, with categories decoded."""
    values = np.load(data / "analysis.npy")
    return {
        column["name"]: [
            None if np.isnan(v) else column["words"][int(v)] if "words" in column else v
            for v in values[:, at].tolist()
        ]
        for at, column in enumerate(metadata(data)["columns"])
    }


@pytest.mark.parametrize("label", [None, "died"])
def test_every_row_is_stored_for_analysis(tmp_path, label):
    """TABLE-002, TABLE-006, TABLE-007."""
    table = store(tmp_path, STUDY, label)
    assert analysis_columns(tmp_path / "data") == {
        "age": [61.5, 47.1, 72, None, 55, 30],
        "sex": ["f", "m", "m", "f", "x", "m"],
        "days": [30, 12, 400, 8, 9, 5],
        "died": [1, None, 0, 0, None, 0],
    }
    assert (table.rows, table.analysis_rows) == (4 if label else 6, 6)
    assert metadata(tmp_path / "data")["rows"] == 6


def test_a_table_without_a_label_replaces_the_training_files(tmp_path):
    """TABLE-002."""
    store(tmp_path, STUDY, "died", id="days")
    store(tmp_path, STUDY, reset=True)
    assert {f.name for f in (tmp_path / "data").iterdir()} == {"analysis.json", "analysis.npy"}


def test_each_import_has_a_new_snapshot_outside_table_json(tmp_path):
    """TABLE-005."""
    first, second = (store(tmp_path, STUDY, "died") for _ in range(2))
    assert first.snapshot != second.snapshot == metadata(tmp_path / "data")["snapshot"]
    assert second.snapshot not in (tmp_path / "data/table.json").read_text()


@pytest.mark.parametrize(
    ("cells", "has_copy"),
    [
        (["1.1", "2.7", "-3.3"], False),
        (["2026-01-01", "2026-02-01", "2026-03-01"], False),
        (["1767225601", "1767325603", "1867225607"], True),
        (["1000000.25", "1000003.1", "1000011.7"], True),
        (["1926-01-01 10:00:07", "1966-02-01 11:00:00", "2026-03-01 12:00:00"], True),
    ],
)
def test_float64_copy_is_stored_only_if_float32_loses_precision(tmp_path, cells, has_copy):
    """Training uses float32 in both cases (TABLE-006, TABLE-009)."""
    store(tmp_path, "a,k\n" + "".join(f"{cell},{n % 2}\n" for n, cell in enumerate(cells)), "k")
    data = tmp_path / "data"
    assert np.load(data / "x.npy").dtype == np.float32
    assert (data / "analysis.npy").exists() == ("columns" in metadata(data)) == has_copy
    if has_copy and ":" not in cells[0]:
        assert analysis_columns(data)["a"] == [float(cell) for cell in cells]


def test_analysis_only_columns_are_excluded_from_training(tmp_path):
    """TABLE-003."""
    lines = (
        f"{n},{n % 7},{n * 3},{n % 5},p{n}@example.org,,{'' if n else 4},{n % 2 if n else ''}\n"
        for n in range(30)
    )
    text = ",age,days,zip,mail,blank,late,k\n" + "".join(lines)
    options = {"analysis_only": frozenset({"days", "mail"}), "leave_out": frozenset({"zip"})}
    table = store(tmp_path, text, "k", **options)
    assert [column.name for column in table.features] == ["age"]
    columns = analysis_columns(tmp_path / "data")
    assert list(columns) == ["age", "days", "blank", "late", "k"]
    assert (columns["days"][:2], columns["late"][:2]) == ([0, 3], [4, None])
    assert "days" not in (tmp_path / "data/table.json").read_text()


def test_identifiers_in_unlabeled_rows_are_not_analyzed(tmp_path):
    """TABLE-003."""
    lines = [f"{n},{'ab'[n % 2]},{n % 2}\n" for n in range(6)]
    lines += [f"{n},p{n}@example.org,\n" for n in range(30)]
    table = store(tmp_path, "a,remark,k\n" + "".join(lines), "k")
    assert list(analysis_columns(tmp_path / "data")) == ["a", "k"]
    assert any("analyses cannot use it" in note.text for note in table.notes)


def test_a_totals_row_that_includes_unlabeled_rows_is_not_analyzed(tmp_path):
    store(tmp_path, "a,b,k\n1,5,x\n2,6,y\n3,7,\n4,9,x\n10,27,\n", "k")
    assert analysis_columns(tmp_path / "data")["a"] == [1, 2, 3, 4]


@pytest.mark.parametrize(
    ("label", "options", "message"),
    [
        ("died", {"analysis_only": frozenset({"day"})}, "no column 'day' for --analysis-only"),
        ("died", {"id": "patient"}, "no column 'patient' for --id; it has age, sex"),
        ("died", {"id": "died"}, "cannot be both the label and --id"),
        ("died", {"missing_ids": "drop"}, "--missing-ids drop needs --id"),
        ("", {}, "--label must name a column"),
        (None, {"leave_out": frozenset({"age", "sex", "days", "died"})}, "no usable column"),
    ],
)
def test_unsuitable_options_are_rejected(tmp_path, label, options, message):
    with pytest.raises(TableError, match=message):
        store(tmp_path, STUDY, label, **options)
    assert not (tmp_path / "data").exists()


def test_an_interrupted_import_never_mixes_tables(tmp_path, monkeypatch):
    """TABLE-010: the labels, which mark the folder as complete, arrive last."""
    store(tmp_path, STUDY, "died")
    states, move = [], Path.replace

    def record(source, target):
        if target.parent.name == "data":
            states.append({file.name for file in target.parent.iterdir()})
        return move(source, target)

    monkeypatch.setattr(Path, "replace", record)
    store(tmp_path, STUDY, "died", id="days")
    assert states[0] == set()
    assert not any("label.npy" in state for state in states)
    assert all("analysis_subjects.npy" in state for state in states if "analysis.json" in state)


def test_partitioning_also_splits_the_analysis_rows(tmp_path):
    store(tmp_path, STUDY, "died")
    folders = [tmp_path / "p", tmp_path / "q"]
    assert partition_table(tmp_path / "data", folders) == [2, 2]
    parts = [analysis_columns(folder) for folder in folders]
    assert sorted(days for part in parts for days in part["days"]) == [5, 8, 9, 12, 30, 400]
    for folder, part in zip(folders, parts, strict=True):
        labeled = [
            n for n, died in zip(part["days"], part["died"], strict=True) if died is not None
        ]
        assert np.load(folder / "features.npy")[:, 2].tolist() == labeled
    assert metadata(folders[0])["snapshot"] != metadata(folders[1])["snapshot"]


def test_an_import_deletes_the_files_of_a_killed_import(tmp_path):
    """The leftover files hold private data. Files of a running import are not deleted.

    TABLE-010.
    """
    for name in ("killed", "running"):
        (tmp_path / f".import-{name}").mkdir()
        (tmp_path / f".import-{name}/spool").write_bytes(b"rows")
    for name in ("killed/spool", "killed", "running"):
        os.utime(tmp_path / f".import-{name}", (0, 0))
    store(tmp_path, "a,b\n1.5,2\n2.5,1\n")
    assert [path.name for path in tmp_path.glob(".import-*")] == [".import-running"]
