"""Programs that stay loaded, and do not keep to what was agreed."""

import os
import threading
from pathlib import Path
from typing import Any, cast

import pytest
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.runtimes.program import runtime as runtime_module
from roost.proplet.runtimes.program.runtime import Program
from roost.proplet.runtimes.program.warm_pool import ProgramWorker, WarmPool
from roost.proplet.runtimes.program.workspace import Workspace
from roost.protocol.task.report import FailureReason

from tests.proplet.programs import PYTHON, allowed_program, entry, run_request
from tests.support.platforms import linux_only
from tests.support.waiting import DEADLINE_S

BEGIN = """
import json, os, signal, socket, threading
control = socket.socket(fileno=int(os.environ["ROOST_CONTROL"])).makefile("rw")
def say_done():
    control.write('{"done": true}\\n')
    control.flush()
def next_task():
    return json.loads(control.readline() or "null")
"""


def run(program: Program, folder: Path, **more: Any) -> GuestOutcome:
    """Run an attempt."""
    return program.run(run_request(folder, **more), Stopper(), None)


def staying(folder: Path, code: str) -> Program:
    """Allow a piece of Python that stays loaded."""
    user = "root" if os.geteuid() == 0 else None
    return allowed_program(folder, [*PYTHON, BEGIN + code], stay=True, user=user)


@linux_only
def test_duplicate_done_message_does_not_complete_the_next_task(tmp_path: Path) -> None:
    """PROG-040."""
    (tmp_path / "work").mkdir()
    for name in ("go", "gone"):
        os.mkfifo(tmp_path / "work" / name)
    program = staying(
        tmp_path,
        """
say_done()
open("go").close()
say_done()
open("gone", "w").close()
task = next_task()
sum(range(10**7))
open(task["out"] + "/made", "w").close()
say_done()
next_task()
""",
    )
    assert run(program, tmp_path).reason is None
    (tmp_path / "work/go").open("w").close()
    (tmp_path / "work/gone").open().close()
    assert run(program, tmp_path).reason is None
    assert (tmp_path / "out/made").exists()
    program.programs.warm_pool.evict_stale({})


@linux_only
def test_process_killed_after_reporting_done_is_not_reused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-041."""
    monkeypatch.setattr(runtime_module, "find_bubblewrap", lambda: None)  # its parent is its keeper
    program = staying(
        tmp_path,
        """
keeper = os.getppid()
os.kill(keeper, signal.SIGSTOP)
say_done()
os.write(1, b"x" * 2**21)
os.kill(keeper, signal.SIGCONT)
signal.pause()
""",
    )
    outcome = run(program, tmp_path, limits={"stdout_mb": 1})
    assert outcome.reason is FailureReason.STDOUT_LIMIT
    assert program.programs.warm_pool.idle_count == 0


class Slow:
    """A process that takes its time to end."""

    def __init__(self) -> None:
        self.dismissed, self.may_end, self.ended = (threading.Event() for _ in range(3))

    def shut_down(self) -> None:
        """End when the test allows it."""
        self.dismissed.set()
        self.may_end.wait(DEADLINE_S)
        self.ended.set()


def load(loaded: WarmPool, folder: Path, *processes: Slow) -> None:
    """Let processes wait for a task."""
    place = Workspace(folder / "place", folder, None)
    for process in processes:
        worker = ProgramWorker("x", entry(folder, ["/bin/true"]), {}, place, cast("Any", process))
        loaded.release(worker)


def test_eviction_from_a_full_pool_does_not_wait_for_process_exit(tmp_path: Path) -> None:
    """PROG-040."""
    loaded, first = WarmPool(1), Slow()
    load(loaded, tmp_path, first, Slow())
    assert first.dismissed.wait(DEADLINE_S)
    assert not first.ended.is_set()
    assert loaded.idle_count == 1
    first.may_end.set()
    assert first.ended.wait(DEADLINE_S)


def test_revoked_programs_are_stopped_concurrently(tmp_path: Path) -> None:
    """Stopping them in sequence would delay the next allowlist reload (PROG-041)."""
    loaded, processes = WarmPool(2), (Slow(), Slow())
    load(loaded, tmp_path, *processes)
    tidying = threading.Thread(target=loaded.evict_stale, args=({},))
    tidying.start()
    assert all(process.dismissed.wait(DEADLINE_S / 2) for process in processes)
    for process in processes:
        process.may_end.set()
    tidying.join(DEADLINE_S)
    assert all(process.ended.is_set() for process in processes)
