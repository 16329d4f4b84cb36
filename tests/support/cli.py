"""Brokers and command lines for the tests of the `roost` command."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stderr, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest
import wasmtime
from roost.cli import app
from roost.simulation.digits_data import partition_digits
from roost.site.broker import BrokerLaunchPlan, plan_broker
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import StateDir

from tests.support.ports import free_port, wait_open
from tests.support.processes import Process
from tests.support.site_sharing import get_or_start_site
from tests.support.waiting import DEADLINE_S, wait_until

BROKERS = ("mosquitto", "embedded")


@dataclass(frozen=True)
class CommandResult:
    """A command's output and exit code."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> list[dict[str, Any]]:
        """Its lines as JSON objects."""
        return [json.loads(line) for line in self.out.splitlines()]


@pytest.fixture
def roost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> Callable[..., CommandResult]:
    """Run a command line in an empty working directory, as the console script would.

    With `merge=True`, the result's `out` has both streams in the order that a terminal shows.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ROOST_BROKER", raising=False)

    def run(*args: object, merge: bool = False) -> CommandResult:
        capfd.readouterr()
        with redirect_stderr(sys.stdout) if merge else nullcontext():
            code = app.main([str(arg) for arg in args])
        said = capfd.readouterr()
        return CommandResult(code, said.out, said.err)

    return run


@pytest.fixture
def state(tmp_path: Path) -> StateDir:
    """An empty state folder."""
    return StateDir.at(tmp_path / "state")


@pytest.fixture(params=BROKERS)
def broker(request: pytest.FixtureRequest, state: StateDir) -> Iterator[BrokerLaunchPlan]:
    """A running broker of each kind, as `roost up` would run it."""
    if request.param == "mosquitto" and find_mosquitto() is None:
        pytest.skip("mosquitto is not installed: only the embedded broker is tested")
    plan = plan_broker(request.param, free_port(), state)
    with Process(plan.argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert wait_open(plan.host, plan.port, DEADLINE_S)
        yield plan
        process.terminate()


def start(*args: object) -> Process[str]:
    """Start a `roost` command in a separate process."""
    argv = [sys.executable, "-m", "roost.cli", *map(str, args)]
    return Process(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def kill_and_wait(pid: int, number: signal.Signals = signal.SIGKILL) -> None:
    """Send a signal and wait for the exit, until which the process's port still answers."""
    process = psutil.Process(pid)
    process.send_signal(number)
    wait_for_exit(process)


def wait_for_exit(process: psutil.Process) -> None:
    """Wait until a process has exited, without `pidfd_open`, which conda's Python lacks."""
    with suppress(psutil.NoSuchProcess):
        wait_until(
            lambda: process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1,
            f"process {process.pid} has exited",
            max_pause_s=0.005,
        )


@contextmanager
def up(state: StateDir, *args: object) -> Iterator[dict[str, Any]]:
    """A running `roost up`; its `ready` event and the pid of each service."""
    process = start("up", "--json", "--state", state.root, *args)
    pids: dict[str, int] = {}
    with process:
        assert process.stdout is not None
        for line in process.stdout:
            event = json.loads(line)
            assert "error" not in event, event
            if event["event"] == "started":
                pids[event["service"]] = event["pid"]
            if event["event"] == "ready":
                break
        try:
            yield {**event, "pids": pids, "pid": process.pid}
        finally:
            process.send_signal(signal.SIGINT)
            process.stdout.read()
            assert process.wait(DEADLINE_S) == 130
    assert not any(Path(f"/proc/{pid}").exists() for pid in pids.values())


PROPLETS = ("proplet-1", "proplet-2")
#: Writes "hi\n" to stdout and ends with the given exit code.
GREETER = """
(module
  (import "wasi_snapshot_preview1" "fd_write"
    (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\03\\00\\00\\00")
  (data (i32.const 16) "hi\\0a")
  (func (export "_start")
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
    (call $exit (i32.const CODE))))
"""
#: Sleeps for an hour.
SLEEPER = """
(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 80) (i32.const 1))
    (i64.store (i32.const 88) (i64.const 3600000000000))
    (drop (call $poll (i32.const 64) (i32.const 160) (i32.const 1) (i32.const 12)))))
"""

Roost = Callable[..., CommandResult]


@dataclass(frozen=True)
class RunningRoost:
    """A running Roost."""

    state: StateDir
    ready: dict[str, Any]

    @property
    def at(self) -> list[object]:
        """The options that direct a command to this site."""
        return ["--state", self.state.root]


@pytest.fixture(scope="module")
def running(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> RunningRoost:
    """Return the site of this file, or of its group in tests/support/site_sharing.py."""
    return get_or_start_site(pytestconfig, lambda: _digits_site(tmp_path_factory))


@contextmanager
def _digits_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningRoost]:
    """Run two proplets with digits, a model, a broker and a dashboard."""
    state = StateDir.at(tmp_path_factory.mktemp("up") / "state")
    partition_digits(state, list(PROPLETS), 0)
    broker = "mosquitto" if find_mosquitto() else "embedded"
    options = ["--proplets", 2, "--port", free_port(), "--broker", broker]
    with up(state, *options, "--dashboard-port", 0) as ready:
        init = ["model", "init", "--arch", "mlp", "--layers", "64,16,10", "--state", state.root]
        with start(*init) as process:
            assert process.wait(DEADLINE_S) == 0
        yield RunningRoost(state, ready)


def wasm(folder: Path, text: str) -> Path:
    """A Wasm file."""
    file = folder / "app.wasm"
    file.write_bytes(wasmtime.wat2wasm(text))
    return file
