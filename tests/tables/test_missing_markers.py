"""Missing-value markers that may be categories, such as None, are reported and can be kept."""

import json

import pytest
from roost.tables import (
    AmbiguousTableError,
    ReadOptions,
    append_table,
    encode_record,
    encode_table,
    import_table,
)
from roost.tables.mappings.stored_mapping import load_mapping, save_mapping
from roost.tables.schemas.schema import schema_from_json


def store(folder, cells, label="k", **options):
    rows = "".join(f"{cell},{'NA' if n == 1 else n % 7},{n % 2}\n" for n, cell in enumerate(cells))
    (folder / "t.csv").write_text(f"therapy,crp,k\n{rows}")
    options = ReadOptions(**{name: frozenset(values) for name, values in options.items()})
    return import_table(folder / "t.csv", folder / "data", label, options)


def marker_notes(table):
    return [note for note in table.notes if "--not-missing" in note.option]


@pytest.mark.parametrize("label", ["k", "therapy", None])
@pytest.mark.parametrize("marker", ["NA", "nil", "n/a", "-"])
def test_marker_in_a_categorical_column_gets_a_note(tmp_path, marker, label):
    """TABLE-018. The NA among the numbers needs no note."""
    [note] = marker_notes(store(tmp_path, ["Chemo", "Radio", marker, ""] * 3, label))
    assert note.text == f"{marker!r} in column 'therapy' is read as a missing value"
    assert note.option == f"--not-missing 'therapy={marker}'"


@pytest.mark.parametrize("others", [["Chemo", "Radio"], ["yes", "no"], []])
@pytest.mark.parametrize("repeats", [3, 1100])
def test_not_missing_option_keeps_a_marker_as_a_category(tmp_path, others, repeats):
    """TABLE-018. Without the option, the last two columns are boolean and empty."""
    cells = [*others, "None", ""] * repeats
    assert bool(marker_notes(store(tmp_path, cells))) == ("Chemo" not in others)
    table = store(tmp_path, cells, not_missing=["therapy=none"])
    therapy, crp = table.features
    assert therapy.words == dict.fromkeys([*others, "None"], repeats)
    assert (therapy.missing, crp.kind, crp.missing) == (repeats, "number", 1)
    assert not marker_notes(table)


@pytest.mark.parametrize("others", [["guarantor", "co-applicant"], ["yes", ""]])
@pytest.mark.parametrize("repeats", [3, 600])
def test_none_is_a_category_among_categories(tmp_path, others, repeats):
    """TABLE-018. Among numbers it stays missing."""
    table = store(tmp_path, [*others * repeats, "none", "none"])
    assert (table.features[0].words["none"], marker_notes(table)) == (2, [])
    assert store(tmp_path / "data", ["1", "2", "None"] * 3).features[0].missing == 3


def test_none_is_missing_on_request(tmp_path):
    assert store(tmp_path, ["a", "b", "None"] * 3, missing=["None"]).features[0].missing == 3


@pytest.mark.parametrize("is_released", [False, True])
def test_a_stored_mapping_keeps_its_reading_of_none(tmp_path, is_released):
    """TABLE-018."""
    store(tmp_path, ["a", "b"] * 3)
    if is_released:
        mapping = load_mapping(tmp_path / "data")
        mapping.options["not_missing"] = []
        save_mapping(mapping, tmp_path / "data")
    (tmp_path / "new.csv").write_text("therapy,crp,k\nNone,1,0\n")
    assert (
        "new categories" in str(append_table(tmp_path / "new.csv", tmp_path / "data").notes)
    ) != is_released
    assert store(tmp_path, ["a", "b", "None"] * 3).features[0].missing == 3 * is_released


def test_a_kept_marker_after_the_first_rows_changes_the_type(tmp_path):
    for first in (["yes", "no"], ["", ""]):
        table = store(tmp_path, [*first * 600, "None"], not_missing=["therapy=None"])
        assert table.features[0].words["None"] == 1


def test_kept_marker_in_a_numeric_column_is_ambiguous(tmp_path):
    with pytest.raises(AmbiguousTableError, match="'crp' holds numbers, but also 'NA'"):
        store(tmp_path, ["DE", "NA"] * 10, not_missing=["NA"])


def test_words_option_still_treats_markers_as_missing(tmp_path):
    """Released commands use --words for numeric codes, among which NA is missing."""
    assert store(tmp_path, ["1", "2", "NA"] * 3, words=["therapy"]).features[0].missing == 3


def test_prediction_uses_a_models_category_without_the_option(tmp_path):
    """TABLE-018."""
    output = {"name": "k", "classes": ["0", "1"]}
    inputs = [{"name": "therapy", "kind": "words", "words": ["Chemo", "None"]}]
    schema = schema_from_json(json.dumps({"v": 1, "inputs": inputs, "output": output}))
    (tmp_path / "t.csv").write_text("therapy,k\nNone,0\nNA,1\n,0\n")
    [(_, encoded)] = encode_table(tmp_path / "t.csv", schema, ReadOptions(header=True))[1]
    assert encoded == [[0, 0, 0], [1, 0, 0]]
    assert encode_record({"therapy": "None"}, schema) == [0, 1]
    assert encode_record({"therapy": None}, schema) == [0, 0]
