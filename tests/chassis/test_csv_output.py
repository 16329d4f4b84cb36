"""CSV files for people contain no formulas, and their numbers stay numbers."""

import csv
import io

import pytest
from roost.chassis.csv_output import write_rows
from roost.cli.commands.models.model_graph_predict import write_predictions
from roost.client.curve_export import write_csv


def read_back(cells, written=",", read=","):
    out = io.StringIO()
    write_rows(out, [cells], separator=written)
    return next(csv.reader(io.StringIO(out.getvalue()), delimiter=read))


@pytest.mark.parametrize("cell", ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "-1/F(2)", "\uff1d1"])
def test_a_formula_is_escaped_for_any_separator(cell):
    assert read_back([cell]) == [f"'{cell}"]
    for written, read in (",;", ";,", ",\t"):
        assert read_back([f"a{read}{cell}"], written, read) == ["a", f"'{cell}"]


@pytest.mark.parametrize("separator", ",;\t")
def test_numbers_and_ordinary_text_are_unchanged(separator):
    cells = [-1.5, "-1,5", "+3", "-1e-05", "-5 °C", "-€1,100.50", "-", "", "a=b", "a@b", "x, y; z"]
    assert read_back(cells, separator, separator) == list(map(str, cells))


def test_metric_class_and_file_names_are_escaped():
    curve, predictions = io.BytesIO(), io.BytesIO()
    write_csv([{"round": 1, "=1+1": -2.0}], curve)
    assert curve.getvalue().endswith(b",'=1+1\n1,,,,,,,-2.0\n")
    prediction = {"input": "@a.png", "probabilities": {"=1+1": 1.0}}
    write_predictions([prediction], predictions, as_json=False)
    assert b"\n'@a.png,'=1+1," in predictions.getvalue()
