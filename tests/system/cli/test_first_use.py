"""What a new user runs into: typos, Ctrl-C, guests that fail, models of their own."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from tests.support.cli import GREETER, Roost, RunningRoost, start, wasm
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.system


def test_model_push_accepts_json_and_safetensors_and_rejects_invalid_files(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    own = tmp_path / "own.json"
    own.write_text('{"w":[1.5,2.5],"b":0.5}')
    push = ["model", "push", own, "--model", "own"]
    made = roost(*push, "--json", *running.at)
    assert made.code == 0, made
    assert (made.json[0]["topic"], made.json[0]["form"]) == ("fl/models/own_v0", "json")
    again = roost(*push, *running.at)
    assert again.code == 1
    assert "the model 'own' already exists (newest version: fl/models/own_v0" in again.err
    assert roost("model", "pull", "-o", tmp_path / "m", *running.at).code == 0
    copy = roost("model", "push", tmp_path / "m", "--model", "copy", "--json", *running.at)
    assert copy.code == 0, copy
    listed = roost("model", "list", "--json", *running.at).json
    digests = {row["digest"] for row in listed if row["model"] == "global_model"}
    assert copy.json[0]["digest"] in digests
    own.write_text("nothing")
    assert roost("model", "push", own, *running.at).code == 2


def test_participant_failure_reason_is_printed_once(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    app = wasm(tmp_path, GREETER.replace("CODE", "3"))
    image = roost("image", "push", app, *running.at).out.strip()
    done = roost("round", "start", "--id", "r-bad", "--image", image, *running.at)
    assert done.code == 1
    assert done.out.count("proplet-1, proplet-2: ") == 1
    assert "roost task show r-bad:proplet-1" in done.out
    shown = roost("round", "show", "r-bad", *running.at)
    assert "roost task show r-bad:proplet-1" in shown.out
    message = roost("round", "show", "r-bad", "--json", *running.at).json[-1]["message"]
    assert shown.out.count(message) == 1
    assert roost("task", "show", "r-bad:proplet-1", *running.at).code == 0


def test_unknown_round_task_or_experiment_fails_immediately(
    running: RunningRoost, roost: Roost
) -> None:
    for kind in ("round", "task", "experiment"):
        answer = roost(kind, "watch", "nope", *running.at)
        assert answer.code == 1, answer
        assert f"unknown {kind} 'nope'" in answer.err
    for kind, end in (("task", "stop"), ("experiment", "stop")):
        answer = roost(kind, end, "nope", *running.at)
        assert answer.code == 1, answer
        assert f"unknown {kind} nope; run `roost {kind} list`" in answer.err


@pytest.mark.parametrize("command", ["task run", "round start --image"])
def test_local_path_as_image_is_rejected_with_a_push_hint(
    command: str, running: RunningRoost, roost: Roost
) -> None:
    answer = roost(*command.split(), "mine/temp.wasm", *running.at)
    assert answer.code == 2
    assert "For a local file, run `roost image push mine/temp.wasm` first" in answer.err


def test_interrupted_experiment_prints_watch_and_stop_commands(
    running: RunningRoost, roost: Roost
) -> None:
    args = ["--id", "e-int", "--rounds", 500, "--hyperparams", '{"lr":0.05}', *running.at]
    process = start("experiment", "start", *args)
    with process:
        assert process.stdout is not None
        process.stdout.readline()  # a round is over
        process.send_signal(signal.SIGINT)
        assert process.stderr is not None
        said = process.stderr.read()
        assert process.wait(DEADLINE_S) == 130
    at = f"--state {running.state.root}"
    assert f"still running; watch: roost experiment watch e-int {at}" in said
    assert f"stop: roost experiment stop e-int {at}" in said
    rows = roost("experiment", "list", "--json", *running.at).json
    assert ("e-int", "running") in [(row["experiment"], row["state"]) for row in rows]
    assert roost("experiment", "stop", "e-int", *running.at).code == 0
    assert roost("experiment", "watch", "e-int", *running.at).code == 0
