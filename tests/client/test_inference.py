"""A model's answers for a table: those of the shared vectors, as the page for phones gives them."""

import base64
import codecs
import csv
import io
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from roost.client.formatting.text_table import to_json_line
from roost.client.models import publish_next_version
from roost.client.mqtt.connection import BrokerConnection
from roost.modeling.inference import (
    predict,
    predict_one,
    predict_record,
    predict_rows,
    require_schema,
)
from roost.protocol.round.formats.model import parse_model
from roost.tables import ReadOptions, TableError

from tests.support.cli import Roost, RunningRoost

VECTORS = Path(__file__).parents[2] / "specs" / "vectors" / "table-models.json"
CASES = json.loads(VECTORS.read_text(encoding="utf-8"))


@pytest.mark.parametrize("case", CASES["models"], ids=[each["name"] for each in CASES["models"]])
@pytest.mark.parametrize("decimal", [".", ","])
def test_table_predictions_match_the_shared_vectors(
    tmp_path: Path, case: dict[str, Any], decimal: str
) -> None:
    """The output uses the input file's separator and decimal mark."""
    separator = {".": ",", ",": ";"}[decimal]
    file, out = tmp_path / "new.csv", io.BytesIO()
    rows = [[cell.replace(".", decimal) for cell in row] for row in CASES["rows"]]
    with file.open("w") as text:
        csv.writer(text, delimiter=separator).writerows([CASES["columns"], *rows])
    model, unknown = parse_model(base64.b64decode(case["model"])), dict[str, str]()
    assert predict_rows(model, file, ReadOptions(), out, unknown) == len(rows)
    assert unknown == {"colour": "blue"}
    _, *said = csv.reader(io.StringIO(out.getvalue().decode()), delimiter=separator)
    answers = [row[len(CASES["columns"]) :][:2] for row in said]
    assert answers == [[cell.replace(".", decimal) for cell in row] for row in case["answers"]]


def test_output_has_a_bom_unless_the_input_is_plain_utf8(tmp_path: Path) -> None:
    """Spreadsheets need the byte order mark to detect UTF-8."""
    model = parse_model(base64.b64decode(CASES["models"][0]["model"]))
    text = ",".join([*CASES["columns"], "größe\n"]) + ",".join([*CASES["rows"][0], "1\n"])
    for encoding, mark in (
        ("utf-8", b""),
        ("cp1252", codecs.BOM_UTF8),
        ("utf-16", codecs.BOM_UTF8),
    ):
        (tmp_path / "new.csv").write_bytes(text.encode(encoding))
        out = io.BytesIO()
        predict_rows(model, tmp_path / "new.csv", ReadOptions(), out)
        assert out.getvalue().startswith(mark + b"born,")
        assert "größe,predicted kind" in out.getvalue().decode()


@pytest.mark.parametrize("case", CASES["models"], ids=[each["name"] for each in CASES["models"]])
def test_single_record_predictions_match_the_shared_vectors(case: dict[str, Any]) -> None:
    model = parse_model(base64.b64decode(case["model"]))
    for row, (value, *certainty) in zip(CASES["rows"], case["answers"], strict=True):
        record = dict(zip(CASES["columns"], row, strict=True))
        said = predict_record(model, record)
        found = said.pop(f"predicted {require_schema(model).output.name}")
        assert found == (value if certainty else pytest.approx(float(value), rel=1e-5))
        assert said.pop("certainty", None) == (float(certainty[0]) if certainty else None)
        if certainty:
            output = require_schema(model).output
            assert 0 <= said.pop(f"probability of {output.name} = {output.classes[-1]}") <= 1
        assert said.pop("model notes", []) == [
            f"{name!r} is {value!r}, a category that the model does not know; it counts as missing"
            for name, value in predict_one(model, record).unknown.items()
        ]
        assert said == record


def test_invalid_record_error_names_the_column() -> None:
    model = parse_model(base64.b64decode(CASES["models"][0]["model"]))
    row = dict(zip(CASES["columns"], CASES["rows"][0], strict=True))
    number = next(each.name for each in require_schema(model).inputs if each.kind == "number")
    with pytest.raises(TableError, match=f"the row is missing {number}"):
        predict_record(model, {name: value for name, value in row.items() if name != number})
    for wrong in ("many", True, "1e999"):
        with pytest.raises(TableError, match=f"{number} is '{wrong}', but must be a number"):
            predict_record(model, {**row, number: wrong})
    assert predict_record(model, {**row, number: None}) is not None


@pytest.mark.system
def test_stdin_inference_follows_the_latest_version_and_survives_bad_rows(
    running: RunningRoost, roost: Roost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    instance, model = running.state.read_instance(), base64.b64decode(CASES["models"][0]["model"])
    assert instance is not None
    (tmp_path / "m.safetensors").write_bytes(model)
    push = ["model", "push", tmp_path / "m.safetensors", "--model", "rows", *running.at]
    assert roost(*push).code == 0
    row = json.dumps(dict(zip(CASES["columns"], CASES["rows"][0], strict=True)))
    answers: list[dict[str, Any]] = []

    def lines() -> Iterator[str]:
        yield row
        yield "no row\n"
        with BrokerConnection.connect(instance.broker) as wire:
            publish_next_version(wire, "rows", parse_model(model), "again", 60)
        # It hears of the new version over a connection of its own, perhaps a moment later.
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            yield row
            if answers[-1]["model"] != answers[0]["model"]:
                return

    def print_(answer: dict[str, Any]) -> str:
        answers.append(answer)
        return to_json_line(answer)

    monkeypatch.setattr("sys.stdin", lines())
    monkeypatch.setattr("roost.cli.commands.models.model.to_json_line", print_)
    said = roost("model", "answer", "rows", *running.at)
    assert said.code == 0, said
    assert [json.loads(line) for line in said.out.splitlines()] == answers
    assert (answers[0]["model"], answers[-1]["model"]) == ("fl/models/rows_v0", "fl/models/rows_v1")
    assert "invalid JSON" in answers[1]["error"]


def test_formulas_in_the_input_are_escaped_in_the_predictions(tmp_path: Path) -> None:
    model, out = parse_model(base64.b64decode(CASES["models"][0]["model"])), io.BytesIO()
    text = ",".join([*CASES["columns"], "@note\n"]) + ",".join([*CASES["rows"][0], "=1+1\n"])
    (tmp_path / "new.csv").write_text(text, encoding="utf-8")
    predict_rows(model, tmp_path / "new.csv", ReadOptions(), out)
    (row,) = csv.DictReader(io.StringIO(out.getvalue().decode()))
    assert row["'@note"] == "'=1+1"


def test_unknown_categories_and_skipped_headers_are_reported(tmp_path: Path) -> None:
    model, file = parse_model(base64.b64decode(CASES["models"][0]["model"])), tmp_path / "new.csv"
    file.write_text("".join(f"{','.join(row)}\n" for row in [CASES["columns"], *CASES["rows"]]) * 2)
    notes, csv_notes = [], []
    assert len(predict(model, file, ReadOptions(), notes)) == 8
    assert predict_rows(model, file, ReadOptions(), io.BytesIO(), notes=csv_notes) == 8
    assert "--probabilities" in csv_notes.pop(0)
    assert csv_notes == notes
    assert [*map(str, notes)] == [
        "rows skipped because they repeat the header: 1, first on line 6",
        "the model does not know 'blue' in column 'colour'; it matches no category",
    ]
