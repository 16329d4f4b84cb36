"""Predictions from a site's own format equal those from harmonized rows (DICT-040 ff.)."""

import io

import pandas as pd
import pytest
from roost.client.tabular.model_builder import (
    model_from_sample,
    model_from_schema,
    with_public_columns,
)
from roost.modeling.inference import predict, predict_record, predict_rows
from roost.tables import PublicColumns, ReadOptions, TableError, import_table, read_sample
from roost.tables.dictionary.importer import import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.mapped_table import has_mapped_columns
from roost.tables.mappings.stored_mapping import load_mapping
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.prediction_input import find_dataset

AGE = {"type": "number", "unit": "years", "constraints": {"minimum": 18, "maximum": 100}}
SEXES = [{"value": 1, "label": "male"}, {"value": 2, "label": "female"}]
FIELDS = [
    {"name": "age", **AGE},
    {"name": "sex", "type": "integer", "categories": SEXES},
    {"name": "seen", "type": "date"},
    {"name": "died", "type": "boolean"},
]
STUDY = parse_table_schema({"missingValues": ["", "-99"], "fields": FIELDS})
COLUMNS = columns_from_dictionary(STUDY, "died", ["seen"])
MODEL = with_public_columns(model_from_schema(COLUMNS.schema(), [4], 0, STUDY), COLUMNS)
HARMONIZED = "age,sex\n50,male\n,female\n70.5,female\n"


@pytest.fixture
def run(tmp_path):
    def predict_text(text, mapping=None, model=MODEL):
        (tmp_path / "new.csv").write_text(text)
        notes = []
        predictions = predict(model, tmp_path / "new.csv", ReadOptions(), notes, mapping)
        return predictions, [*map(str, notes)]

    return predict_text


def _import(folder, unit="months", age=600):
    export = folder.parent / "export.csv"
    export.write_text(f"age;Geschlecht;seen;died\n{age};H;2024-01-02;no\n{age};D;2024-01-03;yes\n")
    answers = MappingAnswers(
        sources={"sex": "Geschlecht"},
        recodes={"sex": {"H": "male", "D": "female"}},
        units={"age": unit},
    )
    import_with_dictionary(export, folder, STUDY, answers, ReadOptions(), confirm=lambda _: None)
    return load_mapping(folder)


def test_own_format_gives_the_harmonized_predictions(run, tmp_path):
    """DICT-041."""
    mapping, out = _import(tmp_path / "trial"), io.BytesIO()
    own = run("bed;age;Geschlecht\na;600;H\n\nb;-99;D\nc;846;D\n", mapping)
    predict_rows(MODEL, tmp_path / "new.csv", ReadOptions(), out, mapping=mapping)
    assert own == run(HARMONIZED) == run(HARMONIZED, model=model_from_sample(COLUMNS, [4], 0))
    assert own[1] == []
    assert out.getvalue().decode().splitlines()[3].startswith(f"c;846;D;{own[0][2].value};")


def test_model_knows_the_codes_of_its_dictionary(run):
    expected, _ = run(HARMONIZED)
    assert run("age,sex\n50,1\n-99,2\n70.5,2\n")[0] == expected
    frame = pd.DataFrame({"age": [50, None, 70.5], "sex": [1, 2, 2]})
    assert predict(MODEL, frame, ReadOptions()) == expected
    answer = predict_record(MODEL, {"age": -99, "sex": 2})
    assert answer["certainty"] == round(expected[1].certainty, 4)
    with pytest.raises(TableError, match="'3' is not one of"):
        run("age,sex\n50,3\n60,1\n")


def test_values_outside_the_range_are_named(run, tmp_path):
    """DICT-042."""
    [note] = run("age,sex\n100,male\n600,male\n4,male\n")[1]
    assert "'age' is 600 years in row 2 (2 of 3 rows" in note
    assert "'age' is 600" in predict_record(MODEL, {"age": 600, "sex": 1})["model notes"][0]
    (tmp_path / "sample.csv").write_text("age,died\n41,no\n57,yes\n70,no\n")
    columns = PublicColumns.from_sample(read_sample(tmp_path / "sample.csv", "died"))
    [note] = run("age,x\n99,a\n600,a\n", model=model_from_sample(columns, [], 0))[1]
    assert "'age' is 600 in row 2 (1 of 2 rows" in note


def test_missing_codes_of_a_plain_dataset_apply(run, tmp_path):
    (tmp_path / "old.csv").write_text("age,sex,died\n41,male,no\n77,female,yes\n50,male,no\n")
    options = ReadOptions(missing=frozenset({"77"}))
    import_table(tmp_path / "old.csv", tmp_path / "plain", "died", options)
    coded, mapping = HARMONIZED.replace("\n,", "\n77,"), load_mapping(tmp_path / "plain")
    assert run(coded, mapping, model_from_sample(COLUMNS, [4], 0)) == run(HARMONIZED)


def test_dataset_is_selected_only_if_it_is_unambiguous(tmp_path):
    def find(model):
        file = tmp_path / "export.csv"
        return find_dataset(tmp_path, file, COLUMNS.schema(), ReadOptions(), model, [])

    _import(tmp_path / "a")
    assert find("risk") == tmp_path / "a"
    _import(tmp_path / "b", "years", 50)
    assert find("b") == tmp_path / "b"
    with pytest.raises(TableError, match="select one with --dataset"):
        find("risk")


def test_a_column_without_a_range_is_named():
    with pytest.raises(TableError, match="no range for 'seen'"):
        columns_from_dictionary(STUDY, "died")


def test_a_file_without_first_visits_gets_a_warning(run, tmp_path):
    mapping = _import(tmp_path / "trial")
    mapping.dictionary["fields"].append({"name": "id"})
    mapping.dictionary |= {"primaryKey": ["id", "seen"], "roost:once": ["age"]}
    [note] = run("id;seen;age;Geschlecht\n1;a;600;H\n1;b;;H\n2;b;;D\n", mapping)[1]
    assert "rows without the once-only 'age': 1;" in note


def test_one_renamed_heading_does_not_drop_the_stored_units(tmp_path):
    mapping, file = _import(tmp_path / "trial"), tmp_path / "new.csv"
    file.write_text("age;sex;seen;died\n600;male;2024-02-01;no\n")
    assert has_mapped_columns(file, mapping, ReadOptions())  # `--replace` keeps the dictionary.
    with pytest.raises(TableError, match=r"converts 'age', .* lacks its column 'Geschlecht'"):
        find_dataset(tmp_path, file, COLUMNS.schema(), ReadOptions(), "risk", [])
