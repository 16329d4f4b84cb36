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

from tests.proplet import guests
from tests.support.child_processes import children
from tests.support.waiting import DEADLINE_S

#: A guest must end well before this limit, which would end it anyway.
WALL_LIMIT_S = 60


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
