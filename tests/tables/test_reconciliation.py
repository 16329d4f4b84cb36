"""Tables whose imports made different guesses train one model (TABLE-090)."""

from typing import Any

import pytest
from roost.client.tabular.table_disagreements import describe_disagreements
from roost.tables import (
    combine_table_summaries,
    describe_schema_mismatch,
    encode_record,
    merge_schemas,
    schema_from_json,
)
from roost.tables.model_extension import Extension, plan_extension
from roost.tables.schemas.merge import build_schema, reconcile_summaries

from .test_schema import plain

NUMBERS = {"sum": 30.0, "squares": 500.0}
YES_NO = {"kind": "yes/no"}


def words(*names: str) -> dict[str, Any]:
    return {"kind": "words", "words": [*names]}


def warnings_for(tables, outdated=(), **options) -> list[str]:
    notices = describe_disagreements(reconcile_summaries(tables, outdated), "d", **options)
    return [notice.text for notice in notices if notice.level == "warning"]


@pytest.mark.parametrize(
    ("own", "other", "categories", "pair"),
    [
        (words("N", "U", "Y"), YES_NO, ("N", "U", "Y"), ("N", "Y")),
        (words("N", "U", "Y"), {}, ("N", "U", "Y"), ("N", "Y")),  # only 0 and 1
        (words("0", "1", "x"), {}, ("0", "1", "x"), ("0", "1")),
        (words("N", "S"), YES_NO, ("N", "S", "Y"), ("N", "Y")),
        (words("F", "M"), YES_NO, ("F", "M", "no", "yes"), ("no", "yes")),
        (words("f"), YES_NO, ("f", "t"), ("f", "t")),
        (words(), YES_NO, ("no", "yes"), ("no", "yes")),  # All of its categories are rare.
    ],
)
def test_yes_no_merges_with_categories_whichever_is_more_common(own, other, categories, pair):
    first, second = plain("x z", z=own), plain("x z", z=other)
    for tables in ({"a": first, "b": second, "c": second}, {"a": second, "b": first, "c": first}):
        schema, left_out = merge_schemas(tables)
        assert (left_out, len(warnings_for(tables))) == ({}, "F" in categories)
        assert (schema.inputs[1].words, schema.inputs[1].yes_no) == (categories, pair)
        assert schema_from_json(schema.to_json()) == schema
        assert {describe_schema_mismatch(schema, table) for table in tables.values()} == {""}
    for cell, category in (True, pair[1]), ("Nein", pair[0]), (1, pair[1]):
        assert encode_record({"x": 1, "z": cell}, schema) == encode_record(
            {"x": 1, "z": category}, schema
        )


def test_tables_that_agree_get_the_schema_of_earlier_releases():
    schema, _ = merge_schemas(
        {"a": plain("x z", z=words("N", "Y", "U")), "b": plain("z x", z=words("N"))}
    )
    assert "yes_no" not in schema.to_json()
    assert "optional" not in schema.to_json()
    assert encode_record({"x": 1, "z": "true"}, schema)[1:] == [0, 0, 0]


def test_headings_match_regardless_of_case_unless_a_table_has_both():
    loud = {**plain("Y X", k={"name": "K"}), "empty": ["Z"]}
    schema, left_out = merge_schemas({"a": loud, "b": plain("x y z"), "c": plain("x y z")})
    assert ([c.name for c in schema.inputs], schema.output.name) == (["x", "y", "z"], "k")
    assert (left_out, describe_schema_mismatch(schema, loud)) == ({}, "")
    assert not any(column.is_optional for column in schema.inputs)
    both, _ = merge_schemas({"a": plain("t T"), "b": plain("t"), "c": plain("T t")})
    assert [(c.name, c.is_optional) for c in both.inputs] == [("T", True), ("t", False)]


@pytest.mark.parametrize(
    ("usual", "odd", "warning"),
    [
        (NUMBERS, None, "where the table lacks it"),
        (
            words("a"),
            None,
            "if the import excluded it, import the file again with --replace --words 'z'",
        ),
        (NUMBERS, words("0", "1", "2", "many"), "it has words instead of numbers"),
        ({"kind": "date"}, words("soon"), "correct the cells that are not dates"),
        ({"kind": "date"}, NUMBERS, "it has numbers instead of dates"),
        (words("N", "Y", "U"), NUMBERS, "import the file again with --replace --words 'z'"),
        ({"unit": "kg"}, {"unit": "lb"}, "it has numbers in lb instead of numbers in kg"),
    ],
)
def test_a_column_that_one_device_cannot_provide_is_empty_there(usual, odd, warning):
    other = plain("x") if odd is None else plain("x z", z=odd)
    tables = {"a": other, "b": plain("x z", z=usual), "c": plain("x z", z=usual)}
    schema, left_out = merge_schemas(tables)
    alone = merge_schemas({"b": tables["b"]})[0].inputs[1]
    column = schema.inputs[1]
    assert (column.kind, column.words, column.mean) == (alone.kind, alone.words, alone.mean)
    assert (left_out, column.is_optional, describe_schema_mismatch(schema, other)) == ({}, True, "")
    [text] = warnings_for(tables)
    assert text.startswith("'z' counts as empty on a, ")
    assert warning in text
    assert "empty on one device, " in warnings_for(tables, names_devices=False)[0]


@pytest.mark.parametrize("odd", [plain("x"), plain("x z", z=YES_NO)])
def test_a_column_that_a_phone_could_not_read_is_left_out_everywhere(odd):
    tables = {"a": odd, "b": plain("x z", z=words("N", "U")), "c": plain("x z", z=words("Y"))}
    reconciled = reconcile_summaries(tables, {"a"})
    assert ([c.name for c in build_schema(reconciled).inputs], reconciled.left_out) == (["x"], {})
    assert "'z' (a)" in warnings_for(tables, {"a"})[0]
    site = combine_table_summaries(tables)
    assert ([column["name"] for column in site["inputs"]], site.get("empty")) == (["x"], None)


@pytest.mark.parametrize("loud", [plain("X Y"), plain("X Y", k={"name": "K"})])
def test_a_model_takes_the_headings_of_the_phones(loud):
    tables = {"a": plain("x y"), "b": plain("x y"), "c": loud}
    assert [c.name for c in build_schema(reconcile_summaries(tables, {"c"})).inputs] == ["X", "Y"]
    [(device, reason)] = reconcile_summaries(tables, tables).left_out.items()
    assert (device, "make the files alike" in reason) == ("c", True)


@pytest.mark.parametrize(
    ("own", "others", "classes"),
    [
        (["no"], ["N", "V"], ("N", "V")),
        (["yes"], ["x", "y"], ("x", "y")),
        (["no", "yes"], ["N", "U", "Y"], ("N", "U", "Y")),
        (["0", "1"], ["maybe", "no", "yes"], ("maybe", "no", "yes")),
        (["no", "yes"], ["f"], ("f", "t")),
    ],
)
def test_a_yes_no_label_takes_the_words_of_the_other_labels(own, others, classes):
    boolean = plain("x", k={"classes": own})
    schema, left_out = merge_schemas({"a": boolean, "b": plain("x", k={"classes": others})})
    assert (schema.output.classes, left_out) == (classes, {})
    assert describe_schema_mismatch(schema, boolean) == ""
    assert plan_extension(schema, [boolean], is_scaled=True) == Extension()


def test_codes_are_not_taken_for_a_class_that_happens_to_be_called_n():
    named = plain("x", k={"classes": ["A", "N"]})
    _, left_out = merge_schemas({"a": plain("x"), "b": named, "c": named})
    assert left_out == {"a": "has k = 0, 1, others have A, N: use the same class names"}


UNKNOWN = {"sum": 0.0, "squares": 0.0, "count": 0}
ONE_TWO = {"sum": 30.0, "squares": 50.0, "count": 20}
SMOKING = words("former", "no", "yes")


def sites(*columns):
    return {name: plain("x z", z=z) for name, z in zip("abcd", columns, strict=False)}


def test_numbers_without_statistics_do_not_vote_for_categories():
    tables = sites(UNKNOWN, UNKNOWN, UNKNOWN, SMOKING)
    assert merge_schemas(tables)[0].inputs[1].kind == "number"
    [text] = warnings_for(tables)
    assert text.startswith("'z' counts as empty on d, ")


def test_one_stray_cell_loses_no_column_if_another_site_has_numbers_without_statistics():
    tables = sites(words("N", "U", "Y"), YES_NO, UNKNOWN, YES_NO)
    assert merge_schemas(tables)[0].inputs[1].takes_zero_one
    assert not any("counts as empty" in text for text in warnings_for(tables))


def test_the_assumed_coding_of_numbers_without_statistics_is_stated():
    tables = sites(UNKNOWN, SMOKING, SMOKING)
    assert merge_schemas(tables)[0].inputs[1].takes_zero_one
    [text] = warnings_for(tables)
    assert text.startswith("'z' has numbers on a, ")
    assert "reads 0 as 'no', 1 as 'yes', and any other number as missing" in text


def test_no_numbers_are_read_as_yes_no_if_one_device_has_another_coding():
    tables = sites(ONE_TWO, YES_NO, SMOKING, SMOKING)
    column = merge_schemas(tables)[0].inputs[1]
    assert (column.yes_no, column.takes_zero_one) == (("no", "yes"), False)
    [text] = warnings_for(tables)
    assert text.startswith("'z' counts as empty on a, ")


def test_a_test_device_with_another_coding_does_not_fit():
    schema, _ = merge_schemas(sites({}, SMOKING, SMOKING) | {"d": plain("x")})
    assert "has numbers in column z" in describe_schema_mismatch(schema, plain("x z", z=ONE_TWO))


def test_the_categories_0_and_1_merge_with_no_and_yes():
    tables = sites(words("0", "1"), words("N", "U", "Y"))
    column = merge_schemas(tables)[0].inputs[1]
    assert (column.words, column.yes_no, warnings_for(tables)) == (("N", "U", "Y"), ("N", "Y"), [])
    assert "numeric codes on a" in warnings_for(tables, {"a"})[0]


def test_an_input_stays_yes_no_if_another_device_writes_0_and_1():
    """A served model accepts the words only for that type."""
    schema, _ = merge_schemas(sites({}, YES_NO, YES_NO))
    assert schema.inputs[1].kind == "yes/no"
    encoded = [encode_record({"x": 1, "z": cell}, schema) for cell in ("yes", True, 1, 1.0)]
    assert encoded == encoded[:1] * 4


def test_other_numbers_beside_yes_no_get_a_warning():
    tables = sites(ONE_TWO, YES_NO, YES_NO)
    assert merge_schemas(tables)[0].inputs[1].kind == "number"
    [text] = warnings_for(tables)
    assert text.startswith("'z' has numbers other than 0 and 1 on a, but no and yes")


def test_a_device_that_shares_no_category_gets_a_warning():
    """TABLE-021."""
    usual = words("female", "male")
    [text] = warnings_for(sites(words("F", "M"), usual, usual))
    assert text.startswith("'z' has 'F', 'M' on a, and only other categories on the other devices")
    assert warnings_for(sites(words("Female", "other"), usual, usual)) == []
    assert warnings_for(sites(words("Oslo"), words("Rome"), words("Bern"))) == []


@pytest.mark.parametrize("codes", [words("1", "2"), words("1")])
def test_other_codes_stay_separate_with_a_warning(codes):
    [text] = warnings_for(sites(codes, words("N", "U", "Y")))
    assert text.startswith("'z' has numeric codes on a and words on the other devices")


@pytest.mark.parametrize(
    ("own", "usual", "advice"),
    [
        ("crea(umol/L)", "Crea(mg/dL)", "convert the values from umol/L to mg/dL"),
        ("weight_lb", "weight_kg", "convert the values from lb to kg"),
        ("age", "age(years)", "rename it, after converting any other unit"),
    ],
)
def test_a_heading_with_another_unit_needs_a_conversion(own, usual, advice):
    tables = dict.fromkeys("bc", plain(f"x {usual}"))
    [text] = warnings_for(tables | {"a": plain(f"x {own}")})
    assert advice in text
    assert warnings_for(tables | {"a": plain(f"x {usual}")}) == []
