"""Appending rows to an imported table."""

import itertools
import json
import os
import random
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import numpy as np
import pandas as pd
import pytest
from roost.client_wasm.reference import held_out
from roost.proplet.adapters.data.mounts import find_mounts, read_tags
from roost.tables import AppendSettings, ReadOptions, TableError, append_table
from roost.train import split_table

from tests.tables.test_analysis import analysis_columns, metadata, store
from tests.tables.test_mappings import IN_MONTHS, store_export

HEADER = "id,dose,ward,later,y\n"
FIRST = HEADER + "1,0.1,a,,2\n2,7.5,b,,4\n1,3.3,a,,2\n"


def append(folder, text, options=None, **settings):
    (folder / "new.csv").write_text(text)
    return append_table(folder / "new.csv", folder / "data", options, AppendSettings(**settings))


def contents(folder):
    return {path.name: path.read_bytes() for path in (folder / "data").iterdir()}


def load(folder, *names):
    return next(np.load(path) for name in names if (path := folder / f"data/{name}.npy").exists())


@pytest.mark.parametrize("id_", ["", "id"])
@pytest.mark.parametrize("label", [None, "y", "ward", "dose"])
@pytest.mark.parametrize(
    "rows",
    [
        "3,0.1,b,,2\n01,2.5,a,,4\n",
        "3,0.1,Aa,,-1\n",
        "3,,,,\n2,0.1,b,,4\n",
        "3,0.1,b,5.5,3\n",
        "3,0.1,b,mild,2\n",
    ],
    ids=["plain", "categories", "unlabeled", "filled", "filled-words"],
)
def test_an_append_stores_what_one_import_would(tmp_path, rows, label, id_):
    """TABLE-030."""
    (whole := tmp_path / "whole").mkdir()
    store(whole, FIRST + rows, label, id=id_)
    snapshot = store(tmp_path, FIRST, label, id=id_).snapshot
    assert append(tmp_path, HEADER + rows).added == rows.count("\n")
    assert metadata(tmp_path / "data")["snapshot"] != snapshot
    assert metadata(tmp_path / "data").get("people") == metadata(whole / "data").get("people")
    if "analysis.npy" in contents(whole):
        assert analysis_columns(tmp_path / "data") == analysis_columns(whole / "data")
    if label:
        actual, expected = (
            json.loads(contents(f)["table.json"], parse_float=lambda text: round(float(text), 4))
            for f in (tmp_path, whole)
        )
        assert actual["output"] == expected["output"]
        order = [[c["name"] for c in actual["inputs"]].index(c["name"]) for c in expected["inputs"]]
        assert [actual["inputs"][at] for at in order] == expected["inputs"]
        features = load(tmp_path, "x", "features")[:, order]
        np.testing.assert_array_equal(features, load(whole, "x", "features"))
        for name in contents(whole).keys() & {"y.npy", "label.npy", "subjects.npy"}:
            assert contents(tmp_path)[name] == contents(whole)[name]


@pytest.mark.parametrize("label", ["y", "at"])
@pytest.mark.parametrize("batch", [1, 6])
def test_training_arrays_widen_when_float32_would_merge_values(tmp_path, label, batch):
    times = [1_700_000_000.5 + second for second in range(7)]
    store(tmp_path, f"at,ward,y\n{times[0]},b,0.5\n,a,\n", label)
    for start in range(1, len(times), batch):
        rows = "".join(f"{at},a,0.5\n" for at in times[start : start + batch])
        append(tmp_path, "at,ward,y\n" + rows)
    stored = load(tmp_path, "features")[:, 0] if label == "y" else load(tmp_path, "label")
    assert stored.tolist() == times


def test_an_unexpected_totals_row_is_asked_about_before_anything_is_stored(tmp_path):
    store(tmp_path, "a,y\n1,0\n2,1\n", "y")
    with pytest.raises(TableError, match="--keep-totals"):
        append(tmp_path, "a,y\n1,0\n0,1\n1,0\n2,1\n")
    assert append_table(tmp_path / "new.csv", tmp_path / "data", keep_totals=True).rows == 6


def test_a_totals_row_is_dropped_if_the_import_had_one(tmp_path):
    store(tmp_path, "a,y\n1,0\n5,1\n2,1\n8,2\n", "y")
    [note] = append(tmp_path, "a,y\n1,0\n0,1\n1,0\n2,1\n").notes
    assert "append that row separately" in note.text
    assert append(tmp_path, "a,y\n2,1\n").rows == 7


@pytest.mark.parametrize("label", [None, "age"])
@pytest.mark.parametrize(("age", "warning"), [(-99, "may mark"), (600, "far outside"), (80, "")])
def test_appended_values_are_checked(tmp_path, label, age, warning):
    store(tmp_path, "n,age\n5,50.5\n7,61\n9,44\n", label)
    rows = "".join(f"{n},{age}\n" for n in range(900, 960))
    notes = append(tmp_path, f"n,age\n{rows}", key=["n"]).notes
    assert warning in str(notes) if warning else not notes


def test_a_file_that_starts_with_any_earlier_one_is_refused(tmp_path):
    store(tmp_path, FIRST, "y", id="id")
    append(tmp_path, HEADER + "5,1,a,,2\n")
    with pytest.raises(TableError, match="starts with the whole file"):
        append(tmp_path, FIRST + "5,1,a,,2\n6,1,a,,2\n")


def test_a_cumulative_file_with_a_source_line_is_refused(tmp_path):
    """TABLE-033."""
    store(tmp_path, f"{FIRST}\nSource: January\n", "y", id="id")
    assert append(tmp_path, f"{FIRST}\nSource: February\n").is_repeat
    with pytest.raises(TableError, match="starts with the whole file"):
        append(tmp_path, f"{FIRST}5,1,a,,2\n\nSource: March\n")
    assert append(tmp_path, f"{HEADER}5,1,a,,2\n\nSource: March\n").added == 1


def test_the_dictionary_mapping_and_its_tag_still_apply(tmp_path):
    store_export(tmp_path, IN_MONTHS)
    tags = read_tags(find_mounts(tmp_path))
    export = "id;Alter;seen;died\n1;612;2025-01-05;0\n"
    with pytest.raises(TableError, match="--key 'id' or --key ''"):
        append(tmp_path, export)
    append(tmp_path, export, key=[])
    assert analysis_columns(tmp_path / "data")["age"] == [50, 51, 60.5]
    assert read_tags(find_mounts(tmp_path)) == tags != {}


def test_repeats_are_recognized_by_digest_but_not_by_values(tmp_path):
    """TABLE-032."""
    store(tmp_path, FIRST, "y")
    before = contents(tmp_path)
    assert append(tmp_path, FIRST).is_repeat
    assert contents(tmp_path) == before
    assert [append(tmp_path, HEADER + "2,7.5,b,,4\n" * 2).rows for _ in "12"] == [5, 5]
    frame = pd.read_csv(tmp_path / "new.csv")
    assert [append_table(frame, tmp_path / "data", batch_id=n).rows for n in "aab"] == [7, 7, 9]


@pytest.mark.parametrize("id_", ["", "id"])
def test_a_key_skips_repeats_and_applies_corrections(tmp_path, id_):
    """TABLE-032."""
    store(tmp_path, FIRST, "y", id=id_)
    result = append(tmp_path, FIRST.replace("b,,4", "B,,2") + "2,0.1,a,,4\n", key=["ID", "dose"])
    assert (result.rows, result.added, result.updated, result.repeated) == (4, 1, 1, 2)
    assert load(tmp_path, "y").tolist() == [2, 2, 2, 4]
    result = append(tmp_path, HEADER + "1,0.1,A,,2\n9,16777217,a,,\n")
    assert (result.added, result.repeated) == (1, 1)
    assert sorted(analysis_columns(tmp_path / "data")["dose"]) == [0.1, 0.1, 3.3, 7.5, 16777217]


@pytest.mark.parametrize(
    ("text", "arguments", "message"),
    [
        ("id,ward,later,y\n1,a,,2\n", {}, "no column 'dose'"),
        (HEADER + "1,high,a,,2\n", {}, "'dose'"),
        (HEADER + ",1,a,,2\n4,1,a,,2\n", {}, "--missing-ids"),
        (HEADER + "1,1,a,ada@example.org,2\n", {}, "identifiers"),
        (HEADER + "1,1,a,,2\n", {"key": ["id"]}, "several stored rows"),
        (HEADER + "5,1,a,,2\n5,2,a,,2\n", {"key": ["id"]}, "rows 1 and 2 differ"),
        (HEADER + "5,1,a,,2\n", {"key": ["visit"]}, "got 'visit'"),
        (HEADER + "5,1,a,,2\n", {"key": ["id"], "max_rows": 2}, "needs --time-column"),
        (HEADER + "5,1,a,,\n", {"max_rows": 1}, "no labeled row would remain"),
        (HEADER + "5,1,a,,2\n", {"options": ReadOptions(label="ward")}, "role of 'ward'"),
        (FIRST, {"key": ["id"]}, "repeats in 1 of the stored rows.*--replace"),
        (FIRST + "5,1,a,,2\n", {}, "starts with the whole file"),
    ],
)
def test_a_refused_file_changes_nothing(tmp_path, text, arguments, message):
    store(tmp_path, FIRST, "y", id="id")
    before = contents(tmp_path), (tmp_path / "data.mapping.json").read_bytes()
    with pytest.raises(TableError, match=message):
        append(tmp_path, text, **arguments)
    assert (contents(tmp_path), (tmp_path / "data.mapping.json").read_bytes()) == before


def test_a_boolean_column_takes_no_other_number(tmp_path):
    store(tmp_path, "n,ok\n1,yes\n2,no\n")
    with pytest.raises(TableError, match="yes or no, got 9"):
        append(tmp_path, "n,ok\n3,9\n")


def unit_rows(units, unlabeled=0.0):
    draw = random.Random(units[0]).random
    lines = (f"p{n},{n},{'' if draw() < unlabeled else n % 2}\n" for n in units)
    return "id,unit,y\n" + "".join(lines)


def sides(folder):
    units = [unit for unit, _ in itertools.groupby(load(folder, "x", "features")[:, 0])]
    assert len(units) == len(set(units))
    chosen = set(held_out(len(units), 0.1))
    in_script = load(folder, "x", "features")[split_table(folder / "data")[1], 0]
    assert set(in_script) == {units[at] for at in chosen}
    return {unit: at in chosen for at, unit in enumerate(units)}


@pytest.mark.parametrize("limit", [0, 420])
@pytest.mark.parametrize("unlabeled", [0, 0.2])
@pytest.mark.parametrize("id_", ["", "id"])
def test_no_row_or_person_changes_sides(tmp_path, id_, unlabeled, limit):
    """TABLE-034."""
    count, generator = 457, random.Random(0)
    store(tmp_path, unit_rows(range(count), unlabeled), "y", id=id_)
    known = sides(tmp_path)
    for step, size in enumerate([1, 3, 8, 1, 25, 2, 9, 140, 4, 7]):
        units = [*range(count, count := count + size)]
        units += generator.sample(range(count), 5) if id_ else []
        max_rows = limit and limit - 13 * step
        result = append(tmp_path, unit_rows(units, unlabeled), max_rows=max_rows)
        assert all(known.setdefault(unit, side) == side for unit, side in sides(tmp_path).items())
        assert not limit or max_rows <= result.rows < max_rows + 30
        x, [entry] = (
            load(tmp_path, "x", "features"),
            json.loads(contents(tmp_path)["table.json"])["inputs"],
        )
        assert (entry["count"], entry["sum"]) == (len(x), x.sum())
        assert (x[:, 0] % 2 == load(tmp_path, "y")).all()


@pytest.mark.parametrize(("stored", "moved"), [(150, 0), (195, 10)])
def test_the_first_held_out_rows_are_new_if_there_are_enough(tmp_path, stored, moved):
    """TABLE-034."""
    store(tmp_path, unit_rows(range(stored)), "y")
    notes = append(tmp_path, unit_rows(range(stored, 205))).notes
    assert sum(side for unit, side in sides(tmp_path).items() if unit < stored) == moved
    assert (f"held-out data: {moved}." in str(notes)) == bool(moved)


def test_stored_limits_remove_the_oldest_rows(tmp_path):
    """TABLE-035."""

    def aged(*days):
        return "day,age\n" + "".join(
            f"{datetime.now(UTC).date() - timedelta(n)},{n}\n" for n in days
        )

    store(tmp_path, aged(5, 40, 20))
    assert append(tmp_path, aged(3), max_age_s=30 * 86400, time_column="day").removed == 1
    append(tmp_path, aged(50, 1, 9), max_rows=4)
    assert analysis_columns(tmp_path / "data")["age"] == [5, 3, 1, 9]
    store(tmp_path, aged(1, 2))
    os.utime(tmp_path / "data/analysis.npy", (0, 0))
    append(tmp_path, aged(70), time_column="")
    assert analysis_columns(tmp_path / "data")["age"] == [70]


def test_ids_are_stored_only_as_hashes_outside_every_mount(tmp_path):
    """TABLE-033."""
    store(tmp_path, "id,v\nlovelace,1\nhopper,2\n", id="id")
    append(tmp_path, "id,v\nLovelace,3\n")
    assert load(tmp_path, "analysis_subjects").tolist() == [0, 0, 1]
    assert list(find_mounts(tmp_path)) == ["data"]
    [file] = tmp_path.glob(".data.history/*.rows")
    assert b"ovelace" not in file.read_bytes()
    assert file.parent.stat().st_mode & 0o077 == 0


def test_a_running_task_keeps_its_version_and_writers_take_turns(tmp_path):
    """TABLE-031."""
    store(tmp_path, FIRST, "y")
    (tmp_path / "data/predict.npy").write_bytes(b"the owner's")
    (tmp_path / "data").chmod(0o750)
    before, mount = contents(tmp_path), os.open(tmp_path / "data", os.O_RDONLY)
    append(tmp_path, HEADER + "5,1,a,,2\n")
    for name, content in before.items():
        with os.fdopen(os.open(name, os.O_RDONLY, dir_fd=mount), "rb") as file:
            assert file.read() == content
    os.close(mount)
    arguments = tmp_path / "new.csv", tmp_path / "data"
    with ThreadPoolExecutor(4) as pool:
        rows = pool.map(lambda name: append_table(*arguments, batch_id=name).rows, "abcd")
    assert sorted(rows) == [5, 6, 7, 8]
    assert contents(tmp_path)["predict.npy"] == b"the owner's"
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o750
    assert len([*tmp_path.glob(".data.history/version-*")]) == 2


KILL_AT_EACH_STEP = """
import itertools, os, shutil, sys
from pathlib import Path
from roost.tables import append_table
from roost.tables.appending import versions
if sys.argv[1] == "False":
    versions._exchange = lambda *_: False
for step in itertools.count():
    home = Path(shutil.copytree("start", f"killed-{step}"))
    if not os.fork():
        calls = itertools.count()
        def kill(event, _):
            if event in ("open", "os.rename", "os.remove") and next(calls) == step:
                os.kill(os.getpid(), 9)
        sys.addaudithook(kill)
        append_table(home / "new.csv", home / "data")
        os._exit(0)
    if os.wait()[1] != 9:
        break
"""


@pytest.mark.parametrize("can_exchange", [True, pytest.param(False, marks=pytest.mark.thorough)])
def test_a_killed_append_loses_and_repeats_nothing(tmp_path, can_exchange):
    """TABLE-031."""
    (start := tmp_path / "start").mkdir()
    store(start, FIRST, "y", id="id")
    (start / "new.csv").write_text(text := HEADER + "1,5,c,,3\n")
    append(done := shutil.copytree(start, tmp_path / "done"), text)
    command = [sys.executable, "-c", KILL_AT_EACH_STEP, str(can_exchange)]
    subprocess.run(command, cwd=tmp_path, check=True)

    def state(folder):
        return contents(folder) | {"analysis.json": metadata(folder / "data")["rows"]}

    repeats = set()
    for folder in tmp_path.glob("killed-*"):
        if can_exchange or (folder / "data").exists():
            assert state(folder) in (state(start), state(done))
        repeats.add(append(folder, text).is_repeat)
        assert state(folder) == state(done)
    assert repeats == {False, True}


def test_headings_match_regardless_of_case(tmp_path):
    """TABLE-022. The stored options follow their columns."""
    store(tmp_path, "size,kind\n1.5,a\n9,b\n2.5,b\n", "kind", missing=frozenset({"size=9"}))
    assert append(tmp_path, "KIND,Size\na,9\nb,4\n").added == 2
    np.testing.assert_array_equal(load(tmp_path, "features")[-2:, 0], [np.nan, 4])
