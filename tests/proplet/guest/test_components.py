"""WASI 0.2 components get the directories, limits and isolation of modules."""

import select
import socket
import sys
from pathlib import Path

import pytest
from roost.proplet.adapters.device_info import runtimes
from roost.proplet.errors import PropletError
from roost.proplet.guest import ModuleCache, module_cache
from roost.proplet.guest.process import WorkerResult
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import COMPONENTS
from wasmtime import wat2wasm

from tests.proplet import components, guests
from tests.proplet.conftest import RunGuest

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports this")


@pytest.fixture
def folders(tmp_path: Path) -> dict[str, object]:
    """Return the inputs and one mount, each with a file, next to a file that neither holds."""
    for name in ("in", "attic"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(f"from {name}")
    (tmp_path / "secret").write_text("secret")
    (tmp_path / "attic/link").symlink_to("../secret")
    return {"inputs": tmp_path / "in", "mounts": {"attic": tmp_path / "attic"}}


def test_proplets_announce_components() -> None:
    """TASK-114."""
    assert COMPONENTS in runtimes()


def test_a_component_writes_its_output(run: RunGuest, tmp_path: Path) -> None:
    """GUEST-005."""
    outcome = run(components.writes(0, "result", "done"))
    assert (outcome.reason, outcome.exit_code, outcome.usage.out_bytes) == (None, 0, 4)
    assert (tmp_path / "out/result").read_text() == "done"


def test_a_component_reports_progress(run: RunGuest) -> None:
    """GUEST-023."""
    reports: list[object] = []
    assert run(components.prints('{"step": 1}\n'), on_progress=reports.append).reason is None
    assert reports == [{"step": 1}]


@pytest.mark.parametrize(("index", "name"), [(1, "in"), (2, "attic")])
def test_inputs_and_mounts_are_read_only(
    run: RunGuest, tmp_path: Path, folders: dict[str, object], index: int, name: str
) -> None:
    """GUEST-006."""
    assert run(components.copies(index, "file"), **folders).reason is None
    assert (tmp_path / "stdout").read_text() == f"from {name}"
    assert run(components.writes(index, "file", "new"), **folders).exit_code == 1
    assert (tmp_path / name / "file").read_text() == f"from {name}"


@pytest.mark.parametrize("path", ["../secret", "link"])
def test_a_path_cannot_leave_its_mount(
    run: RunGuest, tmp_path: Path, folders: dict[str, object], path: str
) -> None:
    """GUEST-010, GUEST-045."""
    assert run(components.copies(2, path), **folders).exit_code == 1
    assert (tmp_path / "stdout").read_text() == ""


@pytest.mark.parametrize(
    ("body", "reason", "code", "message"),
    [
        ("(call $exit (i32.const 0))", None, 0, ""),
        ("(call $exit (i32.const 1))", FailureReason.EXIT_CODE, 1, "it ended with exit code 1"),
        ("(return (i32.const 1))", FailureReason.EXIT_CODE, 1, "it ended with exit code 1"),
        ("unreachable", FailureReason.TRAP, None, "it trapped: wasm `unreachable` instruction"),
    ],
)
def test_exit_and_trap_are_reported_with_reason_code_and_message(
    run: RunGuest, body: str, reason: FailureReason | None, code: int | None, message: str
) -> None:
    """GUEST-008."""
    outcome = run(components.build(body))
    assert (outcome.reason, outcome.exit_code) == (reason, code)
    assert outcome.message.startswith(message)


@pytest.mark.parametrize(
    ("image", "limit", "reason"),
    [
        (components.LOOPS, {"wall_s": 0.05}, FailureReason.TIME_LIMIT),
        (components.FLOODS, {"stdout_mb": 1}, FailureReason.STDOUT_LIMIT),
        (components.FILLS_OUT, {"out_mb": 1}, FailureReason.OUTPUT_LIMIT),
    ],
    ids=["time", "stdout", "out"],
)
def test_limits_stop_a_component(
    run: RunGuest, image: bytes, limit: dict[str, float], reason: FailureReason
) -> None:
    """GUEST-006, GUEST-030."""
    assert run(image, **limit).reason is reason


@linux_only
def test_memory_stops_growing_at_the_limit(run: RunGuest) -> None:
    """GUEST-006."""
    image = components.build("(return (i32.eq (memory.grow (i32.const 32)) (i32.const -1)))")
    assert run(image, memory_mb=3).reason is None
    outcome = run(image, memory_mb=2)
    assert outcome.reason is FailureReason.MEMORY_LIMIT
    assert "requested 2.1 MiB" in outcome.message


@linux_only
@pytest.mark.parametrize(
    "body",
    [
        "(call $random (i64.const 1000000000) (i32.const 0))",
        """(loop (drop (call $stdout)) (local.set $at (i64.add (local.get $at) (i64.const 1)))
          (br_if 0 (i64.lt_u (local.get $at) (i64.const 3000000))))""",
    ],
    ids=["buffer", "handles"],
)
def test_memory_on_the_host_is_bounded(run: RunGuest, body: str) -> None:
    """Buffers and handles live outside linear memory, where the engine limits them (GUEST-006)."""
    outcome = run(components.build(body), memory_mb=1)
    assert outcome.reason is FailureReason.TRAP
    assert outcome.usage.memory_mb is not None
    assert outcome.usage.memory_mb < 256


def test_a_component_cannot_connect(run: RunGuest) -> None:
    """The component gets `access-denied` (GUEST-007)."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert run(components.connects(listener.getsockname()[1])).exit_code == 1
        assert select.select([listener], [], [], 0)[0] == []


def test_a_component_cannot_open_a_udp_socket(run: RunGuest) -> None:
    """GUEST-007."""
    assert run(components.OPENS_UDP_SOCKET).exit_code == 1


def test_a_python_exception_replaces_the_trap_in_the_message(run: RunGuest) -> None:
    """The runtime of componentize-py prints the traceback, and then panics (GUEST-008)."""
    stderr = (
        'Traceback (most recent call last):\n  File "/0/app.py", line 5, in run\nKeyError: 1\n\n'
        "thread '<unnamed>' (1) panicked at runtime/src/lib.rs:1293:29:\n"
        "Python function threw an unexpected exception"
    )
    outcome = run(guests.prints(stderr, fd=2, then="unreachable"))
    assert (outcome.reason, outcome.message) == (FailureReason.TRAP, "it raised KeyError: 1")
    assert outcome.stderr_tail == stderr


@pytest.mark.parametrize(
    ("exception", "module"),
    [
        ("LookupError: unknown encoding: utf-8-sig", "encodings.utf_8_sig"),
        ("LookupError: unknown encoding: Windows-1252", "encodings.cp1252"),
        ("ModuleNotFoundError: No module named '_strptime'", "_strptime"),
        ("ModuleNotFoundError: No module named 'email.utils'", "email.utils"),
    ],
)
def test_a_module_missing_from_a_python_build_names_the_import(
    run: RunGuest, exception: str, module: str
) -> None:
    """The standard library imports these modules lazily, after the build (GUEST-008)."""
    stderr = f'Traceback (most recent call last):\n  File "/0/app.py", line 5, in run\n{exception}'
    outcome = run(guests.prints(stderr, fd=2, then="unreachable"))
    assert outcome.message == (
        f"it raised {exception}; a component contains only the modules imported at build time, "
        f"so add `import {module}` at the top of your file and rebuild it"
    )


def test_any_patch_version_of_wasi_0_2_runs(run: RunGuest) -> None:
    """GUEST-005."""
    assert run(components.build("", export="run@0.2.12")).reason is None


@pytest.mark.parametrize(
    ("image", "message"),
    [
        (bytes(wat2wasm("(component)")), "does not export wasi:cli/run@0.2"),
        (components.build("", export="run@0.3.0"), "it uses WASI 0.3"),
        (components.build("", export="other@0.2.0"), "use --invoke with one of wasi:cli/other"),
        (components.build("", imports='(import "wasi:nn/graph" (instance))'), "it uses wasi-nn"),
        (
            wat2wasm('(component (instance (export "wasi:http/incoming-handler@0.2.0")))'),
            "it is an HTTP handler",
        ),
        (
            components.build("", imports='(import "wasi:http/types@0.2.0" (instance))'),
            "needs --allow-http; if it needs no network and was built with jco, add `--disable",
        ),
        (components.build("", imports='(import "log" (func))'), "do not provide: log;"),
        (components.NOTHING[:-3], "corrupt Wasm component"),
    ],
    ids=["empty", "wasi-0.3", "library", "nn", "handler", "http", "custom-import", "truncated"],
)
def test_unsupported_components_are_rejected_before_compilation(
    run: RunGuest, monkeypatch: pytest.MonkeyPatch, image: bytes, message: str
) -> None:
    """GUEST-005."""
    monkeypatch.setattr(ModuleCache, "run_worker", None)
    outcome = run(image)
    assert outcome.reason is FailureReason.IMAGE_REFUSED
    assert message in outcome.message


@pytest.mark.parametrize(
    ("exports", "reason"), [("", None), ('(export "call" (func))', FailureReason.IMAGE_REFUSED)]
)
def test_the_types_of_componentize_py_need_no_implementation(run, exports, reason):
    """A component may import `componentize-py:init/types` only without functions (GUEST-005)."""
    imports = f'(import "componentize-py:init/types" (instance {exports}))'
    assert run(components.build("", imports=imports)).reason is reason


def test_unknown_wasi_import_is_rejected_by_name(run: RunGuest) -> None:
    """GUEST-005."""
    imports = '(import "wasi:cli/future@0.2.0" (instance (export "soon" (func))))'
    outcome = run(components.build("", imports=imports))
    assert outcome.reason is FailureReason.IMAGE_REFUSED
    assert "wasi:cli/future@0.2.0" in outcome.message


def test_a_component_is_compiled_once(tmp_path: Path, modules: ModuleCache) -> None:
    """GUEST-035."""
    image, misses = tmp_path / "guest.wasm", list[bool]()
    image.write_bytes(components.prints("compiled once"))
    paths = {modules.get_or_compile(image, on_miss=lambda: misses.append(True)) for _ in range(2)}
    assert (len(paths), len(misses)) == (1, 1)


def test_killed_compiler_is_reported_as_an_internal_error() -> None:
    """The kernel kills compilations first when a device runs out of memory (GUEST-035)."""
    with pytest.raises(PropletError, match="ran out of memory") as raised:
        module_cache._check_compile_result(WorkerResult(status=-9))
    assert raised.value.reason is FailureReason.INTERNAL
