"""The text log format, and the values that the JSON format keeps."""

import json

import pytest
from roost.chassis.log_text import SUMMARY
from roost.chassis.logs import get_logger
from roost.doctor.log_parser import parse_log

from tests.support.logs import log_format

DIGEST = "0123456789ab" + "c" * 52


def log(capsys, **fields):
    """Return the fields of one event as the text format shows them."""
    with log_format("console"):
        get_logger().info("task.finished", **fields)
    (line,) = capsys.readouterr().err.splitlines()
    assert parse_log([line])[0].event == "task.finished"
    return line.partition(" [info] task.finished ")[2]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        (
            {"a": 0.32098765432, "b": 1234.5678, "c": 30.0, "d": 12345},
            "a=0.321 b=1235 c=30 d=12345",
        ),
        ({"loss": float("nan"), "rate": 1e-7}, "loss=nan rate=1e-07"),
        ({"image": f"blob:operator/{DIGEST}"}, "image=blob:operator/0123456789ab"),
        ({"why": f"run allow {DIGEST}"}, f"why='run allow {DIGEST}'"),
        ({"metrics": {"val/dice": 0.5}, "files": ["a", "b"]}, "metrics.val/dice=0.5 files=a,b"),
        ({"why": "w", "a": 1, "reason": "r", "task_id": "t"}, "task_id=t reason=r a=1 why=w"),
        ({"parent": None, "version": 0}, "version=0"),
        ({"a": 1, "b": 2, SUMMARY: {"b": 2}}, "b=2"),
    ],
)
def test_text_fields_are_rounded_shortened_flattened_and_sorted(capsys, fields, text):
    assert log(capsys, **fields) == text


@pytest.mark.parametrize("text", ["a\nb", "a\x1b[2Jb", "a\u2028b", "a \x1b b"])
def test_user_text_adds_no_line_and_no_terminal_code(capsys, text):
    assert log(capsys, value=text, metrics={text: 1}).isprintable()


def test_json_keeps_every_field_and_value(capsys):
    fields = {"metrics": {"loss": 1 / 3}, "digest": DIGEST, "parent": None}
    with log_format("json"):
        get_logger().info("model.published", **fields, **{SUMMARY: {"digest": DIGEST}})
    event = json.loads(capsys.readouterr().err)
    assert event.pop("timestamp")
    assert event == {**fields, "event": "model.published", "level": "info", "service": "test"}
