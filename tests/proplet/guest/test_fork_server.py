"""The process that starts workers is there when it is needed, and holds nobody up."""

import os
import signal
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from roost.proplet.guest import GuestOutcome, GuestRun, ModuleCache, Stopper, run_guest
from roost.proplet.guest.fork_server_client import ForkServerClient
from roost.proplet.guest.wasmtime_discovery import bytecode_flags
from roost.protocol.task.report import FailureReason
from wasmtime import wat2wasm

from tests.proplet import guests
from tests.support.child_processes import children
from tests.support.waiting import DEADLINE_S

#: A guest must end well before this limit, which would end it anyway.
WALL_LIMIT_S = 60
PRINTS_RANDOM_BYTES = """(module
  (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (drop (call $random (i32.const 16) (i32.const 16)))
    (i32.store (i32.const 0) (i32.const 16))
    (i32.store (i32.const 4) (i32.const 16))
    (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"""


class Guests:
    """Guests that sleep, below a starter of their own."""

    def __init__(self, folder: Path, modules: ModuleCache) -> None:
        self._folder, self._pool = folder, ThreadPoolExecutor(2)
        before = children(os.getpid())
        self._modules = replace(modules, starter=ForkServerClient())
        self.begin("first")[0].stop()
        (self.starter,) = children(os.getpid()) - before

    def begin(self, name: str) -> tuple[Stopper, Future[GuestOutcome]]:
        """Return the stopper and the outcome of a guest that has begun to sleep."""
        image, begun, stopper = self._folder / "sleeper", threading.Event(), Stopper()
        image.write_bytes(guests.prints("x", then=guests.SLEEP))
        run = GuestRun(
            image, self._folder / name, self._folder / f"{name}.txt", wall_s=WALL_LIMIT_S
        )
        ended = self._pool.submit(
            run_guest, run, self._modules, stopper=stopper, on_output=lambda *_: begun.set()
        )
        assert begun.wait(DEADLINE_S)
        return stopper, ended


@pytest.fixture
def sleepers(tmp_path: Path, modules: ModuleCache) -> Guests:
    """Return what begins guests that sleep."""
    return Guests(tmp_path, modules)


def test_workers_of_one_server_draw_different_random_bytes(
    tmp_path: Path, modules: ModuleCache
) -> None:
    """The engine that they inherit must hold no random state, because guests draw noise."""
    image = tmp_path / "random.wasm"
    image.write_bytes(wat2wasm(PRINTS_RANDOM_BYTES))
    printed = set()
    for _ in range(3):
        run = GuestRun(image, tmp_path / "out", tmp_path / "stdout")
        assert run_guest(run, modules).reason is None
        printed.add(run.stdout.read_bytes())
    assert [len(text) for text in printed] == [16] * 3


def test_worker_exit_is_detected_while_other_workers_run(sleepers: Guests) -> None:
    """A forked worker must not hold the pipes of earlier workers (GUEST-030)."""
    stopper, ended = sleepers.begin("older")
    younger, last = sleepers.begin("younger")
    stopper.stop()
    assert ended.result(WALL_LIMIT_S / 2).stopped
    assert not last.done()
    younger.stop()
    assert last.result(WALL_LIMIT_S / 2).stopped


def test_killed_fork_server_fails_its_workers_and_restarts_on_demand(sleepers: Guests) -> None:
    """GUEST-030."""
    _, ended = sleepers.begin("victim")
    os.kill(sleepers.starter, signal.SIGKILL)
    outcome = ended.result(WALL_LIMIT_S / 2)
    assert outcome.reason is FailureReason.INTERNAL
    assert "-9" in outcome.message
    stopper, ended = sleepers.begin("next")
    stopper.stop()
    assert ended.result(WALL_LIMIT_S / 2).stopped


def test_failure_to_start_a_worker_raises_os_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    starter = ForkServerClient()
    monkeypatch.setattr(starter, "_request_worker", lambda _files: b"-11")
    with pytest.raises(BlockingIOError):
        starter.start([], tmp_path)
    monkeypatch.setattr(starter, "_request_worker", lambda _files: b"")
    monkeypatch.setattr(starter, "_launch", lambda _bytecode: None)
    with pytest.raises(OSError, match="exited immediately"):
        starter.start([], tmp_path)


@pytest.mark.parametrize("may_write", [True, False])
def test_bytecode_cache_is_redirected_only_for_a_read_only_installation(
    may_write: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda *_: may_write)
    monkeypatch.setattr(Path, "exists", lambda _: True)
    assert bytecode_flags(tmp_path) == ([] if may_write else ["-X", f"pycache_prefix={tmp_path}"])
