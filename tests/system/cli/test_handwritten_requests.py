"""The FML demo's request and twenty mistyped versions, sent by mosquitto_pub to both brokers."""

import json
import shutil
import subprocess
from contextlib import closing

import pytest
from roost.client.mqtt.connection import BrokerConnection
from roost.site.audit_report import read_audit
from roost.site.state_dir import StateDir
from wasmtime import wat2wasm

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.registry import FakeRegistry
from tests.support.waiting import DEADLINE_S

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("mosquitto_pub"), reason="mosquitto_pub is not installed"),
]

START, COMPLETE, STATUS = "fl/rounds/start", "fl/rounds/r-0001/complete", "fl/coordinator/state"
REQUEST = """{
  "round_id": "r-0001",
  "model_uri": "fl/models/global_model_v0",
  "task_wasm_image": "oci://example/fl-client-wasm:latest",
  "participants": ["proplet-1", "proplet-2", "proplet-3"],
  "hyperparams": {"epochs": 1, "lr": 0.01, "batch_size": 16},
  "k_of_n": 3,
  "timeout_s": 30
}"""
MISTAKES = [
    ("round_id", "roundId", "'roundId' (did you mean 'round_id'?)"),
    ("model_uri", "model_url", "'model_url' (did you mean 'model_uri'?)"),
    ("task_wasm_image", "task-wasm-image", "did you mean 'task_wasm_image'"),
    ("participants", "particpants", "did you mean 'participants'"),
    ("hyperparams", "hyperparameters", "did you mean 'hyperparams'"),
    ("k_of_n", "K_of_N", "did you mean 'k_of_n'"),
    ("timeout_s", "timeout", "did you mean 'timeout_s'"),
    ("timeout_s", "timeout_seconds", "did you mean 'timeout_s'"),
    (": 30", ': 30, "updateType": "sum"', "did you mean 'update_type'"),
    (": 30", ': 30, "stratgy": "median"', "did you mean 'strategy'"),
    (": 30", ': 30, "strategy": "medain"', "medain"),
    (": 30", ': 30, "update_type": "sum", "strategy": "median"', "cannot combine"),
    (": 30", ': 30, "k_of_n": 2', '"k_of_n" occurs twice'),
    (": 30", ': "30s"', "field 'timeout_s'"),
    ('"k_of_n": 3,', "", "'k_of_n' is missing"),
    ('"k_of_n": 3', '"k_of_n": 4', "k_of_n is 4, but only 3"),
    ("proplet-3", "proplet-2", "proplet-2 more than once"),
    ("fl/models/", "fl/model/", "field 'model_uri'"),
    ("proplet-3", "proplet3", "unknown proplets: proplet3"),
    (": 30", ": 30,", "not JSON"),
]
OUTPUT = b"""training epoch 1
{"progress": 1}
{"round_id": "r-0001", "base_model_uri": "fl/models/global_model_v0", "num_samples": 512,
 "metrics": {"loss": 0.73}, "update": {"w": [0.12, -0.05, 1.01], "b": 0.33}}
"""
CLIENT = """
(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 16) {text})
  (func (export "_start")
    (i32.store (i32.const 0) (i32.const 16))
    (i32.store (i32.const 4) (i32.const {size}))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
"""


@pytest.mark.parametrize("broker", ["embedded", "mosquitto"])
def test_mistakes_are_named_and_the_corrected_request_completes(broker, tmp_path):
    """All requests share one id, and only the last reaches a device (WIRE-011, BIND-028)."""
    state, port = StateDir.at(tmp_path / "state"), free_port()
    with (
        closing(FakeRegistry()) as registry,
        up(state, "--broker", broker, "--port", port, "--proplets", 3, "--dashboard-port", 0),
        BrokerConnection.connect(f"mqtt://127.0.0.1:{port}") as connection,
    ):
        client = CLIENT.format(text=json.dumps(OUTPUT.decode()), size=len(OUTPUT))
        registry.push("fl-client-wasm", "latest", bytes(wat2wasm(client)))
        request, updates = REQUEST.replace("example", registry.host), []

        def ask(topic, text, answer_topic):
            def is_answer(message):
                updates.extend([message] if "/updates/" in message.topic else [])
                return message.topic == answer_topic and bool(message.payload)

            command = ["mosquitto_pub", "-h", "localhost", "-p", str(port), "-t", topic, "-m", text]
            subprocess.run(command, check=True, timeout=DEADLINE_S)
            return json.loads(connection.await_message(is_answer, DEADLINE_S, text).payload)

        index = "fl/models/index"
        connection.subscribe(COMPLETE, STATUS, index, "fl/rounds/+/updates/+", retained=False)
        refused = ask("fl/models/publish", '{"nmae": "toy", "w": [0, 0, 0], "b": 0}', index)
        assert "did you mean 'name'" in refused["refusals"][0]["reason"]
        ask("fl/models/publish", '{"version": 0, "w": [0, 0, 0], "b": 0}', index)
        for old, new, explanation in MISTAKES:
            topic, field = (STATUS, "last_refusal") if old == "round_id" else (COMPLETE, "message")
            assert explanation in ask(START, request.replace(old, new), topic)[field]
        assert not connection.collect("tasks/+/state")
        outcome = ask(START, request, COMPLETE)
        assert (outcome["outcome"], outcome["samples"], len(updates)) == ("completed", 1536, 3)
        model = json.loads(connection.fetch(outcome["model_topic"], DEADLINE_S))
        assert model["w"] == pytest.approx([0.12, -0.05, 1.01])
    rows = [row for row in read_audit(state) if row.topic == START]
    assert [len(row.devices) for row in rows] == [0] * 20 + [3]
    assert {row.outcome for row in rows[:-1]} == {"rejected", "failed"}
