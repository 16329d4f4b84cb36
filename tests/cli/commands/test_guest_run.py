"""`roost guest run`: a program on this machine, as it would run on a proplet."""

from __future__ import annotations

import json
import signal
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import wasmtime
from roost.client.digits import Split, write_xy
from roost.client_wasm import guest_path
from roost.modeling.architectures import init_mlp
from safetensors.numpy import save

from tests.proplet import components, guests
from tests.support.cli import GREETER, CommandResult, start, wasm
from tests.support.waiting import DEADLINE_S

Roost = Callable[..., CommandResult]

LOOP = '(module (memory (export "memory") 1) (func (export "_start") (loop br 0)))'
TRAP = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'


@pytest.fixture
def training(tmp_path: Path) -> list[object]:
    """The training guest with a model and some data."""
    rng = np.random.default_rng(0)
    x = rng.random((40, 64), dtype=np.float32)
    write_xy(tmp_path / "train", Split(x, rng.integers(0, 10, 40)))
    (tmp_path / "model").write_bytes(save(init_mlp([64, 8, 10], 0)))
    env = {
        "ROUND_ID": "r-1",
        "MODEL_URI": "fl/models/global_model_v0",
        "PROPLET_ID": "p",
        "HYPERPARAMS": '{"epochs":2}',
    }
    options: list[object] = [
        guest_path(),
        "--in",
        tmp_path / "model",
        "--data-dir",
        tmp_path / "train",
    ]
    for name, value in env.items():
        options += ["--env", f"{name}={value}"]
    return options


def test_the_training_guest_runs_without_a_broker(
    roost: Roost, training: list[object], tmp_path: Path
) -> None:
    answer = roost("guest", "run", *training, "--out", "kept")
    assert answer.code == 0, answer
    events = [json.loads(line) for line in answer.out.splitlines()]
    assert [e["epoch"] for e in events if e["event"] == "epoch_finished"] == [1, 2]
    assert "succeeded" in answer.err
    assert (tmp_path / "kept" / "update").stat().st_size > 64 * 8 * 4
    assert f"/out/update: {(tmp_path / 'kept' / 'update').stat().st_size} bytes" in answer.err


def test_keep_option_persists_guest_files(
    roost: Roost, training: list[object], tmp_path: Path
) -> None:
    """GUEST-060."""
    more = ["--env", "UPDATE_TYPE=topk:0.1", "--keep", "new/kept"]
    answer = roost("guest", "run", *training, *more)
    assert answer.code == 0, answer
    assert [path.name for path in (tmp_path / "new/kept").iterdir()] == ["global_model.rest"]


def test_json_output_reports_outcome_files_and_usage(roost: Roost, training: list[object]) -> None:
    answer = roost("guest", "run", *training, "--json")
    assert answer.code == 0
    (found,) = answer.json
    assert (found["outcome"], found["exit_code"], found["reason"]) == ("succeeded", 0, None)
    assert [file["file"] for file in found["files"]] == ["update"]
    assert found["usage"]["memory_mb"] > 0
    assert '"epoch_finished"' in found["stdout"]


def test_symlinks_in_guest_output_are_not_copied(roost: Roost, tmp_path: Path) -> None:
    """Following a link could expose the user's files or fill the disk (GUEST-021)."""
    own = tmp_path / "own"
    own.write_text("private")
    (tmp_path / "app.wasm").write_bytes(guests.links(f"{'../' * 20}{own}", "key"))
    answer = roost("guest", "run", "app.wasm", "--out", "kept", "--json")
    assert (answer.code, answer.json[0]["files"]) == (0, [])
    assert list((tmp_path / "kept").iterdir()) == []


def test_missing_input_fails_with_the_guest_error_message(
    roost: Roost, training: list[object]
) -> None:
    answer = roost("guest", "run", *training[:1], *training[3:], "--json")
    assert answer.code == 1
    assert answer.json[0]["reason"] == "exit_code"
    assert "/in/model" in answer.json[0]["stderr_tail"]


@pytest.mark.parametrize(
    ("text", "options", "reason"), [(LOOP, ["--wall-s", "0.2"], "time_limit"), (TRAP, [], "trap")]
)
def test_timeout_and_trap_report_the_same_reasons_as_a_proplet(
    roost: Roost, tmp_path: Path, text: str, options: list[str], reason: str
) -> None:
    (tmp_path / "app.wasm").write_bytes(wasmtime.wat2wasm(text))
    answer = roost("guest", "run", "app.wasm", *options, "--json")
    assert answer.code == 1
    assert answer.json[0]["reason"] == reason


def test_source_file_is_rejected_with_a_compile_hint(roost: Roost, tmp_path: Path) -> None:
    (tmp_path / "guest.c").write_text("int main(){}")
    answer = roost("guest", "run", "guest.c")
    assert answer.code == 2
    assert answer.err == ("error: guest.c is not a Wasm module: compile it for wasm32-wasi first\n")


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (["--in", "nothing"], "there is no file nothing"),
        (["--in", "a/b=app.wasm"], "is not a valid name in /in"),
        (["--in", "m=app.wasm", "--in", "m=app.wasm"], "is given twice"),
        (["--data-dir", "nowhere"], "there is no folder nowhere"),
        (["--env", "NOVALUE"], "must be NAME=VALUE"),
        (["--env", "A=1", "--env", "A=2"], "'A' is given twice"),
        (["--out", "."], "is not an empty folder"),
        (["--memory-mb", "0"], "--memory-mb"),
    ],
)
def test_invalid_options_are_usage_errors(
    roost: Roost, tmp_path: Path, options: list[str], said: str
) -> None:
    (tmp_path / "app.wasm").write_bytes(wasmtime.wat2wasm(TRAP))
    answer = roost("guest", "run", "app.wasm", *options)
    assert answer.code == 2
    assert said in answer.err


def test_sigterm_removes_temporary_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    app = wasm(tmp_path, GREETER.replace("(call $exit (i32.const CODE))", "(loop br 0)"))
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    with start("guest", "run", app) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "hi\n"
        assert list(temporary.iterdir()) != []
        process.terminate()
        assert process.wait(DEADLINE_S) == -signal.SIGTERM
    assert list(temporary.iterdir()) == []


def test_a_component_is_compiled_once_for_all_runs(
    roost: Roost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Compiling a Python component takes many seconds, so the command reports and caches it."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    app = tmp_path / "app.wasm"
    app.write_bytes(components.writes(0, "result", "done"))
    first, second = (roost("guest", "run", app, "--out", tmp_path / name) for name in "ab")
    assert ("compiling" in first.err, "compiling" in second.err) == (True, False)
    assert (tmp_path / "b/result").read_text() == "done"
