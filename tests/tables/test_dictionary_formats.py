"""Reading and writing data dictionaries."""

import json

import pytest
from roost.tables import PublicColumn, PublicColumns, ReadOptions, TableError
from roost.tables.dictionary.importer import import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.reading import read_dictionary
from roost.tables.dictionary.table_schema import format_table_schema, parse_table_schema
from roost.tables.dictionary.units import find_conversion
from roost.wire.notes import Note

REDCAP = """\
Variable / Field Name,Form Name,Section Header,Field Type,Field Label,\
"Choices, Calculations, OR Slider Labels",Field Note,Text Validation Type OR Show Slider Number,\
Text Validation Min,Text Validation Max,Identifier?
record_id,base,,text,Record,,,,,,
born,base,,text,Date of birth,,,date_dmy,,,y
arm,base,,radio,Arm,"1, None | 2, Drug, high dose",,,,,
height,base,,text,Größe (cm),,,number,120.5,230,
seen,base,,text,Visit,,,date_mdy,2020-01-15,today,
pain,base,,checkbox,Pain,"1, Head | -2, Back",,,,,
died,base,,yesno,Died,,,,,,
intro,base,,descriptive,Welcome,,,,,,
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_a_redcap_dictionary_survives_conversion_to_a_table_schema(tmp_path, encoding):
    """DICT-001, DICT-002."""
    file, warnings = tmp_path / "redcap.csv", []
    file.write_text(REDCAP, encoding, newline="\r\n")
    study = read_dictionary(file, warnings.append)
    _, arm, height, seen, *flags = study.columns
    assert study.id == "record_id"
    assert arm.codes == (("1", "None"), ("2", "Drug, high dose"))
    assert (height.title, height.unit, height.bounds) == ("Größe (cm)", "cm", (120.5, 230))
    assert (seen.kind, seen.bounds[0]) == ("date", 18276)
    assert [flag.name for flag in flags] == ["pain___1", "pain____2", "died"]
    assert [warning[:4] for warning in warnings] == ["born", "seen"]
    assert parse_table_schema(json.loads(json.dumps(format_table_schema(study)))) == study


@pytest.mark.parametrize(
    ("field", "message"),
    [
        ({"name": "a"}, "'a' is defined twice"),
        ({"name": 1}, "field 2 must be an object"),
        ({"type": "float"}, "the type must be one of"),
        ({"categories": "xy"}, "must be a list"),
        ({"categories": ["x", "X"]}, "defined twice"),
        ({"type": "number", "constraints": {"minimum": 2, "maximum": 1}}, "above the maximum"),
        ({"type": "date", "constraints": {"minimum": "01/02/2020"}}, "YYYY-MM-DD"),
    ],
)
def test_an_invalid_field_is_explained(field, message):
    with pytest.raises(TableError, match=message):
        parse_table_schema({"fields": [{"name": "a"}, {"name": "b", **field}]})


def test_choices_may_have_line_breaks_and_non_breaking_spaces(tmp_path):
    file = tmp_path / "redcap.csv"
    file.write_text(REDCAP.replace(" | ", "\n").replace("high ", "high\u00a0"), "utf-8")
    assert read_dictionary(file).columns[1].levels == ("Drug, high dose", "None")


def test_a_misspelled_property_is_reported():
    warnings = []
    parse_table_schema({"fields": [{"name": "w", "format": "x"}]}, warnings.append)
    assert warnings == ["w: these properties are ignored: format"]
    with pytest.raises(TableError, match=r"did you mean 'fields\.0\.unit'"):
        parse_table_schema({"fields": [{"name": "w", "units": "kg"}]})


def test_units_are_converted_only_within_a_dimension():
    factor, offset = find_conversion("°F", "°C")
    assert 98.6 * factor + offset == pytest.approx(37)
    assert find_conversion("µmol/L", "mmol/l") == pytest.approx((0.001, 0))
    assert find_conversion("µmol/L", "mg/dL") is None
    assert find_conversion("G/L", "g/dL") is None


def test_model_metadata_has_only_the_fields_that_released_readers_accept():
    label = json.loads(PublicColumns((), PublicColumn("y", "number")).to_json())["label"]
    assert list(label) == ["name", "kind", "unit", "levels", "bounds", "mean", "scale"]


def test_choices_without_any_codes_are_their_own_codes(tmp_path):
    """DICT-002."""
    file = tmp_path / "redcap.csv"
    file.write_text(REDCAP.replace("1, None | 2, Drug, high dose", "Drug | Placebo"), "utf-8")
    assert read_dictionary(file).columns[1].levels == ("Drug", "Placebo")
    file.write_text(REDCAP.replace("high dose", "high | low"), "utf-8")
    warnings = []
    assert read_dictionary(file, warnings.append).columns[1].name == "height"
    assert Note.warning("arm is left out: a choice must be 'CODE, LABEL': 'low'") in warnings


def test_quotes_that_may_have_joined_rows_of_an_export_are_reported(tmp_path):
    file = tmp_path / "export.csv"
    file.write_text('remark,k\nfine,x\n"a,y\nfine,x\npipe 5",y\nfine,y\n')
    study = parse_table_schema({"fields": [{"name": "k", "categories": ["x", "y"]}]})
    table = import_with_dictionary(
        file, tmp_path / "data", study, MappingAnswers(), ReadOptions(), confirm=lambda _: None
    )
    assert "lines 3 to 5 are read as one row" in str(table.notes[0])


def test_a_schema_can_be_yaml_and_part_of_a_data_package(tmp_path):
    """DICT-001."""
    (tmp_path / "schema.yaml").write_text(
        "fields:\n- {name: smoker, categories: [no, yes]}\n- {name: tags, type: array}\n"
        "- {name: seen, type: date, constraints: {minimum: 1970-01-03}}\n"
    )
    package, table = tmp_path / "datapackage.json", {"name": "a", "schema": "schema.yaml"}
    package.write_text(json.dumps({"resources": [table]}))
    smoker, tags, seen = read_dictionary(package).columns
    assert (smoker.levels, tags.kind, seen.bounds[0]) == (("no", "yes"), "text", 2)
    package.write_text(json.dumps({"resources": [table, {"name": "b", "schema": {}}]}))
    with pytest.raises(TableError, match=r"several tables \(a, b\)"):
        read_dictionary(package)
