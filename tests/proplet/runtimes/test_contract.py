"""What holds for whatever a proplet runs: guests and the owner's programs keep one contract."""

import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.transfer.blobs import file_sha256
from roost.proplet.guest import GuestOutcome, ModuleCache, Stopper
from roost.proplet.guest.persistent_storage import PersistentStorage
from roost.proplet.runtimes.interface import RunnableImage
from roost.proplet.runtimes.wasm import Guest
from roost.protocol.task.report import FailureReason

from tests.proplet import guests, programs
from tests.support.waiting import DEADLINE_S

BEHAVIOURS = {
    "prints": (guests.prints('{"n": 1}\n'), """echo '{"n": 1}'"""),
    "fails": (guests.prints("oops", 2, guests.exits(3)), "printf oops >&2; exit 3"),
    "writes": (guests.writes("made", "it"), 'printf it > "$ROOST_OUT/made"'),
    "reads its input": (guests.copies(4, "x"), 'cat "$ROOST_IN/x"'),
    "reads its mount": (guests.copies(5, "y"), 'cat "$ROOST_DATA/attic/y"'),
    "sleeps": (guests.prints("{}\n", then=guests.SLEEP), "echo {}; sleep 3600"),
    "floods": (guests.floods(1), "yes"),
    "fills its outputs": (guests.fills_out(), 'yes > "$ROOST_OUT/big"'),
    "hoards": (
        guests.grows(400, "unreachable"),
        f"exec {' '.join(programs.PYTHON)} 'b = bytearray(3 * 10**8); import time; time.sleep(9)'",
    ),
}


@dataclass(frozen=True)
class Image:
    """A Wasm file."""

    path: Path
    sha256: str


@dataclass(frozen=True)
class Runtime:
    """Runs what behaves in some way."""

    folder: Path
    make: Callable[[str], RunnableImage]

    def run(
        self, behaviour: str, stopper: Stopper | None = None, on_progress: Any = None, **order: Any
    ) -> GuestOutcome:
        """Run it."""
        wanted = programs.run_request(self.folder, **order)
        return self.make(behaviour).run(wanted, stopper or Stopper(), on_progress)

    @property
    def stdout(self) -> str:
        """What it printed."""
        return (self.folder / "stdout").read_text()


@pytest.fixture(params=["wasm", "program"])
def runtime(request: pytest.FixtureRequest, tmp_path: Path, modules: ModuleCache) -> Runtime:
    """Return each runtime in turn."""

    def guest(behaviour: str) -> RunnableImage:
        file = tmp_path / "guest.wasm"
        file.write_bytes(BEHAVIOURS[behaviour][0])
        kept = PersistentStorage(tmp_path / "kept", lambda: 0.0, 10**6)
        kept.sweep()
        return Guest("guest", Image(file, file_sha256(file)), modules, kept)

    def program(behaviour: str) -> RunnableImage:
        command = ["/bin/sh", "-c", BEHAVIOURS[behaviour][1]]
        return programs.allowed_program(tmp_path, command, memory_mb=20)

    return Runtime(tmp_path, guest if request.param == "wasm" else program)


def test_stdout_is_stored_and_json_lines_are_reported_as_progress(runtime: Runtime) -> None:
    """PROG-010."""
    heard: list[object] = []
    outcome = runtime.run("prints", on_progress=heard.append)
    assert (outcome.reason, outcome.exit_code) == (None, 0)
    assert heard == [{"n": 1}]
    assert runtime.stdout == '{"n": 1}\n'
    assert outcome.usage.wall_s is not None


def test_failure_reports_exit_code_and_stderr_tail(runtime: Runtime) -> None:
    """PROG-012."""
    outcome = runtime.run("fails")
    assert outcome.reason is FailureReason.EXIT_CODE
    assert (outcome.exit_code, outcome.stderr_tail) == (3, "oops")


def test_task_reads_inputs_and_mounts_and_writes_outputs(runtime: Runtime) -> None:
    """PROG-011."""
    assert runtime.run("reads its input").reason is None
    assert runtime.stdout == "content"
    (runtime.folder / "attic").mkdir()
    (runtime.folder / "attic/y").write_text("private")
    mounts = {"attic": runtime.folder / "attic"}
    assert runtime.run("reads its mount", mounts=mounts).reason is None
    assert runtime.stdout == "private"
    assert runtime.run("writes").reason is None
    assert (runtime.folder / "out/made").read_text() == "it"


@pytest.mark.parametrize(
    ("behaviour", "limits", "reason"),
    [
        ("floods", {"stdout_mb": 1}, FailureReason.STDOUT_LIMIT),
        ("fills its outputs", {"out_mb": 1}, FailureReason.OUTPUT_LIMIT),
        ("hoards", {"memory_mb": 20}, FailureReason.MEMORY_LIMIT),
    ],
)
def test_exceeded_limit_fails_the_task_with_the_matching_reason(
    runtime: Runtime, behaviour: str, limits: dict[str, int], reason: FailureReason
) -> None:
    """PROG-020."""
    assert runtime.run(behaviour, limits=limits).reason is reason


def test_task_fails_at_its_time_limit(runtime: Runtime) -> None:
    outcome = runtime.run("sleeps", wall_s=0.5)
    assert outcome.reason is FailureReason.TIME_LIMIT
    assert "0.5 s" in outcome.message


def test_running_task_can_be_stopped(runtime: Runtime) -> None:
    stopper, outcomes = Stopper(), []

    def run() -> None:
        outcomes.append(runtime.run("sleeps", stopper, lambda _found: stopper.stop()))

    thread = threading.Thread(target=run)
    thread.start()
    thread.join(DEADLINE_S)
    assert [outcome.stopped for outcome in outcomes] == [True]
