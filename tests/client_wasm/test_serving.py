"""The guest's streaming mode, against Python's predictions (GUEST-120, GUEST-121)."""

import json
import math
import random
from base64 import b64encode
from contextlib import closing
from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
from roost.client.errors import UsageError
from roost.modeling import local_guest
from roost.modeling.inference import predict_one, predict_record
from roost.modeling.loaded_graph import LoadedGraph
from roost.modeling.sample_inference import predict_sample
from roost.protocol.round.formats.model import encode_model, parse_model
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import dictionary_metadata
from roost.tables.parsing.columns import YES_NO
from roost.tables.parsing.numbers import MISSING_MARKERS
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

from tests.datasets.graphs import bigram, linear
from tests.support.media_models import image_model, text_model

from .runner import Job, json_model, random_layers, run, safetensors_model

INPUTS = (
    InputColumn("heat", unit="°C", mean=20, scale=4),
    InputColumn("pump", "words", words=("A", "Süd", "3", "none")),
    InputColumn("valve.open", "yes/no", mean=0.5, scale=0.5),
    InputColumn("day", "date", mean=19_783, scale=2),
    InputColumn("at", "time", mean=12, scale=6),
)
CLASSES = OutputColumn("state", ("ok", 'wo"rn', "broken"))
NUMBER = OutputColumn("life", mean=500, scale=30)
ROW = {"heat": 21.5, "pump": "A", "valve.open": True, "day": "2024-02-29", "at": "7:30"}
VARIANTS = {
    "heat": [None, -3, 1e-7, 999, 999.0, 45, " 22.5 ", "23 °C", *sorted(MISSING_MARKERS), "N/A"],
    "pump": [None, " a.", "SÜD", 3, "3", 1, "1", "none", "NA", "new", True],
    "valve.open": [None, False, "YES", *YES_NO],
    "day": [
        "2024-03-01T06:30:15.5Z",
        "2024-03-02 23:59",
        "2024-03-01T06:30:00+09:00",
        "2023-12-31",
    ],
    "at": ["23:59:59", "00:00:01.25", None],
}
FIELDS = [
    {"name": "heat", "type": "number", "missingValues": ["999"], "constraints": {"maximum": 40}},
    {"name": "pump", "categories": [{"value": 1, "label": "A"}, {"value": 3, "label": "Süd"}]},
    {"name": "valve.open", "type": "boolean"},
    {"name": "day", "type": "date", "constraints": {"minimum": "2024-03-01"}},
    {"name": "at", "type": "time"},
]


def table_model(output=CLASSES, fields=None):
    schema = Schema(INPUTS, output)
    model = parse_model(safetensors_model(random_layers([8, 16, schema.sizes[1]], 1)))
    codes = dictionary_metadata(fields and parse_table_schema({"fields": fields}), schema)
    return replace(model, metadata={"architecture": "mlp", "schema": schema.to_json(), **codes})


def serve(model, messages):
    payloads = [m if isinstance(m, bytes) else json.dumps(m, indent=1).encode() for m in messages]
    lines = [json.dumps({"topic": "in", "payload": b64encode(p).decode()}) for p in payloads]
    job = Job(encode_model(model), argv=["serve", "json-base64"], env={"MODEL_NAME": "pumps"})
    outcome = run(replace(job, stdin="\n".join(lines).encode()))
    answers = outcome.events
    assert (outcome.code, outcome.stderr, len(answers)) == (0, "", len(messages))
    assert {answer["model"] for answer in answers} == {"fl/models/pumps_v0"}
    return answers


@pytest.mark.parametrize("fields", [None, FIELDS])
@pytest.mark.parametrize("output", [CLASSES, NUMBER])
def test_a_table_model_agrees_with_python(output, fields):
    model = table_model(output, fields)
    rows = [ROW | {name: value} for name, values in VARIANTS.items() for value in values]
    for row, answer in zip(rows, serve(model, rows), strict=True):
        expected = predict_record(model, row)
        warnings = len(expected.pop("model notes", ()))
        assert len(answer.get("warnings", ())) == warnings, row
        for key in expected.keys() - row.keys():
            assert_close(answer[key], expected[key], 2e-4)


def test_nested_keys_a_bom_and_an_id():
    nested = {**ROW, "valve": {"open": True}, "id": "a-1"}
    del nested["valve.open"]
    plain, other = serve(table_model(), [ROW, json.dumps(nested).encode("utf-8-sig") + b"\r\n"])
    assert other == plain | {"id": "a-1", "topic": "in"}


def test_bad_messages_get_errors_that_quote_no_value():
    cells = [("heat", v) for v in ("77 °F", "7,7", "0x77", [77], {}, True, 77e300, "7" * 2000)]
    cells += [("day", "2077-02-29"), ("day", 77), ("at", "7:77"), ("valve.open", 77)]
    others = [b"", b"\xff", b"[]", b"{}", b'{"a":NaN}', b'{"a":' * 999, b'{"\\ud800":1}', b"{}\0"]
    messages = [*(ROW | {name: value} for name, value in cells), *others, b" " * (5 << 20), ROW]
    *errors, last = serve(table_model(), messages)
    assert all(next(iter(answer)) == "error" and "77" not in str(answer) for answer in errors)
    assert errors[0]["error"] == "heat must be a number in °C"
    assert "certainty" in last


def test_no_corrupted_message_ends_the_guest():
    rng, messages = random.Random(0), []
    text = json.dumps(ROW | {"id": "😀", "readings": [[1e-9], {"heat": None}], "numbers": [1, 2]})
    for _ in range(3000):
        at, inserted = rng.randrange(len(text)), rng.choice(["", *'{}[]",:\\u0-.e \0'])
        messages.append((text[:at] + inserted + text[at + rng.randrange(3) :]).encode())
    for model in (table_model(), linear([2], [2], columns=["heat"]), linear([2], [2])):
        serve(model, messages)


def assert_close(actual, expected, tolerance=1e-6):
    if isinstance(expected, dict):
        assert list(actual) == list(expected)
        for key in expected:
            assert_close(actual[key], expected[key])
    elif isinstance(expected, str):
        assert actual == expected
    else:
        assert actual == pytest.approx(expected, rel=3e-5, abs=tolerance)


@pytest.mark.parametrize(
    ("shape", "outputs", "loss", "declared"),
    [
        ([2], [7], "cross_entropy", {}),
        ([3, 2], [2], "cross_entropy", {"classes": ["ok", "worn"]}),
        ([2, 3], [1], "bce_with_logits", {"classes": ["ok", "worn"]}),
        ([6], [1], "bce", {"bias": 0.5}),
        ([3, 2], [3, 4], "cross_entropy", {}),
        ([1, 2, 3], [6], "mse", {}),
        ([2, 3], [2, 2], "mse", {}),
        ([3, 2], [2, 2], "l1", {}),
        ([2, 2], [4], "mse", {"targets": ["heat"]}),
    ],
)
def test_a_series_model_agrees_with_python(shape, outputs, loss, declared):
    rng, size = np.random.default_rng(0), math.prod(shape)
    scaling = {"columns": ["flow", "heat"], "mean": [3, 20], "scale": [0.5, 4]}
    weight = rng.normal(0, 0.1, (math.prod(outputs), size))
    model = linear(shape, outputs, loss, weight=weight, kind="series", **scaling, **declared)
    rows = rng.normal([3, 20], size=(size // 2, 2)).tolist()
    named = [{"heat": heat, "flow": flow} for flow, heat in rows]
    windows = [rows, named, rows[1:], rows * 2, [[1, None], *rows[1:]], [[1], *rows[1:]]]
    single, *answers = serve(model, [named[0], *({"readings": window} for window in windows)])
    expected = predict_sample(model, {"readings": rows})
    del expected["time"]
    assert_close(answers[0]["prediction"], expected)
    assert answers[0] == answers[1]
    assert single == answers[0] if len(rows) == 1 else "error" in single
    assert all("error" in answer for answer in answers[2:])


def test_models_without_columns_take_numbers():
    message = {"numbers": np.linspace(0, 1, 48).tolist()}
    (answer,) = serve(image_model(), [message])
    assert_close(answer["prediction"], predict_sample(image_model(), message))
    model = parse_model(json_model(random_layers([48, 1], 0)[0]))
    expected = predict_one(model, message["numbers"]).probabilities
    assert serve(model, [message])[0]["prediction"]["probabilities"] == pytest.approx(expected)


def test_an_invalid_embedding_index_is_an_error():
    model = bigram(1, np.eye(3), each_position=False)
    graph = model.metadata["graph"].replace('"token"', '"float"')
    model = replace(model, metadata={**model.metadata, "graph": graph})
    bad, good = serve(model, [{"numbers": [3]}, {"numbers": [2]}])
    assert ("embedding" in bad["error"], good["prediction"]["class"]) == (True, "2")


@pytest.mark.parametrize("model", [text_model(), replace(table_model(), metadata={})])
def test_an_unsupported_model_fails_at_startup(model):
    outcome = run(Job(encode_model(model), argv=["serve"]))
    assert (outcome.code, outcome.stdout, "with a project" in outcome.stderr) == (2, b"", True)


def test_a_loaded_graph_is_loaded_once_and_survives_an_error():
    model, messages = text_model(), [{"text": text} for text in ("good", "good night", "sweet")]
    expected = [predict_sample(model, message) for message in messages]
    with (
        patch.object(local_guest, "encode_model", wraps=encode_model) as encode,
        closing(LoadedGraph(model)) as graph,
        graph.in_use(),
    ):
        assert [predict_sample(model, message) for message in messages] == expected
        assert encode.call_count == 1
        with pytest.raises(UsageError, match="shape"):
            graph.predict(np.zeros((1, 99), np.int32), 1)
        assert predict_sample(model, messages[0]) == expected[0]
