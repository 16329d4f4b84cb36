"""A worker process that runs one task's guest several times."""

import os
import signal
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from roost.proplet.guest import GuestRun, run_guest

from tests.proplet import guests
from tests.support.waiting import wait_until

from .test_fork_server import PRINTS_RANDOM_BYTES, wat2wasm

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reuses workers")
FAILS_IF_MEMORY_WAS_USED = guests.prints(
    "ran",
    then="""(if (i32.load (i32.const 70000)) (then unreachable))
        (i32.store (i32.const 70000) (i32.const 1))
        (if (i32.lt_s (memory.grow (i32.const 10)) (i32.const 0)) (then unreachable))""",
)


@pytest.fixture
def reusing(modules):
    with modules.reusing_worker() as reusing:
        yield reusing


def guest_run(folder, content, **limits):
    (folder / "guest.wasm").write_bytes(content)
    return GuestRun(folder / "guest.wasm", folder / "out", folder / "stdout", **limits)


def has_exited(worker):
    return not Path(f"/proc/{worker}").exists()


def test_each_run_has_fresh_memory_and_leaves_nothing_in_the_process(tmp_path, reusing):
    """GUEST-030."""
    run, seen = guest_run(tmp_path, FAILS_IF_MEMORY_WAS_USED, memory_mb=1), set()
    for _ in range(3):
        assert (run_guest(run, reusing).reason, run.stdout.read_text()) == (None, "ran")
        worker = reusing.reused._worker
        status = Path(f"/proc/{worker}/statm").read_text().split()
        gigabytes = int(status[0]) * os.sysconf("SC_PAGE_SIZE") >> 32
        seen.add((worker, len(list(Path(f"/proc/{worker}/fd").iterdir())), gigabytes))
    assert len(seen) == 1
    reusing.reused.close()
    wait_until(lambda: has_exited(worker))


def test_each_run_draws_other_random_bytes(tmp_path, reusing):
    run, printed = guest_run(tmp_path, wat2wasm(PRINTS_RANDOM_BYTES)), set()
    for _ in range(3):
        run_guest(run, reusing)
        printed.add(run.stdout.read_bytes())
    assert len(printed) == 3


def test_worker_is_replaced_after_a_kill_or_for_a_higher_limit(tmp_path, reusing):
    run = guest_run(tmp_path, guests.prints("x"), out_mb=1)
    run_guest(run, reusing)
    os.kill(killed := reusing.reused._worker, signal.SIGKILL)
    wait_until(lambda: has_exited(killed))
    assert run_guest(run, reusing).reason is None
    assert run_guest(replace(run, out_mb=2), reusing).reason is None


@pytest.mark.parametrize(
    ("content", "reason"),
    [(guests.TRAPS, "trap"), (guests.SLEEPS, "time_limit")],
    ids=["trap", "time"],
)
def test_failed_run_ends_the_process(tmp_path, reusing, content, reason):
    wall_s = 0.05 if reason == "time_limit" else None
    assert run_guest(guest_run(tmp_path, content, wall_s=wall_s), reusing).reason == reason
    wait_until(lambda: has_exited(reusing.reused._worker))
