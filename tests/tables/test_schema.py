"""Devices agree on columns by name, whatever order and split their tables have."""

import json
import math
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.tables import (
    AmbiguousTableError,
    InputColumn,
    OutputColumn,
    ReadOptions,
    Schema,
    TableError,
    combine_table_summaries,
    describe_schema_mismatch,
    encode_table,
    import_table,
    merge_schemas,
    schema_from_json,
)

from tests.support.hypothesis_settings import examples

# With two decimals: "1,000" alone would be read in two ways, and questioned.
ROWS = [
    {"weight": f"{n / 7:.2f}", "colour": ["rot", "grün", "blau"][n % 3], "kind": "ab"[n % 2]}
    for n in range(12)
]
NAMES = ["weight", "colour", "kind"]
FORMS = [("utf-8", ",", "."), ("utf-8-sig", ";", ","), ("cp1252", "\t", "."), ("utf-16", "|", ",")]
"""How people save tables: encoding, separator and decimal sign."""


def table(
    folder: Path, rows: list[dict[str, str]], names: list[str], form: tuple[str, str, str]
) -> dict[str, Any]:
    """Import rows with their columns in some order, and return what is told of them."""
    encoding, separator, sign = form
    folder.mkdir(exist_ok=True)
    lines = [names, *([row[name].replace(".", sign) for name in names] for row in rows)]
    text = "".join(f"{separator.join(line)}\n" for line in lines)
    (folder / "t.csv").write_bytes(text.encode(encoding))
    import_table(folder / "t.csv", folder / "data", "kind")
    found: dict[str, Any] = json.loads((folder / "data" / "table.json").read_text())
    return found


def inputs(file: Path, schema: Schema) -> list[tuple[float, ...]]:
    """Return what a model gets of each row."""
    _, blocks = encode_table(file, schema, ReadOptions())
    return [row for _, columns in blocks for row in zip(*columns, strict=True)]


@examples(25)
@given(
    cut=st.integers(3, 9),
    orders=st.tuples(*[st.permutations(NAMES)] * 2),
    forms=st.tuples(*[st.sampled_from(FORMS)] * 2),
    order=st.permutations(ROWS),
)
def test_merged_schema_is_independent_of_format_order_and_partitioning(
    tmp_path_factory: pytest.TempPathFactory,
    cut: int,
    orders: tuple[list[str], list[str]],
    forms: tuple[tuple[str, str, str], tuple[str, str, str]],
    order: list[dict[str, str]],
) -> None:
    folder = tmp_path_factory.mktemp("t")
    whole, _ = merge_schemas({"all": table(folder / "all", order, NAMES, FORMS[0])})
    parts = {
        "a": table(folder / "a", order[:cut], orders[0], forms[0]),
        "b": table(folder / "b", order[cut:], orders[1], forms[1]),
    }
    schema, left_out = merge_schemas(parts)
    assert left_out == {}
    assert [each.name for each in schema.inputs] == ["colour", "weight"]
    assert schema.inputs[0].words == ("blau", "grün", "rot")
    assert schema.output == whole.output
    assert schema.inputs[1].mean == pytest.approx(whole.inputs[1].mean, rel=1e-12)
    assert schema.inputs[1].scale == pytest.approx(whole.inputs[1].scale, rel=1e-9)
    assert schema_from_json(schema.to_json()) == schema
    assert (
        merge_schemas(
            {
                "site": combine_table_summaries(parts),
                "whole": combine_table_summaries({"all": parts["a"]}),
            }
        )[1]
        == {}
    )
    together, _ = merge_schemas({"site": combine_table_summaries(parts)})
    assert together.output == schema.output
    for found, wanted in zip(together.inputs, schema.inputs, strict=True):
        assert found.words == wanted.words
        assert (found.mean, found.scale) == pytest.approx((wanted.mean, wanted.scale), rel=1e-12)
    apart = [row for name in parts for row in inputs(folder / name / "t.csv", schema)]
    for found, wanted in zip(apart, inputs(folder / "all/t.csv", whole), strict=True):
        assert found == pytest.approx(wanted, rel=1e-9, abs=1e-12)


def plain(names: str, **more: Any) -> dict[str, Any]:
    """Return a table of number columns, as it is told."""
    numbers = {"kind": "number", "sum": 1.0, "squares": 1.0, "count": 2, "missing": 0}
    output = {"name": "k", "kind": "classes", "classes": ["0", "1"]}
    inputs = [{"name": name, **numbers, **more.get(name, {})} for name in names.split()]
    return {"v": 1, "rows": 2, "inputs": inputs, "output": {**output, **more.get("k", {})}}


@pytest.mark.parametrize(
    ("other", "why"),
    [
        (plain("mass hue"), "has no column redness, weight; it has hue, mass"),
        (plain("weight redness", k={"name": "q"}), "predicts q, others predict k"),
        (plain("weight redness", k={"unit": "g"}), "predicts k in g, others in no unit"),
        ({}, "sent a table summary in an unknown format"),
        (plain("weight redness", weight={"kind": "colour"}), "in an unknown format"),
        (plain("weight redness", weight={"sum": math.inf}), "in an unknown format"),
        (plain("weight redness", weight={"sum": "1"}), "in an unknown format"),
        (plain("weight redness", weight={"count": -2}), "in an unknown format"),
        (plain("weight redness", k={"classes": [1, 2]}), "in an unknown format"),
        (
            plain("weight redness", k={**plain("k")["inputs"][0]}),
            "predicts k as number, others as classes",
        ),
    ],
)
def test_table_that_differs_from_the_majority_is_excluded_with_a_reason(
    other: dict[str, Any], why: str
) -> None:
    mine = plain("weight redness")
    _, left_out = merge_schemas({"a": mine, "b": other, "c": mine})
    assert list(left_out) == ["b"]
    assert why in left_out["b"]


def test_site_combines_its_table_summaries() -> None:
    numbers = {"kind": "number", "sum": 3.0, "squares": 5.0, "count": 2}
    wide = plain("x y", x={"unit": "kg"}, k=numbers)
    yes = plain("x y", x={"unit": "kg"}, y={"kind": "yes/no"}, k=numbers)
    found = combine_table_summaries({"a": {**wide, "empty": ["z", "x"]}, "b": yes, "c": plain("q")})
    assert found["inputs"] == [
        {"name": "x", "kind": "number", "unit": "kg", "sum": 2.0, "squares": 2.0, "count": 4},
        {"name": "y", "kind": "yes/no", "sum": 2.0, "squares": 2.0, "count": 4},
    ]
    assert found["output"] == {
        "name": "k",
        "kind": "number",
        "sum": 6.0,
        "squares": 10.0,
        "count": 4,
    }
    assert found["empty"] == ["z"]
    assert merge_schemas({"site": found})[1] == {}


@pytest.mark.parametrize(
    ("other", "why"),
    [
        (plain("y x z", x={"unit": "kg"}), ""),
        (plain("x"), "has no column y"),
        (plain("x y", x={"unit": "g"}), "has column x in g, others in kg"),
        (plain("x y", x={"unit": "kg"}, k={"classes": ["0", "7"]}), "has k = 7, a class that"),
        (plain("x y", x={"unit": "kg"}, k={"classes": ["1"]}), ""),
        ({"v": 1}, "in an unknown format"),
    ],
)
def test_new_table_is_checked_against_the_model_schema(other: dict[str, Any], why: str) -> None:
    schema = schema_from_json(merge_schemas({"a": plain("x y", x={"unit": "kg"})})[0].to_json())
    assert why in describe_schema_mismatch(schema, other)
    assert bool(why) == bool(describe_schema_mismatch(schema, other))


def test_invalid_summaries_do_not_count_toward_the_majority() -> None:
    schema, left_out = merge_schemas({"a": {"v": 1}, "b": {"v": 1}, "c": plain("x")})
    assert [each.name for each in schema.inputs] == ["x"]
    assert left_out.keys() == {"a", "b"}
    with pytest.raises(TableError, match="a sent a table summary in an unknown format"):
        merge_schemas({"a": {"v": 1}})


def test_extra_column_on_one_device_is_ignored() -> None:
    schema, left_out = merge_schemas({"a": plain("x y"), "b": plain("x y z"), "c": plain("y x")})
    assert left_out == {}
    assert [each.name for each in schema.inputs] == ["x", "y"]


def test_classes_are_the_sorted_union_over_devices() -> None:
    one, two = plain("x", k={"classes": ["2", "10"]}), plain("x", k={"classes": ["9", "2"]})
    assert merge_schemas({"a": one, "b": two})[0].output.classes == ("2", "9", "10")


def test_device_with_numeric_codes_for_named_classes_is_excluded() -> None:
    words = plain("x", k={"classes": ["setosa", "virginica"]})
    coded = plain("x", k={"classes": ["1", "2"]})
    schema, left_out = merge_schemas({"a": words, "b": words, "c": coded})
    assert schema.output.classes == ("setosa", "virginica")
    told = "has k = 1, 2, others have setosa, virginica: use the same class names"
    assert left_out == {"c": told}
    other = plain("x", k={"classes": ["versicolor"]})
    assert merge_schemas({"a": words, "b": other})[1] == {}
    yes = plain("x", k={"classes": ["no", "yes"]})
    assert merge_schemas({"a": yes, "b": plain("x")})[1] == {}


def test_close_timestamps_are_standardized_accurately(tmp_path: Path) -> None:
    """Sums of squares of epoch seconds are too imprecise to give the variance."""
    rows = [{"t": str(1_765_984_000 + 10 * n), "kind": "ab"[n % 2]} for n in range(60)]
    schema, _ = merge_schemas({"a": table(tmp_path, rows, ["t", "kind"], FORMS[0])})
    [time] = schema.inputs
    assert all(abs(float(row["t"]) - time.mean) / time.scale < 5 for row in rows)


def test_summary_without_spread_is_merged_and_invalid_spread_is_excluded() -> None:
    """Older releases report only sums."""
    new = {"sum": 3e9, "squares": 3e18, "count": 3, "spread": 2.0}
    old = {"sum": 3e9, "squares": 3e18, "count": 3}
    [alone] = merge_schemas({"a": plain("x", x=new)})[0].inputs
    assert alone.scale == pytest.approx(math.sqrt(2 / 3))
    [both] = merge_schemas({"a": plain("x", x=new), "b": plain("x", x=old)})[0].inputs
    assert both.scale == pytest.approx(math.sqrt(2 / 6))
    assert merge_schemas({"b": plain("x", x=old)})[0].inputs[0].scale == 300
    for bad in (-1.0, math.nan, "1"):
        assert "b" in merge_schemas({"a": plain("x"), "b": plain("x", x={"spread": bad})})[1]


def test_constant_column_gets_a_scale_of_1() -> None:
    same = {"sum": 0.3, "squares": 0.03, "count": 3}
    assert merge_schemas({"a": plain("x", x=same)})[0].inputs[0].scale == 1


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"v":2}', '{"v":1,"inputs":[{"a":1}]}'])
def test_invalid_or_newer_schema_is_rejected(text: str) -> None:
    with pytest.raises(TableError, match="schema"):
        schema_from_json(text)


def test_merging_no_tables_is_an_error() -> None:
    with pytest.raises(TableError, match="no table"):
        merge_schemas({})


def inputs_of(folder: Path, text: str) -> list[list[float]]:
    """Return a table's rows as a model takes them that knows weight in kg, and sizes."""
    weight, size = (
        InputColumn("weight", unit="kg"),
        InputColumn("size", "words", words=("38", "XL")),
    )
    (folder / "t.csv").write_text(text)
    _, blocks = encode_table(
        folder / "t.csv", Schema((weight, size), OutputColumn("k")), ReadOptions()
    )
    return [inputs for _, part in blocks for inputs in part]


def test_prediction_validates_only_the_model_input_columns(tmp_path: Path) -> None:
    rows = "".join(f"{n} kg,38,{n}\n" for n in range(9))
    [weight, small, large] = inputs_of(tmp_path, f"weight,size,more\n{rows}9 kg,XL,ERR\n")
    assert weight == list(range(10))
    assert (small, large) == ([1] * 9 + [0], [0] * 9 + [1])
    with pytest.raises(AmbiguousTableError, match=r"also 'ERR'; answer with --missing 'ERR'$"):
        inputs_of(tmp_path, f"weight,size,more\n{rows}ERR,38,1\n")
    with pytest.raises(TableError, match="has column 'weight' in g, the model takes it in kg"):
        inputs_of(tmp_path, "weight,size\n9 g,XL\n8 g,38\n")


def test_minority_columns_are_ignored_without_excluding_devices() -> None:
    tables = {"a": plain("x y own"), "b": plain("x y other"), "c": plain("x y third")}
    schema, left_out = merge_schemas(tables)
    assert left_out == {}
    assert [each.name for each in schema.inputs] == ["x", "y"]


@pytest.mark.parametrize("names", ["ab", "ba"])
def test_empty_column_does_not_exclude_a_device(names: str) -> None:
    words = {"humid": {"kind": "words", "words": ["no"]}}
    for more in ({}, words):
        tables = [plain("x humid", **more), {**plain("x"), "empty": ["humid"]}]
        schema, left_out = merge_schemas(dict(sorted(zip(names, tables, strict=True))))
        assert left_out == {}
        assert [each.name for each in schema.inputs] == ["humid", "x"]
        assert describe_schema_mismatch(schema, tables[1]) == ""
    assert "has no column humid" in describe_schema_mismatch(schema, plain("x"))


def test_date_and_number_columns_are_incompatible(tmp_path: Path) -> None:
    """Spreadsheet serial dates count from 1900, not 1970."""
    dates, serials = ({"d": {"kind": kind}} for kind in ("date", "number"))
    schema, _ = merge_schemas({"a": plain("d", **dates)})
    mismatch = describe_schema_mismatch(schema, plain("d", **serials))
    assert mismatch == "has numbers in column d, others have dates"
    file = tmp_path / "new.csv"
    for cell, problem in (
        ("46082", "numbers in column 'd', where the model takes dates"),
        ("", ""),
    ):
        file.write_text(f"d,e\n{cell},1\n{cell},2\n")
        if problem:
            with pytest.raises(TableError, match=problem):
                encode_table(file, schema, ReadOptions())
        else:
            encode_table(file, schema, ReadOptions())
    numbers = schema_from_json(merge_schemas({"a": plain("d", d={"kind": "yes/no"})})[0].to_json())
    assert describe_schema_mismatch(numbers, plain("d")) == ""
