"""What scripts rely on: slips are shown, they can wait, and refusals have the right status."""

import asyncio
from collections.abc import AsyncIterator, Callable
from hashlib import sha256
from pathlib import Path

import httpx
import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.client.rounds import Policy, round_options_to_fields
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.protocol.round.messages import ExperimentStart, ExperimentState
from roost.protocol.round.topics import EXPERIMENT_START
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.schedule import SetSchedule
from roost.protocol.task.state import Tally
from roost.protocol.task.topics import LAUNCH, SCHEDULE_SET
from wasmtime import wat2wasm

from .conftest import NAME, DashboardHarness
from .messages import BASE, experiment, presence, round_outcome, schedule, task
from .tables import BYTES
from .test_actions import stub_responder
from .test_tokens import TOKENS, bearer

STRICT = {"Prefer": "wait=5, handling=strict"}
JSON = {"Content-Type": "application/json"}


def program(code: int) -> bytes:
    """A WASI command; each number makes another file."""
    text = f'(module (memory (export "memory") {code}) (func (export "_start")))'
    return bytes(wat2wasm(text))


def test_unknown_fields_are_listed_or_refused(harness: DashboardHarness) -> None:
    """Nested fields are listed too, but hyperparameters are left to the guest (API-050)."""
    harness.publish(presence("p"))
    got = stub_responder(harness, EXPERIMENT_START.template, lambda _: experiment("e"))
    order = {
        "experiment_id": "e", "model_uri": BASE, "epochs": 3, "hyperparams": {"lr": 0.5},
        "until": {"accuracy": 0.9, "f1": 1}, "labels": {},
    }  # fmt: skip
    refused = harness.call("POST", "/api/v1/experiments", json=order, headers=STRICT)
    assert (refused.status_code, got) == (422, [])
    assert "epochs, until.f1" in refused.json()["detail"]
    refused = harness.call("POST", "/api/v1/experiments", json={**order, "until": {"los": 1}})
    assert (refused.status_code, got) == (422, [])
    assert "did you mean 'until.loss'" in refused.json()["detail"]
    refused = harness.call("POST", "/api/v1/experiments", json={**order, "dp_sgd": {"noise": 1}})
    assert (refused.status_code, got) == (422, [])
    assert "'hyperparams.dp_sgd'" in refused.json()["detail"]
    answer = harness.call("POST", "/api/v1/experiments?wiat=1", json=order)
    assert (answer.status_code, answer.json()["ignored"]) == (201, ["wiat", "epochs", "until.f1"])
    assert int(answer.headers["content-length"]) == len(answer.content)
    assert ExperimentStart.decode(got[0].payload).hyperparams == {"lr": 0.5}
    listed = harness.call("GET", "/api/v1/tasks?stauts=failed&status=faled,queued")
    assert listed.json()["ignored"] == ["stauts", "status=faled"]
    assert listed.headers["roost-ignored"] == "stauts,status=faled"
    assert "ignored" not in harness.get("tasks", status="failed")
    inner = {"cron": "@daily", "task": {"image": "program:x", "outputs": [{"tpoic": "a"}]}}
    refused = harness.call("PUT", "/api/v1/schedules/s", json=inner, headers=STRICT)
    assert "task.outputs.0.tpoic" in refused.json()["detail"]


def test_a_response_without_a_body_lists_unknown_fields_in_its_header(
    harness: DashboardHarness,
) -> None:
    """A 204 response stays empty, because only a header can list the fields (API-050)."""
    answer = harness.call("DELETE", "/api/v1/session?everywhere=true")
    assert (answer.status_code, answer.content) == (204, b"")
    assert answer.headers["roost-ignored"] == "everywhere"


def test_every_sdk_round_option_is_in_the_openapi_schema(harness: DashboardHarness) -> None:
    """Regression: a private experiment listed its `epsilon` as ignored."""
    schemas = harness.get("openapi.json")["components"]["schemas"]
    fields = round_options_to_fields(dict.fromkeys(Policy.__annotations__, ()))  # type: ignore[arg-type]
    for order in ("RoundBody", "ExperimentBody"):
        assert fields.keys() - schemas[order]["properties"].keys() == {"project"}  # PROJ-032


def test_wrong_method_content_type_or_size_gets_the_right_status(harness: DashboardHarness) -> None:
    """API-021."""

    async def endless() -> AsyncIterator[bytes]:
        while True:
            yield bytes(1 << 20)

    wrong = harness.call("DELETE", "/api/v1/tasks/x")
    assert (wrong.status_code, wrong.headers["allow"]) == (405, "GET, HEAD")
    assert harness.call("HEAD", "/api/v1/now").status_code == 200
    for kind in ("text/plain", "multipart/form-data", "application/x-www-form-urlencoded", ""):
        for path in ("tables", "programs", "samples/digits", "tasks/t/cancel"):
            sent = {"content": b"{}", "headers": {"Content-Type": kind}}
            assert harness.call("POST", f"/api/v1/{path}", **sent).status_code == 415
    foreign = {**BYTES, "Origin": "http://evil.example"}
    assert harness.call("POST", "/api/v1/tables", content=b"a", headers=foreign).status_code == 403
    for path, headers, content, words in (
        ("tables", {**BYTES, "Content-Length": str(101 << 20)}, b"", "100 MB"),
        ("programs", BYTES, endless(), "64 MB"),
        ("tasks", JSON, endless(), "request body exceeds"),
    ):
        large = harness.call("POST", f"/api/v1/{path}", content=content, headers=headers)
        assert (large.status_code, words in large.json()["detail"]) == (413, True)
    broken = harness.call("POST", "/api/v1/rounds", content=b'{"a":}', headers=JSON).json()[
        "detail"
    ]
    assert broken == "request body: not JSON: Expecting value at line 1, column 6"


def test_viewer_cannot_write_except_to_predict_log_in_or_log_out() -> None:
    """API-022."""
    harness = DashboardHarness(tokens=TOKENS)
    viewer, operator = bearer(TOKENS.viewer), bearer(TOKENS.operator)
    paths = harness.call("GET", "/api/v1/openapi.json", headers=viewer).json()["paths"]
    asked = [(method, path) for path in paths for method in paths[path] if method != "get"]
    asked.append(("get", "/api/v1/tasks/t/output"))
    allowed = [
        path.removeprefix("/api/v1/")
        for method, path in asked
        if harness.call(method, path, headers=viewer).status_code != 403
    ]
    assert allowed == ["models/{name}/versions/{version}/predict", "session", "session"]
    roles = [
        harness.call("GET", "/api/v1/session", headers=each) for each in (viewer, operator, {})
    ]
    assert [each.json().get("role") for each in roles] == ["viewer", "operator", None]
    assert roles[2].status_code == 401


def test_wait_parameter_blocks_until_the_task_finishes_or_time_runs_out(
    harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There are more waiting requests than threads (API-051)."""
    harness.publish(task("t"))
    assert harness.get("tasks/t", wait=0.01)["state"] == "running"
    listen, waiting = harness.watch.add_change_listener, []

    def end_when_all_wait(listener: Callable[[], None]) -> Callable[[], None]:
        waiting.append(listener)
        if len(waiting) == 51:
            end = task("t", "succeeded", stdout_tail="hi")
            asyncio.get_running_loop().call_soon(harness.publish, task("t", attempt=2), end)
        return listen(listener)

    async def ask() -> list[httpx.Response]:
        transport = httpx.ASGITransport(harness.app)
        async with httpx.AsyncClient(transport=transport, base_url=f"http://{NAME}") as client:
            paths = ["t/output", *["t"] * 50]
            return await asyncio.gather(
                *(client.get(f"/api/v1/tasks/{each}?wait=60") for each in paths)
            )

    monkeypatch.setattr(harness.watch, "add_change_listener", end_when_all_wait)
    output, *states = asyncio.run(ask())
    assert (output.text, {each.json()["state"] for each in states}) == ("hi\n", {"succeeded"})


def test_waiting_for_an_experiment_includes_the_final_evaluation(
    harness: DashboardHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a script would mistake an earlier version for the best (API-051)."""
    end = experiment("e", "completed")
    state = ExperimentState.decode(end.payload).model_copy(update={"measuring": True})
    harness.publish(ReceivedMessage(end.topic, state.encode()))
    listen = harness.watch.add_change_listener

    def measure_soon(listener: Callable[[], None]) -> Callable[[], None]:
        asyncio.get_running_loop().call_soon(harness.publish, end)
        return listen(listener)

    monkeypatch.setattr(harness.watch, "add_change_listener", measure_soon)
    assert not harness.get("experiments/e", wait=60)["measuring"]


def test_incomplete_task_output_returns_409(harness: DashboardHarness) -> None:
    """A task state holds only the tail of one device's stdout."""
    harness.publish(
        task("long", "succeeded", stdout_tail="x" * 4090),
        task("bad", "failed", stdout_tail="half", message="exit 3"),
        task("all", "succeeded", tally=Tally(proplets=2)),
    )
    for name, words in (("long", "`outputs`"), ("bad", "exit 3"), ("all", "all:DEVICE")):
        answer = harness.call("GET", f"/api/v1/tasks/{name}/output")
        assert (answer.status_code, words in answer.json()["detail"]) == (409, True)


def test_programs_are_run_by_name(tmp_path: Path) -> None:
    """Covers uploaded files and device commands, run once or on a schedule (API-044)."""
    harness = DashboardHarness(machine=LocalStorage(images=tmp_path))
    harness.publish(presence("attic", programs=("disk",)))
    got = stub_responder(
        harness, LAUNCH.template, lambda r: task(TaskRequest.decode(r.payload).task_id)
    )

    def bring(content: bytes) -> httpx.Response:
        path = "/api/v1/programs?file=Word Count.wasm"
        return harness.call("POST", path, content=content, headers=BYTES)

    def run(name: str) -> str:
        answer = harness.call("POST", "/api/v1/tasks", json={"program": name}, headers=STRICT)
        return TaskRequest.decode(got[-1].payload).image if answer.is_success else answer.text

    for content in (b"#!/bin/sh", bytes(wat2wasm("(module)")), program(1)[:-3]):
        assert (bring(content).status_code, "Word Count.wasm" in bring(content).text) == (422, True)
    old, new = (bring(program(each)).json()["image"] for each in (1, 2))
    assert f"blobs/{new.removeprefix('blob:')}/manifest" in harness.broker.retained
    assert {(each["name"], each["image"]) for each in harness.get("programs")["items"]} == {
        ("disk", "program:disk"), ("word-count", new), ("word-count", old),
    }  # fmt: skip
    assert (run("word-count"), run("disk")) == (new, "program:disk")
    assert "available: disk, word-count" in run("wordcount")
    bring(program(1))
    harness.publish(presence("other", programs=("word-count",)))
    assert run("word-count") == old

    def planned(order: ReceivedMessage) -> ReceivedMessage:
        state, digest = schedule("s"), sha256(order.payload).hexdigest().encode()
        return ReceivedMessage(state.topic, state.payload.replace(b"a" * 64, digest))

    sent = stub_responder(harness, SCHEDULE_SET.filter, planned)
    order = {"cron": "0 6 * * *", "task": {"program": "word-count", "proplets": "all"}}
    assert harness.call("PUT", "/api/v1/schedules/s", json=order).json()["schedule_id"] == "s"
    assert SetSchedule.decode(sent[0].payload).task == {"image": old, "proplets": "all"}


def test_search_matches_names_and_labels(harness: DashboardHarness) -> None:
    """Exact matches come first (API-006)."""
    attic = {"room": "Attic", "kind": "pi"}
    harness.publish(presence("a", labels=attic), presence("b", "offline", labels={"room": "Attic"}))
    harness.publish(presence("attic-3"), presence("c", labels={"room": "barn"}))
    harness.publish(round_outcome("attic:0001"), task("attic"), task("other"))
    found = harness.get("search", q=" attic", limit=4)
    assert found["total"] == 5
    assert [(each["kind"], each["id"], each["label"]) for each in found["items"]] == [
        ("task", "attic", None), ("proplet", "a", "room=Attic"), ("proplet", "attic-3", None),
        ("proplet", "b", "room=Attic"),
    ]  # fmt: skip
    assert harness.get("search", q="")["items"] == []
    assert harness.get("search", q="ATTIC 1")["items"][0]["id"] == "attic:0001"

    def devices(**query: str) -> list[str]:
        return [each["proplet"] for each in harness.get("proplets", **query)["items"]]

    assert devices(q="attic") == ["a", "attic-3", "b"]
    assert (devices(label="room=Attic"), devices(label="room=Attic,kind=pi")) == (["a", "b"], ["a"])
    assert harness.get("labels")["items"][1] == {"label": "room=Attic", "proplets": 2, "online": 1}
