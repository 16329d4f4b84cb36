"""A dataset stores how it was read, and later files are read in the same way."""

import json

import numpy as np
import pandas as pd
import pytest
from roost.tables import ReadOptions, TableError, import_table, open_mapped_table
from roost.tables.dictionary.importer import import_with_dictionary
from roost.tables.dictionary.mapping import MappingAnswers
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.files.row_source import LineAccount

from tests.tables.test_analysis import analysis_columns, store

STUDY = parse_table_schema(
    {
        "primaryKey": "id",
        "fields": [
            {"name": "id"},
            {"name": "age", "type": "number", "unit": "years"},
            {"name": "seen", "type": "date"},
            {"name": "died", "type": "boolean"},
        ],
    }
)
EXPORT = "id;Alter;seen;died\n1;600;2024-01-05;1\n2;726,0;2024-02-05;0\n"
IN_MONTHS = MappingAnswers({"age": "Alter"}, units={"age": "months"})
SALES = "month,member,price,sold\n2025-01,t,1.5,high\n2025-02,f,2.5,low\n"


def store_export(folder, answers=None, **options):
    (folder / "t.csv").write_text(EXPORT)
    arguments = (STUDY, answers or MappingAnswers(), ReadOptions(**options))
    return import_with_dictionary(folder / "t.csv", folder / "data", *arguments, confirm=str)


def mapped_rows(table, folder, **options):
    with open_mapped_table(table, folder / "data", **options) as mapped:
        return [row for _, row in mapped.form.source.iter_numbered_rows(mapped.form.layout)]


def kinds(table):
    return {column.name: column.kind for column in table.features}


def edit_mapping(folder, section, **entries):
    file = folder / "data.mapping.json"
    mapping = json.loads(file.read_bytes())
    mapping[section] |= entries
    file.write_text(json.dumps(mapping, indent=1), "utf-8-sig", newline="\r\n")


def downgrade_mapping(folder):
    """Leave only the fields that 800f087e wrote."""
    file = folder / "data.mapping.json"
    mapping = json.loads(file.read_text())
    file.write_text(json.dumps({key: mapping[key] for key in ("v", "columns", "left_out", "id")}))


@pytest.mark.parametrize("is_released", [False, True])
def test_a_repeated_import_keeps_an_outcome_out_of_training(tmp_path, is_released):
    store_export(tmp_path, IN_MONTHS, label="died", analysis_only={"seen"})
    if is_released:
        downgrade_mapping(tmp_path)
        with pytest.raises(TableError, match="--dictionary"):
            mapped_rows(tmp_path / "t.csv", tmp_path)
        assert mapped_rows(tmp_path / "t.csv", tmp_path, dictionary=STUDY)[0][0] == "50"
    table = store_export(tmp_path, label="died")
    assert kinds(table) == {"age": "number"}
    assert "adds --analysis-only 'seen'" in table.notes[0].text


def test_files_and_dataframes_are_read_under_the_dictionary(tmp_path):
    store_export(tmp_path, IN_MONTHS, label="died")
    assert mapped_rows(tmp_path / "t.csv", tmp_path)[1] == ["60.5", "2024-02-05", "no", "2"]
    frame = pd.DataFrame({"Alter": [1.125, None, 24]})
    assert mapped_rows(frame, tmp_path, columns=["age"]) == [["0.09375"], ["."], ["2"]]


@pytest.mark.parametrize("is_released", [False, True])
def test_a_repeated_import_keeps_the_types(tmp_path, is_released):
    first = store(tmp_path, SALES, "sold", words={"month"})
    if is_released:
        (tmp_path / "data.mapping.json").unlink()
    assert kinds(store(tmp_path, SALES.replace(",f,", ",t,"), "sold")) == kinds(first)
    assert kinds(store(tmp_path, SALES, "sold", reset=True))["month"] == "date"


def test_stored_answers_resolve_a_later_ambiguous_file(tmp_path):
    store(
        tmp_path,
        "day;x;note\n13/01/1970;1,5;a\n14/01/1970;-9;b\n",
        missing={"-9"},
        leave_out={"note"},
    )
    store(tmp_path, "day;x;note\n02/01/1970;1,234;a\n03/01/1970;-9;b\n")
    np.testing.assert_equal(np.load(tmp_path / "data/analysis.npy"), [[1, 1.234], [2, np.nan]])


def test_a_different_table_replaces_the_dataset_and_the_changes_are_listed(tmp_path):
    store(tmp_path, "Title\na;b;k\n1;2;x\n3;0;y\n", "k", missing={"0"})
    table = store(tmp_path, "a,c\nred,0\nblue,1.5\n")
    assert list(analysis_columns(tmp_path / "data")["c"]) == [0, 1.5]
    for change in ("'a' holds words instead of numbers", "added", "removed", "label is unset"):
        assert change in table.notes[-1].text


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        ({"w": ["3 lb"]}, "lb instead of kg"),
        ({"w": ["a"]}, "words instead"),
        ({"v": [1]}, "no col"),
    ],
)
def test_a_table_that_does_not_fit_the_mapping_is_refused(tmp_path, columns, problem):
    store(tmp_path, "w,k\n1 kg,x\n2 kg,y\n", "k")
    with pytest.raises(TableError, match=problem):
        mapped_rows(pd.DataFrame(columns), tmp_path, columns=["w"])


def test_the_owner_can_edit_the_mapping(tmp_path):
    store(tmp_path, SALES, "sold")
    edit_mapping(tmp_path, "types", price="words")
    edit_mapping(tmp_path, "options", analysis_only=["month"])
    assert kinds(store(tmp_path, SALES)) == {"member": "yes/no", "price": "words"}


@pytest.mark.parametrize(
    ("section", "entries", "problem"),
    [
        ("types", {"price": "date"}, "numbers instead of dates"),
        ("types", {"price": "float"}, "type of 'price' must be one of"),
        ("options", {"leaveout": []}, 'got "leaveout"'),
        ("options", {"leave_out": "price"}, "must be a list"),
        ("options", {"analysis_only": ["prize"]}, "no column 'prize'"),
    ],
)
def test_a_wrong_edit_is_reported(tmp_path, section, entries, problem):
    store(tmp_path, SALES, "sold")
    edit_mapping(tmp_path, section, **entries)
    with pytest.raises(TableError, match=problem):
        store(tmp_path, SALES)
    assert store(tmp_path, SALES, reset=True).rows == 2


def test_every_line_is_accounted_for(tmp_path):
    text = "Title\nx,note\n" + "1,a\n2,b\n" * 5 + '\n3,"two\nlines"\nx,note\n4,a\n'
    skipped = {"header": 2, "blank": 1, "repeated header": 1}
    assert store(tmp_path, text).lines == LineAccount(12, 1, skipped)


def test_a_dataframe_has_no_title_units_or_blank_rows(tmp_path):
    frame = pd.DataFrame({"#": [None, None, 1.5, 2.5], 2024: ["kg", None, "a", "b"]})
    table = import_table(frame, tmp_path / "data")
    assert (table.rows, kinds(table)) == (4, {"#": "number", "2024": "words"})


def test_headings_match_in_any_case_and_duplicates_can_be_left_out(tmp_path):
    table = store(tmp_path, "a,N,N,KIND\n1,2,3,x\n4,5,6,y\n", "kind", leave_out={"n"})
    assert (kinds(table), table.label.column.name) == ({"a": "number"}, "KIND")


def test_the_header_row_is_found_or_specified_and_then_stored(tmp_path):
    assert "Temp" in kinds(store(tmp_path, '"Plot Title: 4"\n"#","Temp"\n1,6.2\n2,5.1\n'))
    text = "site,north\nx,y\n1,2\n3,5\n"
    assert [*kinds(store(tmp_path, text, header_row=2))] == ["x", "y"]
    assert [*kinds(store(tmp_path, text))] == ["x", "y"]
    with pytest.raises(TableError, match="row 9 has no column names"):
        store(tmp_path, text, header_row=9)


def test_the_century_is_asked_once_for_each_column(tmp_path):
    text = "born,seen\n17-Mar-68,02-Jan-70\n01-Jan-05,03-Jan-70\n"
    with pytest.raises(TableError, match="'born' could be in 1968 or 2068"):
        store(tmp_path, text)
    [note] = store(tmp_path, text, century={"born=1930"}).notes
    assert "'seen' are read as 1969 or later" in note.text
    store(tmp_path, text)
    assert list(analysis_columns(tmp_path / "data")["born"]) == [-655, 12784]
    with pytest.raises(TableError, match="must be a year"):
        store(tmp_path, text, century={"19"})


@pytest.mark.parametrize("sign", "./-")
def test_dates_that_may_begin_with_the_year_are_asked(tmp_path, sign):
    text = "at,x\n" + "".join(f"26{sign}04{sign}{day} 12:00,5\n" for day in range(10, 20))
    with pytest.raises(TableError, match="--dates day or --dates year"):
        store(tmp_path, text)


def test_a_column_keeps_its_role_while_it_is_absent(tmp_path):
    store(tmp_path, SALES, "sold", leave_out={"member"}, analysis_only={"month"})
    store(tmp_path, "price,sold\n1.5,high\n2.5,low\n")
    assert kinds(store(tmp_path, SALES)) == {"price": "number"}
