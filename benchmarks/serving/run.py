"""Latency and throughput of a served model, compared with a paho loop around ONNX Runtime."""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import numpy as np
import onnxruntime
from roost.client_wasm import guest_path
from roost.modeling.architectures import init_mlp
from roost.modeling.graph_onnx.export import export_graph_onnx
from roost.modeling.onnx_export import export_onnx
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model
from roost.protocol.task.proplet_requests import StartTask
from roost.protocol.task.request import LineFormat, Restart, TaskInput, TaskSpec, TaskStream
from roost.protocol.task.topics import PRESENCE, START
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema

from benchmarks.comparison import median
from benchmarks.forwarding.run import broker, client
from benchmarks.report import EMPTY
from benchmarks.streams.run import DEADLINE_S, publish, receiving

METHOD: Final = (
    "A proplet runs the guest as `roost model serve` does, on a local Mosquitto and with the spool "
    "on disk. The baseline runs the exported model in ONNX Runtime from a paho callback. Both "
    "compute on one thread, read JSON at QoS 0, publish at QoS 1, and must predict the same "
    "classes. The table model is a 16-32-3 MLP; the convolutional one has two layers on 128 rows "
    "of 3 channels. Latency is the median round trip of 500 messages, sent 2 ms after the previous "
    "answer. Throughput is for a burst of about 2 MB. Medians of three alternating runs."
)
CLASSES: Final = ("ok", "worn", "broken")
COLUMNS: Final = tuple(f"sensor_{n}" for n in range(16))
REPEATS: Final = 3
ROUND_TRIPS: Final = 500
PAUSE_S: Final = 0.002
LATENCY_BUDGET, THROUGHPUT_BUDGET = 2.0, 0.5


def table_case(rng: np.random.Generator) -> tuple[Model, bytes, list[Any]]:
    """Return a table model, its ONNX file, and messages."""
    schema = Schema(tuple(map(InputColumn, COLUMNS)), OutputColumn("state", CLASSES))
    metadata = {"architecture": "mlp", "schema": schema.to_json()}
    model = Model(ModelFormat.SAFETENSORS, init_mlp((16, 32, 3), seed=0), metadata)
    rows = rng.normal(size=(6000, 16)).round(3).tolist()
    # One input vector is faster in ONNX Runtime than an input per column.
    onnx = export_onnx(Model(model.form, model.tensors, {"architecture": "mlp"}), "table")
    return model, onnx, [dict(zip(COLUMNS, r, strict=True)) for r in rows]


def convolutional_case(rng: np.random.Generator) -> tuple[Model, bytes, list[Any]]:
    """Return a classifier for time series, its ONNX file, and messages."""
    shapes = {"w1": (16, 3, 1, 5), "b1": (16,), "w2": (32, 16, 1, 5), "b2": (32,)}
    shapes |= {"w3": (3, 1024), "b3": (3,)}
    conv = {"op": "conv", "stride": [1, 2], "padding": [0, 2], "dilation": [1, 1], "groups": 1}
    nodes = [
        {"op": "input", "shape": [[0, 1], 3, 1, 128]},
        *({"op": "tensor", "name": name, "trained": True} for name in shapes),
        {**conv, "in": [0, 1, 2], "size": [1, 64]},
        {"op": "relu", "in": [7]},
        {**conv, "in": [8, 3, 4], "size": [1, 32]},
        {"op": "relu", "in": [9]},
        {"op": "reshape", "in": [10], "shape": [[0, 1], 1024]},
        {"op": "linear", "in": [11, 5, 6]},
    ]
    graph = {"version": 1, "input": "float", "loss": "cross_entropy", "ignore_index": -100}
    metadata = {
        "architecture": "graph",
        "graph": json.dumps({**graph, "nodes": nodes}),
        "input": json.dumps({"v": 1, "kind": "series", "columns": [*"xyz"], "classes": CLASSES}),
        "output_shape": "[3]",
    }
    tensors = {name: rng.normal(0, 0.1, shape).astype("f4") for name, shape in shapes.items()}
    model = Model(ModelFormat.SAFETENSORS, tensors, metadata)
    windows = rng.normal(size=(700, 128, 3)).round(3).tolist()
    return model, export_graph_onnx(model, "series"), [{"readings": rows} for rows in windows]


def run_baseline(port: int, file: str) -> None:
    """Answer messages until terminated."""
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = options.inter_op_num_threads = 1
    session = onnxruntime.InferenceSession(file, options, ["CPUExecutionProvider"])

    def answer(_client: Any, _userdata: Any, message: Any) -> None:
        row = json.loads(message.payload)
        if "readings" in row:
            window = np.array(row["readings"], "f4").T.reshape(1, 3, 1, -1)
            scores = np.exp(session.run(None, {"inputs": window})[0][0])
            scores /= scores.sum()
        else:
            inputs = {"inputs": np.array([[row[name] for name in COLUMNS]], "f4")}
            scores = session.run(["probabilities"], inputs)[0][0]
        best = scores.argmax()
        fields = {"predicted state": CLASSES[best], "certainty": float(scores[best])}
        loop.publish("paho/out", json.dumps(fields), qos=1)

    loop = client("baseline", port, clean=True)
    loop.on_message = answer
    loop.subscribe("paho/in", qos=0)
    loop.loop_forever()


def start_contenders(model: Model, onnx: bytes, stack: ExitStack) -> int:
    """Start the brokers, the baseline and a proplet with the service; return the local port."""
    central, local = (stack.enter_context(broker()) for _ in range(2))
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (folder / "data").mkdir()
    (folder / "model.onnx").write_bytes(onnx)
    (folder / "data/local-broker.toml").write_text(
        f'url = "mqtt://127.0.0.1:{local}"\nread = ["roost/in"]\npublish = ["roost/out"]\n'
    )
    env = os.environ | {
        "ROOST_BROKER": f"mqtt://127.0.0.1:{central}",
        "ROOST_PROPLET_ID": "device",
        "ROOST_TRUST_SITE": "true",
        "ROOST_STATE_DIR": str(folder / "state"),
        "ROOST_DATA_DIR": str(folder / "data"),
        "ROOST_FILE_IMAGES": str(guest_path().parent),
        "ROOST_LOG_LEVEL": "warning",
    }
    baseline = ["benchmarks.serving.run", str(local), str(folder / "model.onnx")]
    with receiving(central, PRESENCE.filter):
        for module in (baseline, ["roost.proplet"]):
            process = subprocess.Popen([sys.executable, "-m", *module], env=env)
            stack.callback(stack.enter_context(process).terminate)
    lines = LineFormat.JSON_BASE64
    task = TaskSpec(
        image=f"file:{guest_path()}",
        args=("serve", lines.value),
        inputs=(TaskInput(name="model", base64=b64encode(encode_model(model)).decode()),),
        restart=Restart.ALWAYS,
        stream=TaskStream(topics=("$local/roost/in",), to="$local/roost/out", lines=lines),
    )
    request = StartTask(attempt=1, remaining_s=600.0, task=task).encode()
    publish(central, START.format(proplet_id="device", task_id="serve"), [request])
    return local


def measure_latency(port: int, contender: str, payloads: list[bytes]) -> float:
    """Wait until a contender answers, and return its median round trip in milliseconds."""
    sensor, arrivals = client("sensor", port, clean=True), list[float]()
    sensor.on_message = lambda *_: arrivals.append(time.perf_counter())
    sensor.subscribe(f"{contender}/out", qos=0)
    deadline = time.monotonic() + 2 * DEADLINE_S

    def receive() -> None:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{contender} does not answer")
        sensor.loop(0.3)

    while not arrivals:
        sensor.publish(f"{contender}/in", payloads[0])
        receive()
    while time.perf_counter() < arrivals[-1] + 0.3:  # Drain the other probes.
        receive()
    durations = []
    for payload in payloads[:ROUND_TRIPS]:
        time.sleep(PAUSE_S)
        arrivals.clear()
        started = time.perf_counter()
        sensor.publish(f"{contender}/in", payload)
        while not arrivals:
            receive()
        durations.append(arrivals[0] - started)
    sensor.disconnect()
    return 1000 * statistics.median(durations)


def measure_once(port: int, payloads: list[bytes]) -> list[float]:
    """Return Roost's latency and messages per second, then the baseline's."""
    results, classes = [], []
    for contender in ("roost", "paho"):
        results.append(measure_latency(port, contender, payloads))
        with receiving(port, f"{contender}/out", len(payloads)) as received:
            started = time.perf_counter()
            publish(port, f"{contender}/in", payloads)
        results.append(len(payloads) / (time.perf_counter() - started))
        answers = map(json.loads, received)
        classes.append([a.get("predicted state") or a["prediction"]["class"] for a in answers])
    if classes[0] != classes[1]:
        raise RuntimeError("the guest and ONNX Runtime predict different classes")
    return results


def _row(name: str, unit: str, value: float, baseline: float) -> dict[str, Any]:
    places = 3 if unit == "ms" else None
    return {
        "row": name,
        "value": round(value, places),
        "unit": unit,
        "peer": "paho and ONNX Runtime, same run",
        "peer_value": round(baseline, places),
        "ratio": round(value / baseline, 3),
        "budget": EMPTY,
        "met": True,
    }


def measure() -> list[dict[str, Any]]:
    """Return the benchmark's rows."""
    rows = []
    for name, case in (("table", table_case), ("convolutional", convolutional_case)):
        model, onnx, messages = case(np.random.default_rng(0))
        payloads = [json.dumps(message).encode() for message in messages]
        with ExitStack() as stack:
            port = start_contenders(model, onnx, stack)
            runs = [measure_once(port, payloads) for _ in range(REPEATS)]
        latency, rate, peer_latency, peer_rate = median([*map(tuple, runs)])
        rows.append(_row(f"{name} model, median latency", "ms", latency, peer_latency))
        rows.append(_row(f"{name} model, throughput", "messages/s", rate, peer_rate))
    rows[0] |= {"budget": LATENCY_BUDGET, "met": rows[0]["ratio"] <= LATENCY_BUDGET}
    rows[1] |= {"budget": THROUGHPUT_BUDGET, "met": rows[1]["ratio"] >= THROUGHPUT_BUDGET}
    return rows


if __name__ == "__main__":
    run_baseline(int(sys.argv[1]), sys.argv[2])
