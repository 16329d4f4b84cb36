"""Compressed files, amounts, repeated places and unreadable cells, as real exports have them."""

import gzip
import math
import re
from dataclasses import replace
from pathlib import Path

import pytest
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.inference import predict
from roost.tables import ReadOptions, TableError, import_table, merge_schemas
from roost.tables.appending.appender import append_table
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.files import compression
from roost.tables.model_dictionary import columns_from_dictionary
from roost.tables.schemas.input_gaps import UnreadableRows
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

HEADER = "size,secured,day,k\n"
ROWS = [f"{n * 7 % 11}.5,{'YN'[n % 2]},2026-03-{n + 13},{'ab'[n % 3 > 0]}\n" for n in range(12)]
TEXT = HEADER + "".join(ROWS)


def store(folder: Path, text: str, **options):
    (folder / "t.csv").write_text(text)
    return import_table(folder / "t.csv", folder / "data", "k", **options)


@pytest.fixture
def model(tmp_path):
    return model_from_schema(merge_schemas({"a": store(tmp_path, TEXT).description()})[0], [2], 0)


def test_a_compressed_table_is_imported_appended_and_predicted_like_its_csv(tmp_path, model):
    """TABLE-093."""
    packed, more = tmp_path / "t.csv.gz", tmp_path / "more.csv.gz"
    packed.write_bytes(gzip.compress(TEXT.encode()))
    more.write_bytes(gzip.compress(f"{HEADER}3.25,Y,2026-04-20,a\n".encode()))
    assert import_table(packed, tmp_path / "packed", "k") == store(tmp_path, TEXT)
    assert predict(model, packed, ReadOptions()) == predict(
        model, tmp_path / "t.csv", ReadOptions()
    )
    append_table(more, tmp_path / "packed")
    assert '"rows": 13' in (tmp_path / "packed/table.json").read_text()


def test_a_small_file_that_expands_hugely_is_refused(tmp_path, monkeypatch):
    """TABLE-093."""
    monkeypatch.setattr(compression, "_ALWAYS_ALLOWED_BYTES", 1 << 20)
    (tmp_path / "t.csv.gz").write_bytes(gzip.compress(b"a,k\n" + b"1,x\n" * (1 << 20)))
    with pytest.raises(TableError, match="expands to more than 1 MB; if you expect that, unpack"):
        import_table(tmp_path / "t.csv.gz", tmp_path / "data", "k")


@pytest.mark.parametrize(
    ("values", "predict_as", "is_warned"),
    [
        (range(0, 750, 25), None, True),
        (range(0, 750, 25), "number", False),
        (range(0, 750, 25), "classes", False),
        (range(30), None, False),
        (range(10, 100, 10), None, False),
    ],
)
def test_a_large_table_with_amounts_as_classes_gets_a_warning(
    tmp_path, values, predict_as, is_warned
):
    """TABLE-094."""
    rows = "".join(f"{n % 7},{value}\n" for n, value in enumerate([*values] * 6))
    notes = store(tmp_path, f"a,k\n{rows}", predict=predict_as).notes
    assert any("--predict number" in note.text for note in notes) == is_warned


@pytest.mark.parametrize(
    ("name", "value", "is_advised"),
    [
        ("City", "San Jos{}", False),
        ("BorrowerCity", "San Jos{}", False),
        ("admission_type_id", "{}", False),
        ("diag_1", "V58.{}", False),
        ("occupation", "clerk {}", False),
        ("patient_id", "{}", True),
        ("city_hall_visitor_id", "{}", True),
        ("holder", "AB-10{}", True),
    ],
)
def test_only_columns_that_may_name_a_person_or_object_suggest_id(
    tmp_path, name, value, is_advised
):
    keys = [chr(65 + n) if "Jos" in value else n * 3 for n in (*range(25), 4, 9)]
    rows = "".join(f"{n % 5},{value.format(key)},{n % 2}\n" for n, key in enumerate(keys))
    notes = store(tmp_path, f"a,{name},k\n{rows}").notes
    assert any(f"--id {name!r}" in note.text for note in notes) == is_advised


@pytest.mark.parametrize(
    ("row", "cell"),
    [
        ("ERR,Y,2026-03-01,a", "ERR"),
        ("1.5,U,2026-03-01,a", "U"),
        ("1.5,Y,soon,a", "soon"),
        ("1.5,Y,2026-02-31,a", "2026-02-31"),
    ],
)
@pytest.mark.parametrize("others", [2, 12])
def test_an_unreadable_cell_fails_only_its_row(tmp_path, model, row, cell, others):
    """TABLE-092."""
    expected = predict(model, tmp_path / "t.csv", ReadOptions())[:others]
    file, notes = tmp_path / "new.csv", []
    file.write_text(f"{HEADER}{''.join(ROWS[:others])}{row}\n")
    *good, bad = predict(model, file, ReadOptions(), notes)
    assert [p.certainty for p in good] == pytest.approx([p.certainty for p in expected])
    assert math.isnan(bad.value)
    [note] = [note for note in notes if isinstance(note, UnreadableRows)]
    assert f"1 row (row {others + 1})" in note.text
    assert note.text.endswith(f"--missing {cell!r}")
    assert predict(model, file, ReadOptions(missing=frozenset({cell})))[-1].certainty


def test_an_unreadable_cell_fails_only_its_row_under_a_dictionary(tmp_path):
    """TABLE-092."""
    fields = [
        {"name": "size", "type": "number", "constraints": {"minimum": 0, "maximum": 20}},
        {"name": "k", "type": "string", "constraints": {"enum": ["a", "b"]}},
    ]
    dictionary = parse_table_schema({"fields": fields})
    schema = columns_from_dictionary(dictionary, "k").schema()
    (tmp_path / "new.csv").write_text("size,n\n1,1\nERR,2\n3,3\n")
    notes = []
    model = model_from_schema(schema, [2], 0, dictionary)
    predictions = predict(model, tmp_path / "new.csv", ReadOptions(), notes)
    assert [p.certainty is None for p in predictions] == [False, True, False]
    assert ["line 3: 'ERR'" in n.text for n in notes if isinstance(n, UnreadableRows)] == [True]


def test_an_unreadable_once_only_cell_is_not_missing_in_later_visits(tmp_path):
    """TABLE-092. The person's other rows take that value, so the file is refused."""
    fields = [
        *({"name": name, "type": "string"} for name in ("id", "visit")),
        {"name": "age", "type": "number", "constraints": {"minimum": 0, "maximum": 120}},
        {"name": "size", "type": "number", "constraints": {"minimum": 0, "maximum": 20}},
        {"name": "k", "type": "string", "constraints": {"enum": ["a", "b"]}},
    ]
    keys = {"primaryKey": ["id", "visit"], "roost:once": ["age"]}
    dictionary = parse_table_schema({"fields": fields, **keys})
    model = model_from_schema(columns_from_dictionary(dictionary, "k").schema(), [2], 0, dictionary)
    (tmp_path / "new.csv").write_text("id,visit,age,size\n1,a,6O,1\n1,b,,2\n2,a,50,3\n")
    with pytest.raises(TableError, match="6O"):
        predict(model, tmp_path / "new.csv", ReadOptions())


@pytest.mark.parametrize(
    ("row", "advice", "options"),
    [
        ("<0.01,Y,14/03/2026,a", "--limits value", {"limits": "value"}),
        ("5.1*,Y,14/03/2026,a", "--drop-marks", {"drop_marks": True}),
        ("1.5,Y,31/02/2026,a", "--missing '31/02/2026'", {"missing": frozenset({"31/02/2026"})}),
        ("1.5,Y,03/14/2026,a", "--missing '03/14/2026'", {"missing": frozenset({"03/14/2026"})}),
    ],
)
def test_a_bound_a_flag_or_a_mistyped_date_fails_only_its_row(
    tmp_path, model, row, advice, options
):
    """TABLE-092."""
    expected = predict(model, tmp_path / "t.csv", ReadOptions())
    file, notes = tmp_path / "new.csv", []
    file.write_text(re.sub(r"2026-03-(\d+)", r"\1/03/2026", TEXT) + f"{row}\n")
    *good, bad = predict(model, file, ReadOptions(), notes)
    assert [p.certainty for p in good] == pytest.approx([p.certainty for p in expected])
    assert math.isnan(bad.value)
    assert [advice in note.text for note in notes if isinstance(note, UnreadableRows)] == [True]
    assert predict(model, file, ReadOptions(**options))[-1].certainty


@pytest.mark.parametrize(("day_first", "month_first"), [(1, 1), (15, 2)])
def test_dates_in_two_orders_still_fail_the_file(tmp_path, model, day_first, month_first):
    dates = [f"{14 + n}/03/2026" for n in range(day_first)]
    dates += [f"03/{14 + n}/2026" for n in range(month_first)]
    (tmp_path / "new.csv").write_text(HEADER + "".join(f"1.5,Y,{date},a\n" for date in dates))
    with pytest.raises(TableError, match="dates that begin with"):
        predict(model, tmp_path / "new.csv", ReadOptions())


@pytest.mark.parametrize(
    ("column", "cells", "warning"),
    [
        (InputColumn("w"), ("150 lb", "160 lb"), "'w' is in lb, but"),
        (
            InputColumn("w", "words", words=("N", "U", "Y"), yes_no=("N", "Y")),
            ("1", "2"),
            "'w' has numbers other than 0 and 1",
        ),
    ],
)
def test_a_column_that_is_empty_in_training_is_empty_in_predictions(
    tmp_path, column, cells, warning
):
    """TABLE-091."""
    inputs = (InputColumn("size"), replace(column, is_optional=True))
    model = model_from_schema(Schema(inputs, OutputColumn("k", ("a", "b"))), [8], 0)
    (tmp_path / "own.csv").write_text(f"size,w\n1,{cells[0]}\n2,{cells[1]}\n")
    (tmp_path / "blank.csv").write_text("size,w\n1,\n2,\n")
    notes = []
    predictions = predict(model, tmp_path / "own.csv", ReadOptions(), notes)
    assert predictions == predict(model, tmp_path / "blank.csv", ReadOptions())
    assert [warning in note for note in map(str, notes) if note.startswith("warning")] == [True]


@pytest.mark.parametrize(
    ("cells", "missing"), [(("0.0", "1.0", ""), ()), (("0", "1", "9"), ("9",))]
)
def test_numbers_that_training_reads_as_no_and_yes_predict_alike(tmp_path, cells, missing):
    """TABLE-091."""
    smoker = InputColumn(
        "w", "words", words=("N", "Y"), yes_no=("N", "Y"), takes_zero_one=True, is_optional=True
    )
    model = model_from_schema(
        Schema((InputColumn("size"), smoker), OutputColumn("k", ("a", "b"))), [8], 0
    )
    for name, column in (("own", cells), ("words", ("N", "Y", ""))):
        (tmp_path / f"{name}.csv").write_text("size,w\n" + "".join(f"1,{c}\n" for c in column))
    predictions = predict(model, tmp_path / "own.csv", ReadOptions(missing=frozenset(missing)))
    assert predictions == predict(model, tmp_path / "words.csv", ReadOptions())
    assert predictions[0] != predictions[1]
