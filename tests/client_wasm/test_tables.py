"""The guest finds columns by name, and sees what the schema says."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import safetensors.numpy
from roost.client_wasm.reference import Layer, evaluate
from roost.modeling.inference import predict
from roost.protocol.round.formats.model import parse_model
from roost.tables import (
    ReadOptions,
    Schema,
    combine_table_summaries,
    describe_schema_mismatch,
    encode_table,
    import_table,
    merge_schemas,
)

from .runner import Job, json_model, random_layers, run, safetensors_model

TABLE = (
    "weight,colour,age,kind\n"
    + "".join(
        f"{n / 9:.3f},{['red', 'blue', 'green'][n % 3]},{20 + n},{n % 2}\n" for n in range(20)
    )
    + ",red,70,1\n"
)

NO_COUNTER = ReadOptions(leave_out=frozenset("n"))


def imported(folder: Path, text: str, label: str = "kind", **said: Any) -> dict[str, bytes]:
    """Return a table's files as a mount of the guest."""
    folder.mkdir(exist_ok=True)
    (folder / "t.csv").write_text(text)
    import_table(folder / "t.csv", folder / "data", label, **said)
    return {f"train/{file.name}": file.read_bytes() for file in (folder / "data").iterdir()}


def schema_for(files: Mapping[str, bytes]) -> Schema:
    """Return the schema of one table."""
    return merge_schemas({"p": json.loads(files["train/table.json"])})[0]


def model_for(schema: Schema, layers: tuple[Layer, ...]) -> bytes:
    """Return a model that carries its schema."""
    tensors = {}
    for i, layer in enumerate(layers):
        tensors[f"layers.{i}.weight"] = layer.weight.astype(np.float32)
        tensors[f"layers.{i}.bias"] = layer.bias.astype(np.float32)
    metadata = {"architecture": "mlp", "schema": schema.to_json()}
    return safetensors.numpy.save(tensors, metadata=metadata)


def reordered(text: str) -> str:
    """Return a table with its columns in the opposite order."""
    return "".join(",".join(reversed(line.split(","))) + "\n" for line in text.splitlines())


def test_guest_encodes_table_inputs_according_to_the_schema(tmp_path: Path) -> None:
    """Numbers are scaled, categories are one-hot, and missing numbers get the mean."""
    files = imported(tmp_path, TABLE)
    schema = schema_for(files)
    layers = random_layers([schema.sizes[0], 4, schema.sizes[1]], 3)
    done = run(Job(model_for(schema, layers), files, argv=["evaluate"]))
    assert done.code == 0, done.stderr
    _, blocks = encode_table(tmp_path / "t.csv", schema, ReadOptions())
    [(_, inputs)] = blocks
    labels = np.array([int(line[-1]) for line in TABLE.splitlines()[1:]])
    wanted = evaluate(layers, np.array(inputs).T, labels)
    assert done.events[0]["loss"] == pytest.approx(wanted.loss, abs=1e-5)
    assert done.events[0]["accuracy"] == pytest.approx(wanted.accuracy)


@pytest.mark.parametrize("label", ["kind", "age"])
def test_column_order_does_not_change_the_update(tmp_path: Path, label: str) -> None:
    predict = "number" if label == "age" else "classes"
    files = imported(tmp_path / "a", TABLE, label, predict=predict)
    turned = imported(tmp_path / "b", reordered(TABLE), label, predict=predict)
    schema = schema_for(files)
    assert schema_for(turned) == schema
    model = model_for(schema, random_layers([schema.sizes[0], 4, schema.sizes[1]], 5))
    one, two = (run(Job(model, each, {"epochs": 3})) for each in (files, turned))
    assert one.code == 0, one.stderr
    assert one.files["update"] == two.files["update"]


def test_regression_converges_and_reports_mae_in_label_units(tmp_path: Path) -> None:
    text = "a,b,price\n" + "".join(f"{n},{n % 5},{300 + 20 * n - 7 * (n % 5)}\n" for n in range(40))
    files = imported(tmp_path, text, "price", predict="number")
    schema = schema_for(files)
    model = model_for(schema, random_layers([2, 1], 1))
    done = run(Job(model, files, {"epochs": 60, "lr": 0.05, "batch_size": 8}))
    assert done.code == 0, done.stderr
    assert done.events[0]["mae"] > 100
    assert done.update["metrics"]["mae"] < 1


SECONDS = [f"2026-03-14 10:{n // 60:02}:{n % 60:02}" for n in range(340)]


@pytest.mark.parametrize(
    "cells",
    [
        SECONDS,
        [str(1_765_984_000 + n) for n in range(340)],
        [f"{1_765_984_000_000 + 7 * n}" for n in range(340)],
        [f"{52.5 + n / 1e6:.6f}" for n in range(340)],
        [str(184_320_000 + 3 * n) for n in range(340)],
    ],
    ids=["times", "seconds since 1970", "milliseconds", "places", "meter"],
)
def test_large_close_values_stay_distinguishable_as_feature_and_label(
    tmp_path: Path, cells: list[str]
) -> None:
    """The offset shared by both devices is subtracted before rounding."""
    rows = [f"{cell},{'ab'[n // 170]},{n}\n" for n, cell in enumerate(cells)]
    parts = {
        name: imported(tmp_path / name, "t,k,n\n" + "".join(rows[n::2]), "k", answers=NO_COUNTER)
        for n, name in enumerate("pq")
    }
    tables = {name: json.loads(files["train/table.json"]) for name, files in parts.items()}
    site = combine_table_summaries(tables)
    for asked in (tables, {"site": site}):
        [schema, _] = merge_schemas(asked)
        model = model_for(schema, random_layers([1, 2], 1))
        done = run(Job(model, parts["p"], {"epochs": 100, "lr": 1}))
        assert done.code == 0, done.stderr
        assert done.update["metrics"]["accuracy"] > 0.98
        taught = parse_model(model_for(schema, done.layers))
        said = predict(taught, tmp_path / "p" / "t.csv", ReadOptions())
        assert sum(each.value == "ab"[n // 85] for n, each in enumerate(said)) > 0.98 * 170
    label = imported(tmp_path / "l", "t,k,n\n" + "".join(rows), "t", predict="number")
    schema = schema_for(label)
    model = model_for(schema, random_layers([3, 1], 1))
    done = run(Job(model, label, {"epochs": 100, "lr": 0.1}))
    assert done.update["metrics"]["mae"] < 0.02 * schema.output.scale


def test_unknown_category_is_accepted_but_unknown_class_is_rejected(tmp_path: Path) -> None:
    schema = schema_for(imported(tmp_path / "a", "a,c,k\n1,red,x\n2,blue,y\n", "k"))
    model = model_for(schema, random_layers([3, 2], 1))
    new_word = imported(tmp_path / "b", "a,c,k\n1,pink,x\n2,blue,y\n", "k")
    assert run(Job(model, new_word)).code == 0
    new_class = imported(tmp_path / "c", "a,c,k\n1,red,x\n" + "2,blue,z\n" * 5, "k")
    done = run(Job(model, new_class))
    assert done.code == 2
    assert "k = z, a class that the model does not know" in done.stderr


def test_empty_column_is_treated_as_missing_values(tmp_path: Path) -> None:
    schema = schema_for(imported(tmp_path / "a", "a,b,c,k\n1,5,red,x\n2,7,blue,y\n", "k"))
    model = model_for(schema, random_layers([4, 2], 1))
    [empty, cut] = (
        imported(tmp_path / name, f"a,b,c,k\n1,,{last},x\n2,,,y\n4,,,y\n", "k")
        for name, last in (("b", ""), ("c", "pink"))
    )
    assert json.loads(empty["train/table.json"])["empty"] == ["b", "c"]
    one, two = (run(Job(model, each)) for each in (empty, cut))
    assert one.code == 0, one.stderr
    assert one.files["update"] == two.files["update"]


@pytest.mark.parametrize(
    ("text", "label", "said"),
    [
        ("a,d,k\n1,red,x\n2,blue,y\n", "k", "no column c, which the model takes; it has a, d"),
        ("a,c,k\n1,3,x\n2,4,y\n", "k", "has numbers in column c, where the model takes words"),
        (
            "a,c,q\n1,red,x\n2,blue,y\n",
            "q",
            "label q (classes), but the model predicts k (classes)",
        ),
        ("a,c,k\n1,red,1.5\n2,blue,2.5\n", "k", "label k (a number), but the model predicts k"),
        ("a,c,k\n1 g,red,x\n2 g,blue,y\n", "k", "has column a in g, the model takes it in kg"),
    ],
)
def test_schema_mismatch_error_names_the_column(
    tmp_path: Path, text: str, label: str, said: str
) -> None:
    schema = schema_for(imported(tmp_path / "a", "a,c,k\n1 kg,red,x\n2 kg,blue,y\n", "k"))
    model = model_for(schema, random_layers([3, 2], 1))
    done = run(Job(model, imported(tmp_path / "b", text, label)))
    assert done.code == 2
    assert said in done.stderr


def test_model_with_a_schema_rejects_raw_arrays_and_the_scale_option(tmp_path: Path) -> None:
    files = imported(tmp_path, "a,k\n1,x\n2,y\n", "k")
    model = model_for(schema_for(files), random_layers([1, 2], 1))
    done = run(Job(model, {name: raw for name, raw in files.items() if "json" not in name}))
    assert done.code == 2
    assert "table.json" in done.stderr
    done = run(Job(model, files, {"scale": 0.5}))
    assert done.code == 2
    assert "scale" in done.stderr


@pytest.mark.parametrize(
    "schema",
    ["", "{", "[]", "{}", '{"v":2}', '{"v":1,"inputs":[{}],"output":{"name":"k"}}',
     '{"v":1,"inputs":[{"name":"a","scale":0}],"output":{"name":"k"}}',
     '{"v":1,"inputs":[],"output":{"name":"k"}}'],
)  # fmt: skip
def test_a_bad_schema_is_refused(tmp_path: Path, schema: str) -> None:
    files = imported(tmp_path, "a,k\n1,x\n2,y\n", "k")
    tensors = {"layers.0.weight": np.zeros((2, 1), "f4"), "layers.0.bias": np.zeros(2, "f4")}
    model = safetensors.numpy.save(tensors, metadata={"schema": schema})
    done = run(Job(model, files))
    assert done.code == 2
    assert "schema" in done.stderr


@pytest.mark.parametrize(
    ("output", "said"),
    [
        (b'{"name":"k","classes":["0","1"],"numbers":[0,1],"classes":["0","1","2","3"]}', "twice"),
        (b'{"name":"k","classes":["0","1"],"numbers":[0]}', "fewer"),
        (b'{"name":"k","classes":["0","1"],"numbers":[0,1,2]}', "more"),
        (b'{"name":"' + b"\x80" * 2000 + b'"}', "UTF-8"),
    ],
)
def test_invalid_table_json_is_rejected(tmp_path: Path, output: bytes, said: str) -> None:
    files = imported(tmp_path, "a,k\n1,0\n2,1\n", "k")
    bad = b'{"v":1,"inputs":[{"name":"a","sum":3}],"output":' + output + b"}"
    layers = random_layers([1, 2], 1)
    for model, how in (
        (safetensors_model(layers), "train"),
        (model_for(schema_for(files), layers), "train"),
        (None, "describe"),
    ):
        done = run(Job(model, {**files, "train/table.json": bad}, argv=[how]))
        assert done.code == 2
        assert said in done.stderr


@pytest.mark.parametrize("name", ["x.npy", "label.npy"])
@pytest.mark.parametrize("value", [np.inf, 3e38])
def test_out_of_range_value_error_names_the_file_and_row(
    tmp_path: Path, name: str, value: float
) -> None:
    """This includes a value that overflows only after scaling."""
    files = imported(tmp_path, "a,k\n.1,0.5\n.2,1.5\n.3,1.7\n", "k")
    model = model_for(schema_for(files), random_layers([1, 1], 1))
    raw = bytearray(files[f"train/{name}"])
    raw[-4:] = np.float32(value).tobytes()
    done = run(Job(model, {**files, f"train/{name}": bytes(raw)}))
    assert done.code == 2
    assert f"{name} has a value of" in done.stderr
    assert b"row 2" in done.files["private-cause"]


def test_describe_yields_the_schema_of_table_json_with_rounded_scales(tmp_path: Path) -> None:
    files = imported(tmp_path, TABLE)
    done = run(Job(None, files, argv=["describe"]))
    assert done.code == 0, done.stderr
    rounded, exact = merge_schemas({"p": json.loads(done.files["table"])})[0], schema_for(files)
    assert rounded.output == exact.output
    for got, wanted in zip(rounded.inputs, exact.inputs, strict=True):
        assert (got.name, got.kind, got.words) == (wanted.name, wanted.kind, wanted.words)
        assert 0.5 <= (got.scale / wanted.scale) ** 2 <= 2
        assert abs(got.mean - wanted.mean) <= got.scale / 4
    plain = run(Job(None, {"train/x.npy": b""}, argv=["describe"]))
    assert plain.code == 2
    assert "import the table again" in plain.stderr


def test_update_lists_table_columns_only_if_the_model_has_no_schema(tmp_path: Path) -> None:
    """UPDATE-011."""
    files = imported(tmp_path, "größe,b,k\n1,2,0\n3,4,1\n", "k")
    layers = random_layers([2, 2], 1)
    for model in (safetensors_model(layers), json_model(layers[0])):
        assert run(Job(model, files)).update["columns"] == "größe, b"
        plain = {name: raw for name, raw in files.items() if "json" not in name}
        assert "columns" not in run(Job(model, plain)).update
    schema = schema_for(files)
    assert "columns" not in run(Job(model_for(schema, layers), files)).update


def test_long_column_list_is_reported_as_a_hash(tmp_path: Path) -> None:
    """Truncated lists would be equal if only the last columns differed."""
    told = set()
    for last in "xy":
        names = [*(f"column-{n}-é" for n in range(150)), last]
        text = ",".join([*names, "k"]) + "\n" + "1," * 151 + "0\n" + "2," * 151 + "1\n"
        files = imported(tmp_path / last, text, "k")
        columns = run(Job(safetensors_model(random_layers([151, 2], 1)), files)).update["columns"]
        assert len(columns.encode()) < 1000
        told.add(columns)
    assert len(told) == 2


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (["OK", "Broken pump"], ["ok", "broken  PUMP"]),
        (["Größe", "Maß"], ["GRÖßE", "maß"]),
        (["\uff2f\uff2b", "bad", "e.g. x"], ["ok.", "b\u00adad", "E.G.  x .."]),
        (["True", "False"], ["1", "0"]),
        (["0", "1"], ["Nein", "JA"]),
        (["Хорошо", "Плохо"], ["ХОРОШО", "плохо"]),
        (["AA", "Aa", "aa"], ["AA", "Aa", "aa"]),
    ],
)
def test_category_spellings_are_normalized_across_devices(
    tmp_path: Path, one: list[str], other: list[str]
) -> None:
    for names in ("a,k", "k,a"):
        parts = {}
        for device, words in (("p", one), ("q", other)):
            rows = ((words[n % len(words)], f"{n % len(words)}") for n in range(30))
            text = "".join(
                f"{row[1]},{row[0]}\n" if names == "a,k" else f"{row[0]},{row[1]}\n" for row in rows
            )
            parts[device] = imported(tmp_path / device, f"{names[0]},{names[2]}\n" + text, names[2])
        tables = {device: json.loads(files["train/table.json"]) for device, files in parts.items()}
        [schema, left_out] = merge_schemas(tables)
        assert left_out == {}
        assert schema.sizes[1] == len(one)
        assert not any(describe_schema_mismatch(schema, table) for table in tables.values())
        model = model_for(schema, random_layers([*schema.sizes], 1))
        taught = run(Job(model, parts["p"], {"epochs": 60, "lr": 1}))
        judged = run(Job(model_for(schema, taught.layers), parts["q"], argv=["evaluate"]))
        assert judged.code == 0, judged.stderr
        assert judged.events[0]["accuracy"] == 1
