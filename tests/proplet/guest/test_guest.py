"""Every way in which a guest ends has its own name, and the next guest runs."""

import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from roost.proplet.guest import Stopper
from roost.protocol.task.report import FailureReason
from roost.protocol.task.stderr_summary import find_error_line
from roost.site.process_info import has_exited
from wasmtime import wat2wasm

from tests.proplet import guests
from tests.proplet.conftest import RunGuest
from tests.support.child_processes import children, workers
from tests.support.processes import Process
from tests.support.waiting import DEADLINE_S, wait_until


def test_successful_guest_has_stdout_and_usage_recorded(run: RunGuest, tmp_path: Path) -> None:
    """GUEST-020."""
    outcome = run(guests.prints("hello\n"))
    assert outcome.reason is None
    assert outcome.exit_code == 0
    assert (tmp_path / "stdout").read_text() == "hello\n"
    assert outcome.usage.wall_s is not None
    assert outcome.usage.cpu_s is not None
    assert outcome.usage.memory_mb is not None
    assert 5 < outcome.usage.memory_mb < 60
    assert outcome.usage.out_bytes == 0


def test_exit_zero_is_success(run: RunGuest) -> None:
    """The engine reports an explicit exit(0) as an error."""
    assert run(guests.build(guests.exits(0))).reason is None


def test_nonzero_exit_is_reported_with_code_and_stderr(run: RunGuest) -> None:
    """TASK-040, GUEST-020."""
    outcome = run(guests.prints("no such file\n", fd=2, then=guests.exits(3)))
    assert outcome.reason is FailureReason.EXIT_CODE
    assert outcome.exit_code == 3
    assert outcome.stderr_tail == "no such file"
    assert "3" in outcome.message


@pytest.mark.parametrize("code", [125, 126, 255, -1])
def test_out_of_range_exit_code_is_not_reported_as_a_trap(run: RunGuest, code: int) -> None:
    """The engine does not expose exit codes above 125 (GUEST-020)."""
    outcome = run(guests.prints("gave up", fd=2, then=guests.exits(code)))
    assert outcome.reason is FailureReason.EXIT_CODE
    assert outcome.exit_code == (code if code == 125 else None)
    assert outcome.stderr_tail == "gave up"
    assert "125" in outcome.message
    assert "backtrace" not in outcome.message


def test_only_the_tail_of_stderr_is_kept(run: RunGuest) -> None:
    """GUEST-024."""
    text = "x" * 5000 + "the cause"
    outcome = run(guests.prints(text, fd=2, then=guests.exits(1)))
    assert len(outcome.stderr_tail) == 4000
    assert outcome.stderr_tail.endswith("the cause")


def test_trap_kind_is_in_the_message(run: RunGuest) -> None:
    """TASK-040."""
    outcome = run(guests.TRAPS)
    assert outcome.reason is FailureReason.TRAP
    assert "unreachable" in outcome.message


def test_an_endless_recursion_traps(run: RunGuest) -> None:
    """The guest's stack is bounded."""
    outcome = run(wat2wasm('(module (func $f (export "_start") (call $f) (call $f)))'))
    assert outcome.reason is FailureReason.TRAP
    assert "stack overflow" in outcome.message


@pytest.mark.parametrize(
    ("image", "said"),
    [
        (b"\0asm\x0d\0\x01\0rest", "component"),
        (b"\0asm\x02\0\0\0", "unknown Wasm version"),
        (b"#!/bin/sh\n", "not a Wasm file"),
        (b"", "not a Wasm file"),
        (b"(module)", "not a Wasm file"),
        (b"\0asm\x01\0\0\0garbage", "does not compile"),
        (wat2wasm("(module)"), "_start"),
        (wat2wasm('(module (global (export "_start") i32 (i32.const 0)))'), "_start"),
        (wat2wasm('(module (import "env" "x" (func)) (func (export "_start")))'), "env.x"),
        (
            wat2wasm(
                '(module (import "wasi_snapshot_preview1" "x" (func)) (func (export "_start")))'
            ),
            "unknown import",
        ),
    ],
)
def test_invalid_image_is_refused_with_the_reason(run: RunGuest, image: bytes, said: str) -> None:
    """GUEST-001."""
    outcome = run(image)
    assert outcome.reason is FailureReason.IMAGE_REFUSED
    assert said in outcome.message


def test_guest_after_a_failure_gets_an_empty_output_folder(run: RunGuest, tmp_path: Path) -> None:
    """GUEST-030."""
    assert run(guests.writes("update", "old", then="unreachable")).reason is FailureReason.TRAP
    assert (tmp_path / "out/update").read_text() == "old"
    outcome = run(guests.writes("other", "new"))
    assert outcome.reason is None
    assert outcome.usage.out_bytes == 3
    assert [path.name for path in (tmp_path / "out").iterdir()] == ["other"]


def test_inputs_and_mounts_are_readable(run: RunGuest, tmp_path: Path) -> None:
    """GUEST-010."""
    (tmp_path / "in").mkdir()
    (tmp_path / "in/x").write_text("input")
    (tmp_path / "attic").mkdir()
    (tmp_path / "attic/x").write_text("private")
    where = {"inputs": tmp_path / "in", "mounts": {"attic": tmp_path / "attic"}}
    assert run(guests.copies(4, "x"), **where).reason is None
    assert (tmp_path / "stdout").read_text() == "input"
    assert run(guests.copies(5, "x"), **where).reason is None
    assert (tmp_path / "stdout").read_text() == "private"


@pytest.mark.parametrize("fd", [4, 5], ids=["in", "mount"])
def test_inputs_and_mounts_are_read_only(run: RunGuest, tmp_path: Path, fd: int) -> None:
    """GUEST-010."""
    (tmp_path / "in").mkdir()
    (tmp_path / "attic").mkdir()
    where = {"inputs": tmp_path / "in", "mounts": {"attic": tmp_path / "attic"}}
    assert run(guests.tries_to_create(fd), **where).reason is None
    assert list((tmp_path / "in").iterdir()) == list((tmp_path / "attic").iterdir()) == []


@pytest.mark.parametrize("name", ["../secret", "../../etc/passwd", "/etc/passwd"])
def test_paths_outside_the_input_folder_are_refused(
    run: RunGuest, tmp_path: Path, name: str
) -> None:
    """GUEST-010."""
    (tmp_path / "in").mkdir()
    (tmp_path / "secret").write_text("secret")
    outcome = run(guests.copies(4, name), inputs=tmp_path / "in")
    assert outcome.exit_code == 41


def test_guest_receives_exactly_the_given_args_and_env(run: RunGuest, tmp_path: Path) -> None:
    """GUEST-010."""
    wasm = wat2wasm("""(module
      (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "args_sizes_get" (func $args_n (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "environ_get" (func $env (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "environ_sizes_get"
        (func $env_n (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_write"
        (func $w (param i32 i32 i32 i32) (result i32)))
      (memory (export "memory") 1)
      (func $print (param $size i32)
        (i32.store (i32.const 8) (i32.const 4096)) (i32.store (i32.const 12) (local.get $size))
        (drop (call $w (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 16))))
      (func (export "_start")
        (drop (call $args_n (i32.const 0) (i32.const 4)))
        (drop (call $args (i32.const 1024) (i32.const 4096)))
        (call $print (i32.load (i32.const 4)))
        (drop (call $env_n (i32.const 0) (i32.const 4)))
        (drop (call $env (i32.const 1024) (i32.const 4096)))
        (call $print (i32.load (i32.const 4)))))""")
    run(wasm, program="app", args=("a b", "ü"), env={"KEY": "värde", "EMPTY": ""})
    assert (tmp_path / "stdout").read_bytes().decode() == "app\0a b\0ü\0KEY=värde\0EMPTY=\0"


def test_nul_character_in_an_argument_is_rejected(run: RunGuest) -> None:
    """A NUL would silently truncate the argument."""
    outcome = run(guests.NOTHING, args=("a\0b",))
    assert outcome.reason is FailureReason.INTERNAL
    assert "NUL" in outcome.message


def test_progress_arrives_while_the_guest_runs(run: RunGuest) -> None:
    """GUEST-023, GUEST-025."""
    stopper = Stopper()
    heard: list[dict[str, Any]] = []

    def on_progress(progress: dict[str, Any]) -> None:
        heard.append(progress)
        stopper.stop()

    outcome = run(
        guests.prints('plain\n{"done": 0.5}\n', then=guests.SLEEP),
        stopper=stopper,
        on_progress=on_progress,
        wall_s=60,
    )
    assert outcome.stopped
    assert outcome.reason is None
    assert heard == [{"done": 0.5}]


@pytest.mark.parametrize(
    "line", ["[1]", "{", '{"a": NaN}', '{"a": 1e999}', '{"a": ' * 3000, "{}x", "x" * 20_000]
)
def test_lines_that_are_not_valid_json_objects_are_not_progress(run: RunGuest, line: str) -> None:
    """GUEST-023."""
    heard: list[dict[str, Any]] = []
    assert run(guests.prints(line + "\n"), on_progress=heard.append).reason is None
    assert heard == []


def test_output_chunks_are_passed_to_the_callback(run: RunGuest) -> None:
    chunks: list[tuple[str, bytes]] = []
    run(guests.prints("seen", fd=2), on_output=lambda stream, chunk: chunks.append((stream, chunk)))
    assert chunks == [("stderr", b"seen")]


def test_guest_stopped_before_start_does_not_run(run: RunGuest) -> None:
    stopper = Stopper()
    stopper.stop()
    assert run(guests.build("(loop (br 0)) (drop (i32.const 9))"), stopper=stopper).stopped


def test_stop_from_another_thread_terminates_a_sleeping_guest(run: RunGuest) -> None:
    stopper = Stopper()
    timer = threading.Timer(0.2, stopper.stop)
    timer.start()
    assert run(guests.SLEEPS, stopper=stopper, wall_s=60).stopped
    timer.join()


_PARENT = """
import sys, threading
from pathlib import Path
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
folder = Path(sys.argv[1])
run = GuestRun(image=folder / "guest.wasm", out=folder / "out", stdout=folder / "stdout")
run_guest(run, ModuleCache(folder), on_output=lambda *_: print("begun", flush=True))
"""


def test_the_guest_dies_with_its_parent(tmp_path: Path) -> None:
    """Killing the proplet with ``kill -9`` leaves no guest behind (GUEST-030)."""
    (tmp_path / "guest.wasm").write_bytes(guests.prints("x", then="(loop (br 0))"))
    parent = Process([sys.executable, "-c", _PARENT, tmp_path], stdout=subprocess.PIPE, text=True)
    assert parent.stdout is not None
    assert parent.stdout.readline() == "begun\n"
    (starter,) = children(parent.pid)
    (worker,) = children(starter)
    parent.send_signal(signal.SIGKILL)
    parent.wait(DEADLINE_S)
    parent.stdout.close()
    wait_until(lambda: has_exited(worker), "the guest has exited")


def test_externally_killed_worker_is_reported_as_an_internal_error(run: RunGuest) -> None:
    others = workers(os.getpid())

    def kill(_stream: str, _chunk: bytes) -> None:
        (worker,) = workers(os.getpid()) - others
        os.kill(worker, signal.SIGKILL)

    outcome = run(guests.prints("x", then=guests.SLEEP), on_output=kill, wall_s=60)
    assert outcome.reason is FailureReason.INTERNAL
    assert "-9" in outcome.message


def test_worker_has_the_maximum_oom_score(run: RunGuest) -> None:
    """The kernel must kill guests before the owner's programs, which may be larger (GUEST-033)."""
    others, scores, stopper = workers(os.getpid()), list[str](), Stopper()

    def look(_stream: str, _chunk: bytes) -> None:
        (worker,) = workers(os.getpid()) - others
        scores.append(Path(f"/proc/{worker}/oom_score_adj").read_text().strip())
        stopper.stop()

    assert run(guests.prints("x", then=guests.SLEEP), on_output=look, stopper=stopper).stopped
    assert scores == ["1000"]


@pytest.mark.parametrize(
    ("stderr", "then", "cause"),
    [
        (
            (
                "\nthread 'main' (1) panicked at gaps.rs:5:71:\nno time: InvalidDigit\n"
                "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n"
            ),
            "unreachable",
            "panicked at gaps.rs:5:71: no time: InvalidDigit",
        ),
        (
            "thread 'main' panicked at 'no time', gaps.rs:5:71\nnote: run with a backtrace\n",
            "unreachable",
            "panicked at 'no time', gaps.rs:5:71",
        ),
        (
            "panic: no time\n\ngoroutine 1 [running]:\nmain.main()\n\tmain.go:9 +0x3\n",
            guests.exits(2),
            "panic: no time",
        ),
        ("Assertion failed: n > 0 (a.c: main: 3)\n", "unreachable", "n > 0 (a.c: main: 3)"),
    ],
    ids=["rust", "old-rust", "go", "c"],
)
def test_a_panic_is_in_the_message(run: RunGuest, stderr: str, then: str, cause: str) -> None:
    """The hint and stack trace after the panic are omitted (GUEST-037)."""
    assert cause in run(guests.prints(stderr, fd=2, then=then)).message.splitlines()[0]
    assert find_error_line(stderr).endswith(cause)
