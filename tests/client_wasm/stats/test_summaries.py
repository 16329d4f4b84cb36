"""Discovery, moments, counts and cross-products equal NumPy's results on the pooled rows."""

import numpy as np
import pytest
from roost.client_wasm.reference import fnv1a
from roost.client_wasm.stats_vectors import HEADER, decode_names
from roost.tables import import_table

from scripts.stats_driver import run_query

from .tables import SEX, condition, counts, indicator, moments, policy_env, total, write_table

DISCOVER = {"op": "discover", "cells": 120}


def rows_per_cell(folders, query):
    return total(folders, query).rest[1::2]


def test_moments_match_numpy_despite_offsets_and_missing_values(fleet):
    """STAT-020, STAT-021, STAT-032."""
    names = ("age", "weight", "seen")
    result = total(fleet.folders, moments(*names, by=[SEX], where=[condition("age", ">", 50)]))
    assert result.header["rows"] == (fleet["age"] > 50).sum()
    for level in "fm":
        for name in names:
            values = fleet[name][(fleet["sex"] == level) & (fleet["age"] > 50)]
            values = values[~np.isnan(values)]
            (people, rows), sums, squares = result.take(2), result.wide(), result.wide()
            assert people == rows == len(values)
            assert float(sums / rows) == pytest.approx(values.mean(), rel=1e-14)
            variance = float(squares - sums * sums / rows) / rows
            assert variance == pytest.approx((values - values[0]).var(), rel=1e-11)
    assert result.rest == [0] * 3 * 34


@pytest.mark.parametrize("unit", [1e-20, -1e30])
def test_moments_need_no_bounds(tmp_path, unit):
    """STAT-020."""
    result = total([write_table(tmp_path, {"x": unit * np.arange(5.0)})], moments("x"))
    result.take(2)
    assert float(result.wide()) / unit == pytest.approx(10, rel=1e-12)
    assert float(result.wide()) / unit**2 == pytest.approx(30, rel=1e-12)


def test_terms_multiply_transformed_factors(fleet):
    """STAT-013, STAT-032."""
    factors = [
        {"column": "weight", "transform": "log", "shift": -1},
        {"column": "age", "power": 2},
        condition("sex", "==", "m"),
    ]
    terms = [{"column": "age"}, {"factors": factors, "center": 3, "scale": 2}]
    result = total(fleet.folders, {"op": "moments", "terms": terms, "complete": True})
    product = np.log(fleet["weight"] + 1) * fleet["age"] ** 2 * (fleet["sex"] == "m")
    expected = (product[~np.isnan(product) & (fleet["sex"] != "")] - 3) / 2
    assert result.take(34)[1] == result.take(2)[1] == len(expected)
    assert float(result.wide()) == pytest.approx(expected.sum(), rel=1e-12)


def test_undefined_rows_and_overflows_are_reported(tmp_path):
    """STAT-021."""
    folder = write_table(tmp_path, {"x": [0, -1, 2, np.nan, 1e30], "y": [0, 1, 1, 1, 1]})
    term = {"factors": [{"column": "x", "transform": "log"}, {"column": "y"}]}
    result = total([folder], {"op": "moments", "terms": [term]})
    assert (result.header["undefined"], result.header["overflow"], result.rest[1]) == (2, 0, 2)
    assert total([folder], {**moments("x", "y"), "op": "products"}).header["overflow"] == 1


def test_histograms_and_crosstabs_match_numpy(fleet):
    """STAT-011, STAT-033."""
    days, known = fleet["days"], fleet["sex"] != ""
    even = {"column": "days", "low": 2, "high": 62, "bins": 12}
    inside = np.histogram(days, 12, (2, 62))[0]
    expected = [(days < 2).sum(), *inside, (days > 62).sum(), 0]
    assert rows_per_cell(fleet.folders, counts(even)) == expected
    edges = [1, 2, 7, 30, 31, 90]
    right = {"column": "days", "edges": edges, "closed": "right"}
    inside = np.histogram(-days, -np.array(edges[::-1]))[0][::-1]
    assert rows_per_cell(fleet.folders, counts(right))[1:-2] == list(inside)
    died = {"column": "died", "levels": ["yes"]}
    cells = [
        ((fleet["sex"] == sex) & (fleet["died"] == value)).sum() for sex in "fm" for value in (1, 0)
    ]
    assert rows_per_cell(fleet.folders, counts(SEX, died)) == [*cells, 0, 0, (~known).sum()]


@pytest.mark.parametrize(
    ("where", "rows"),
    [
        ([condition("x", "!=", 1)], 3),
        ([condition("x", "<", 2)], 1),
        ([condition("x", "<=", 2), condition("x", ">=", 2)], 1),
        ([condition("x", "in", [1, 4, 9])], 2),
        ([condition("x", "not in", ["1", "4"])], 2),
        ([condition("word", "==", " RED.")], 2),
        ([condition("word", "!=", "red")], 2),
        ([condition("code", ">", 1)], 2),
        ([condition("code", "==", "yes")], 3),
        ([{"column": "word", "op": "missing"}], 1),
        ([{"column": "x", "op": "present"}], 4),
        ([{"any": [condition("x", ">", 3), condition("word", "==", "red")]}], 3),
        ([{"any": [condition("x", ">", 3), condition("x", "<", 2)]}, condition("x", ">", 1)], 1),
    ],
)
def test_filters_select_the_matching_rows(tmp_path, where, rows):
    """STAT-010, STAT-012."""
    columns = {
        "x": [1, 2, 3, 4, np.nan],
        "word": ["red", "Red", "", "blue", "blue"],
        "code": ["1", "2", "2", "1", "1"],
    }
    assert total([write_table(tmp_path, columns)], counts(where=where)).rest == [rows, rows, 0, 0]


def test_correlations_use_pairwise_complete_rows(fleet):
    """STAT-034."""
    centers = {"age": 60, "weight": 70, "seen": 1.7e12}
    terms = [{"column": name, "center": center, "scale": 10} for name, center in centers.items()]
    result = total(fleet.folders, {"op": "products", "terms": terms})
    for first, second in (("age", "weight"), ("age", "seen"), ("weight", "seen")):
        both = ~np.isnan(fleet[first] + fleet[second])
        n, (x, y, xx, yy, xy) = result.take(2)[1], result.reals(5)
        actual = (xy - x * y / n) / np.sqrt((xx - x * x / n) * (yy - y * y / n))
        expected = np.corrcoef(fleet[first][both], fleet[second][both] - centers[second])[0, 1]
        assert (n, actual) == (both.sum(), pytest.approx(expected, rel=1e-9))


def test_people_are_counted_once_across_blocks(tmp_path):
    """STAT-020."""
    folder = write_table(tmp_path, {"x": np.arange(3000) % 2}, np.arange(3000) // 300 * 7)
    result = total([folder], counts({"column": "x", "levels": ["0", "1"]}))
    assert (result.header["people"], result.rest[:4]) == (10, [10, 1500, 10, 1500])


def test_discovery_names_only_common_categories_of_allowed_columns(tmp_path):
    """STAT-030, STAT-031, STAT-041."""
    long = 'a "long" name, über ' * 5
    columns = {
        "secret": ["s"] * 30,
        "ward": ["A"] * 18 + [long] * 7 + ["B"] * 5,
        "stage": [-1] * 26 + [2] * 4,
        "age": np.arange(30),
    }
    rare = {**columns, "ward": ["A"] * 24 + ["one person"] * 6}
    folders = [
        write_table(tmp_path / "a", columns),
        write_table(tmp_path / "b", rare, np.minimum(np.arange(30), 24)),
    ]
    env = policy_env({"columns": ["ward", "stage", "age"], "min_cell": 6})
    assert decode_names(total(folders, DISCOVER, env).rest) == {
        ("column", "ward", "words", None, 0): 2,
        ("column", "stage", "number", None, 1): 2,
        ("column", "age", "number", None, 2): 2,
        ("level", "ward", "A"): 2,
        ("level", "ward", long): 1,
        ("level", "stage", "-1"): 2,
        ("many", "age"): 2,
    }
    names = decode_names(total(folders, {**DISCOVER, "columns": ["ward", "absent"]}).rest)
    assert {item[2] for item in names} == {"words", "A", "B", long}
    assert decode_names(total(folders, {**DISCOVER, "cells": 4}).rest) is None


def test_merged_spellings_count_as_one_category(tmp_path):
    """STAT-030."""
    write_table(tmp_path, {"sex": list("fffFFm")})
    path = tmp_path / "analysis.json"
    path.write_text(path.read_text().replace('"F"', '"f"'))
    assert ("level", "sex", "f") in decode_names(total([tmp_path], DISCOVER).rest)


@pytest.mark.parametrize(
    ("labels", "kind", "mean"),
    [(("no", "yes"), "yes/no", 0.5), (("3", "7"), "number", 5), (("-1", "2"), "number", 0.5)],
)
def test_training_files_are_read_with_the_label_as_a_column(tmp_path, labels, kind, mean):
    """The folder has an earlier release's format, with float32 values (STAT-003, STAT-012)."""
    lines = [f"0.{n % 3 + 1},{'ab'[n % 4 // 2]},,{labels[n % 2]}\n" for n in range(24)]
    (tmp_path / "t.csv").write_text("dose,arm,note,outcome\n" + "".join(lines))
    folder = tmp_path / "data"
    import_table(tmp_path / "t.csv", folder, "outcome")
    for path in folder.glob("analysis*"):
        path.unlink()
    kinds = {i[1]: i[2] for i in decode_names(total([folder], DISCOVER).rest) if i[0] == "column"}
    assert kinds == {"dose": "number", "arm": "words", "outcome": kind, "note": "empty"}
    result = total([folder], moments("note", "outcome"))
    assert not any(result.take(34))
    assert (result.take(2), result.wide()) == ([24, 24], pytest.approx(24 * mean))
    assert total([folder], counts(where=[condition("dose", "<=", 0.1)])).header["rows"] == 8
    doses = {"column": "dose", "edges": [0.1, 0.2, 0.3]}
    assert rows_per_cell([folder], counts(doses)) == [0, 8, 16, 0, 0]


def test_absent_columns_are_errors_unless_optional(fleet):
    """STAT-002."""
    outcome = run_query(fleet.folders[0], moments("height"))
    assert (outcome.code, outcome.outputs) == (2, {})
    assert "has no column height" in outcome.stderr
    query = {"op": "moments", "terms": [indicator("height", ">", 1)], "optional": ["height"]}
    assert not any(total(fleet.folders, query).rest)


def test_the_header_identifies_a_changed_table(tmp_path):
    """STAT-021."""
    prime, env = 2**31 - 1, {"PROPLET_ID": "clinic-a"}
    before, after = (
        total([write_table(tmp_path, {"x": [1]}, snapshot=digit * 32)], counts(), env).header
        for digit in "01"
    )
    change = after["fingerprint"] - before["fingerprint"]
    assert change != 0
    assert (after["locator"] - before["locator"] - change * fnv1a(b"clinic-a")) % prime == 0


def test_per_device_result_fills_only_the_slot_of_that_device(fleet):
    """STAT-001, STAT-047."""
    env = {**policy_env({"per_device": True}), "PROPLET_ID": "b"}
    outcome = run_query(fleet.folders[2], counts(devices=["a", "b", "c"]), env)
    first, own, last = np.array(outcome.outputs["result"].split(), int).reshape(3, -1)
    assert not first.any()
    assert not last.any()
    assert list(own[len(HEADER) :]) == [150, 150, 0, 0]


def test_memory_does_not_grow_with_the_rows(tmp_path):
    """STAT-003."""
    model = {"terms": [{"column": "x"}], "time": "x", "event": {"column": "y"}, "op": "cox"}
    sizes = []
    for rows in (2000, 100_000):
        index = np.arange(rows)
        folder = write_table(tmp_path / str(rows), {"x": index % 50, "y": index % 2}, index // 2)
        outcomes = [run_query(folder, query) for query in (DISCOVER, moments("x", "y"), model)]
        assert [outcome.code for outcome in outcomes] == [0, 0, 0]
        sizes.append([outcome.memory_bytes for outcome in outcomes])
    assert sizes[0] == sizes[1]
