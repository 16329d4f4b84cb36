"""Importing real studies: visits, eligibility criteria and REDCap's conventions."""

import csv
import json
from pathlib import Path

import numpy as np
import pytest
from roost.tables import ReadOptions
from roost.tables.dictionary.reading import read_dictionary
from roost.tables.mapped_table import open_mapped_table
from roost.tables.mappings.stored_mapping import TableMapping
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.prediction_input import open_prediction_input
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

FOLDER = Path("data/trial")
REDCAP = """\
field_name,form_name,field_type,field_label,select_choices_or_calculations,field_note,\
text_validation_type_or_show_slider_number,text_validation_min,text_validation_max,identifier
id,entry,text,Study number,,,,,,
arm,entry,radio,Arm,"0, <b>Placebo</b> | 1, Drug",,,NA,NA,
sbp,visit,text,Pressure,,,integer,NA,200,
sym,symptoms,checkbox,<p>Symptoms</p>,"1, Fever | 2, Cough",,,,,
unfinished,other,dropdown,Unfinished,,,,,,
"""
VISITS = (
    "id,redcap_event_name,arm,sbp|1,month_6_arm_1,NA,120|1,baseline_arm_1,1,140|"
    "2,baseline_arm_2,0,150|2,month_6_arm_2,,"
)
SCHEMA = {
    "primaryKey": ["id", "visit"],
    "roost:once": ["age"],
    "roost:eligibility": "age < 85",
    "fields": [
        {"name": "id"},
        {"name": "visit"},
        {"name": "age", "type": "number", "unit": "years", "constraints": {"required": True}},
        {"name": "sbp", "type": "number"},
    ],
}
AGES = "id,visit,age (months),sbp|1,a,600,140|2,a,1080,high|2,b,,130|1,b,,120"


@pytest.fixture
def load(roost):
    def run(rows, *options, schema=None):
        file = Path("trial.json" if schema else "trial.csv")
        file.write_text(json.dumps(schema) if schema else REDCAP)
        Path("export.csv").write_text(rows.replace("|", "\n") + "\n")
        command = f"data import export.csv --dictionary {file} --data-dir data --replace"
        return roost(*command.split(), *options)

    return run


def stored(name):
    columns = json.loads((FOLDER / "analysis.json").read_text())["columns"]
    at = [column["name"] for column in columns].index(name)
    words, values = columns[at].get("words"), np.load(FOLDER / "analysis.npy")[:, at]
    return [None if np.isnan(v) else words[int(v)] if words else v for v in values]


def mapped(column):
    with open_mapped_table("export.csv", FOLDER, columns=[column]) as table:
        return [cell for (cell,) in csv.reader(table.form.source.path.read_text().split())][1:]


def test_a_once_only_form_applies_to_every_visit(load):
    """DICT-017."""
    assert "form entry: apply arm to all" in load(VISITS, "--yes").err
    assert stored("arm") == mapped("arm") == ["Drug", "Drug", "Placebo", "Placebo"]
    assert stored("sbp") == [120, 140, 150, None]
    assert stored("redcap_event_name")[0] == "month_6_arm_1"
    with open_mapped_table("export.csv", FOLDER) as table:
        assert (table.key, table.proposals) == (("id", "redcap_event_name"), [])


def test_a_model_applies_once_only_forms_without_a_sites_mapping(load):
    load(VISITS)
    schema = Schema((InputColumn("arm", "words", words=("Drug", "Placebo")),), OutputColumn("sbp"))
    metadata = dictionary_metadata(read_dictionary(Path("trial.csv")), schema)
    with open_prediction_input(
        "export.csv", schema, metadata, ReadOptions(), TableMapping(), {}
    ) as table:
        assert list(next(table.blocks)[0]) == [1, 1, 0, 0]


def test_the_owner_decides_whether_a_form_repeats(load):
    load(VISITS, "--yes")
    crossover = VISITS.replace("NA", "0")
    assert "--form entry=repeated" in load(crossover, "--yes").err
    assert "forms are: entry, visit" in load(crossover, "--form", "entyr=repeated").err
    assert load(crossover, "--form", "entry=repeated").code == 0
    assert load(VISITS).code == 0
    assert stored("arm") == [None, "Drug", "Placebo", None]


def test_instances_are_kept_but_are_no_features(load):
    rows = "id,redcap_repeat_instrument,redcap_repeat_instance,arm,sbp|" + "|".join(
        f"{n},,,{n % 2},|{n},visit,1,,{100 + n}|{n},visit,2,,{110 + n}" for n in range(20)
    )
    assert load(rows, "--yes", "--label", "arm").code == 0
    assert stored("redcap_repeat_instance")[:3] == [None, 1, 2]
    assert stored("sbp")[:3] == [None, 100, 110]
    assert [c["name"] for c in json.loads((FOLDER / "table.json").read_text())["inputs"]] == ["sbp"]
    assert "repeats the person and visit of line 3" in load(rows + "|0,visit,1,,99").err


def test_eligibility_applies_to_imports_but_not_to_predictions(load):
    """DICT-018."""
    assert "age < 85 excludes 2 of 4 rows" in load(AGES, "--yes", schema=SCHEMA).err
    assert stored("sbp") == [140, 120]
    assert mapped("age") == ["50", "90", "90", "50"]
    assert load(AGES, schema=SCHEMA).code == 0


def test_changed_criteria_need_confirmation_and_change_the_tag(load):
    load(AGES, "--yes", schema=SCHEMA)
    tag = (FOLDER / ".roost-tag").read_text()
    changed = SCHEMA | {"roost:eligibility": "age < 84"}
    refused = load(AGES, schema=changed)
    assert refused.code
    assert "can reveal the affected rows" in refused.err
    load(AGES, "--yes", schema=changed)
    assert (FOLDER / ".roost-tag").read_text() != tag


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"roost:eligibility": "aeg < 85"}, "cannot use 'aeg'"),
        ({"roost:eligibility": "id != 2"}, "cannot use 'id'"),
        ({"roost:eligibility": "age < old"}, "with a number, got 'old'"),
        ({"roost:eligibility": "visit < b"}, "is categorical"),
        ({"roost:eligibility": "age < 5"}, "excludes 4 of 4 rows; check"),
        ({"roost:once": ["aeg"]}, "'aeg' is not a field"),
        ({"policy": {"min_cell": 10}}, "did you mean 'roost:policy'"),
        ({"missingvalues": ["999"]}, "did you mean 'missingValues'"),
    ],
)
def test_an_invalid_declaration_is_refused(load, change, message):
    assert message in load(AGES, "--yes", schema=SCHEMA | change).err
    assert not FOLDER.exists()


def test_an_unanswered_checkbox_is_missing(load):
    """DICT-002."""
    rows = "id,sym___1,sym___2,sym___unk|1,1,0,0|2,0,0,1|3,0,1,0"
    result = load(rows, "--yes")
    assert "--missing unk" in result.out + result.err
    for options in (["--missing", "UNK"], []):
        assert load(rows, *options).code == 0
        assert stored("sym___1") == [1, None, 0]


def test_a_labeled_export_needs_no_answers(load):
    rows = (
        "Study number,Event Name,Arm,Pressure,Symptoms (choice=Fever),Symptoms (choice=Cough)|"
        "1,Baseline,Placebo,140,Checked,Unchecked|1,Month 6,,130,Unchecked,Checked"
    )
    assert load(rows, "--yes").code == 0
    assert (stored("arm"), stored("sym___2")) == (["Placebo"] * 2, [0, 1])


def test_the_owner_can_keep_a_value_outside_a_redcap_range(load):
    """DICT-019."""
    load("id,sbp|1,140|2,150", "--yes")
    assert "sbp: keep 1 value outside" in load("id,sbp|1,140|2,230").err
    assert stored("sbp") == [140, 150]
    load("id,sbp|1,140|2,230", "--yes")
    assert load("id,sbp|1,240|2,230").code == 0
    assert stored("sbp") == [240, 230]
