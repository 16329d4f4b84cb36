"""A dictionary gains categories, and an unknown category fails only its row."""

import io
from dataclasses import replace

import pytest
from roost.client.tabular.model_builder import model_from_schema, with_public_columns
from roost.modeling.inference import predict_rows
from roost.proplet.adapters.data.mounts import _is_current_tag
from roost.tables import ReadOptions, TableError, append_table
from roost.tables.dictionary.importer import conformance_tag, import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.mappings.stored_mapping import load_mapping
from roost.tables.model_dictionary import columns_from_dictionary

from tests.tables.test_analysis import analysis_columns

AGE = {"name": "age", "type": "number", "unit": "years"}


def study(*wards, oldest=100, version=0, **keys):
    categories = [{"value": n, "label": label} for n, label in enumerate(wards, 1)]
    fields = [
        AGE | {"constraints": {"minimum": 0, "maximum": oldest}},
        {"name": "ward", "categories": categories},
        {"name": "died", "type": "boolean"},
        *({"name": name} for name in keys.get("primaryKey", ())),
    ]
    return replace(parse_table_schema({"fields": fields, **keys}), reference=f"wards@{version}")


OLD, NEW = study("east", "west"), study("east", "west", "icu", version=1)
OLD_COLUMNS = columns_from_dictionary(OLD, "died")
MODEL = with_public_columns(model_from_schema(OLD_COLUMNS.schema(), [4], 0, OLD), OLD_COLUMNS)
FEBRUARY = "age,ward,died\n480,A,no\n492,icu,yes\n504,west,no\n"


@pytest.fixture
def site(tmp_path):
    """A table under the first dictionary, from a file with ages in months and a local code."""
    (file := tmp_path / "january.csv").write_text("age,ward,died\n600,A,no\n612,west,yes\n")
    answers = MappingAnswers(recodes={"ward": {"A": "east"}}, units={"age": "months"})
    options = ReadOptions()
    import_with_dictionary(file, tmp_path / "data", OLD, answers, options, confirm=str)
    return tmp_path / "data"


def append(site, text, **options):
    (file := site.with_name("new.csv")).write_text(text)
    return append_table(file, site, **options)


def predict(site, text, *, use_mapping=True):
    """Return the output's rows, and the notes."""
    (file := site.with_name("new.csv")).write_text(text)
    out, notes, mapping = io.BytesIO(), [], load_mapping(site) if use_mapping else None
    predict_rows(MODEL, file, ReadOptions(), out, notes=notes, mapping=mapping)
    return out.getvalue().decode().splitlines(), [*map(str, notes)]


@pytest.mark.parametrize("has_rows", [True, False])
def test_an_append_adopts_added_categories_and_keeps_the_rules(site, has_rows):
    """DICT-045."""
    text = FEBRUARY if has_rows else site.with_name("january.csv").read_text()
    result = append(site, text, dictionary=NEW)
    assert (result.added, "adds 'icu' to 'ward'" in str(result.notes)) == (3 * has_rows, True)
    tag = site / ".roost-tag"
    assert (tag.read_text(), _is_current_tag(tag)) == (conformance_tag(NEW), True)
    assert append(site, "age,ward,died\n12,A,no\n24,icu,no\n").added == 2
    assert analysis_columns(site)["age"][-2:] == [1, 2]


@pytest.mark.parametrize(
    "other",
    [study("east"), study("west", "east", "icu"), study("east", "west", "icu", oldest=90)],
    ids=["removed", "recoded", "range"],
)
def test_any_other_change_needs_a_new_import(site, other):
    """DICT-045."""
    with pytest.raises(TableError, match="can only add categories"):
        append(site, FEBRUARY, dictionary=other)
    assert (site / ".roost-tag").read_text() == conformance_tag(OLD)


def test_a_recoding_that_hides_the_new_category_is_reported(site):
    append(site, FEBRUARY, answers=MappingAnswers(recodes={"ward": {"icu": ""}}))
    assert "still read as missing" in str(append(site, FEBRUARY, dictionary=NEW).notes)


def test_skipped_rows_are_added_once_when_the_file_is_repeated(site):
    """DICT-044."""
    with pytest.raises(TableError, match=r"skip 1 row \(line 3\).* lacks 'icu' in 'ward'"):
        append(site, FEBRUARY)
    assert append(site, FEBRUARY, confirm=lambda _: True).added == 2
    with pytest.raises(TableError, match="nothing was appended"):
        append(site, FEBRUARY, confirm=lambda _: True)
    assert append(site, FEBRUARY, dictionary=NEW).added == 1
    assert append(site, FEBRUARY).is_repeat
    assert analysis_columns(site)["age"] == [50, 51, 40, 42, 41]


@pytest.mark.parametrize("edit", ["492,west,yes\n", ""], ids=["corrected", "deleted"])
def test_edited_copy_of_a_partly_stored_file_is_refused(site, edit):
    """TABLE-033."""
    append(site, FEBRUARY, confirm=lambda _: True)
    with pytest.raises(TableError, match="append only the corrected rows"):
        append(site, FEBRUARY.replace("492,icu,yes\n", edit), confirm=lambda _: True)
    assert append(site, "age,ward,died\n492,west,yes\n").rows == 5
    assert append(site, FEBRUARY.replace("icu", "west").replace("480", "468")).added == 3


def test_visits_wait_for_a_skipped_row_with_their_once_only_values(tmp_path):
    """DICT-044."""
    keys = {"primaryKey": ["id", "visit"], "roost:once": ["age"]}
    header, site = "id,visit,age (years),ward,died\n", tmp_path / "data"
    (file := tmp_path / "first.csv").write_text(header + "1,a,50,east,no\n")
    import_with_dictionary(
        file, site, study("east", **keys), MappingAnswers(), ReadOptions(), confirm=str
    )
    text = header + "2,a,60,icu,no\n2,b,,east,no\n3,a,70,east,no\n"
    assert append(site, text, confirm=lambda _: True).added == 1
    assert append(site, text, dictionary=study("east", "icu", **keys)).added == 2
    assert sorted(analysis_columns(site)["age"]) == [50, 60, 60, 70]


@pytest.mark.parametrize("source", ["model", "mapping", "newer mapping"])
def test_an_unknown_category_fails_only_its_prediction(site, source):
    """DICT-044."""
    if source == "newer mapping":
        append(site, FEBRUARY, dictionary=NEW)
    options = {"use_mapping": source != "model"}
    known, _ = predict(site, "age,ward\n48,east\n72,\n", **options)
    rows, [note] = predict(site, "age,ward\n48,east\n60,icu\n72,\n", **options)
    assert rows == [*known[:2], "60,icu,,,", known[2]]
    assert all(part in note for part in ("no prediction for 1 row", "'icu'", "new model"))


def test_the_warning_names_whose_dictionary_lacks_a_category(site):
    """DICT-044: a later version of the dictionary may already have the category."""
    _, [own] = predict(site, "age,ward\n60,icu\n", use_mapping=False)
    assert "because the model lacks 'icu' in 'ward'" in own
    assert "`roost model init --dictionary" in own
    _, [mapped] = predict(site, "age,ward\n60,icu\n")
    assert "because the dataset's dictionary lacks 'icu' in 'ward'" in mapped


def test_a_foreign_code_fails_the_file_unless_the_other_codes_are_confirmed(site):
    """DICT-044: with the codes 0 and 1, the dictionary's 1 would be misread."""
    with pytest.raises(TableError, match="what these codes mean"):
        predict(site, "age,ward\n48,0\n60,1\n")
    append(site, "age,ward,died\n480,1,no\n")
    rows, _ = predict(site, "age,ward\n48,3\n60,1\n")
    assert [row.endswith(",,,") for row in rows[1:]] == [True, False]


def test_a_blank_column_is_named(site):
    """DICT-044."""
    _, [note] = predict(site, "age,ward\n,east\n,west\n")
    assert note == "warning: 'age' is blank in every row; the model assumes 50 years"
    assert "'ward' is blank" in predict(site, "age,ward\n48,\n60,\n")[1][0]
    assert "new row: 'age'" in str(append(site, "age,ward,died\n,A,no\n,A,yes\n").notes)


@pytest.mark.parametrize("use_mapping", [True, False])
def test_headings_match_regardless_of_case(site, use_mapping):
    """TABLE-022."""
    expected, _ = predict(site, "age,ward\n48,east\n", use_mapping=use_mapping)
    rows, notes = predict(site, "AGE,Ward\n48,east\n", use_mapping=use_mapping)
    assert (rows[0][:9], rows[1:], notes) == ("AGE,Ward,", expected[1:], [])
    assert append(site, "AGE,WARD,DIED\n480,A,no\n").added == 1
    assert analysis_columns(site)["age"][-1] == 40
