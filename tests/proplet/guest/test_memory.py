"""A guest's memory: limited in every kind, with and without address space to spare."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from roost.protocol.task.report import FailureReason
from wasmtime import wat2wasm

from tests.proplet import guests
from tests.proplet.conftest import RunGuest


@pytest.fixture(autouse=True, params=[True, False], ids=["roomy", "small"])
def room(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    """Run each test with both forms of a compiled module; they must not be told apart."""
    roomy: bool = request.param
    monkeypatch.setattr("roost.proplet.guest.run.has_ample_address_space", lambda: roomy)
    return roomy


@pytest.mark.parametrize("then", ["unreachable", guests.exits(1)], ids=["traps", "exits"])
def test_failure_after_denied_growth_is_reported_as_memory_limit(run: RunGuest, then: str) -> None:
    """TASK-040."""
    outcome = run(guests.grows(1000, then), memory_mb=4)
    assert outcome.reason is FailureReason.MEMORY_LIMIT
    assert "62.6 MiB" in outcome.message


def test_growth_within_the_limit_gives_zeroed_writable_pages(run: RunGuest) -> None:
    body = """
      (call $need (i32.eq (memory.grow (i32.const 60)) (i32.const 2)) (i32.const 50))
      (call $need (i32.eqz (i32.load (i32.const 4063228))) (i32.const 51))
      (i32.store (i32.const 4063228) (i32.const 7))
      (call $need (i32.eq (i32.load (i32.const 4063228)) (i32.const 7)) (i32.const 52))
      (call $need (i32.eq (memory.size) (i32.const 62)) (i32.const 53))
      (call $need (i32.eq (memory.grow (i32.const 3)) (i32.const -1)) (i32.const 54))
      (call $need (i32.eq (memory.grow (i32.const 2)) (i32.const 62)) (i32.const 55))
    """
    assert run(guests.build(body), memory_mb=4).reason is None


def test_denied_growth_alone_does_not_fail_the_guest(run: RunGuest) -> None:
    assert run(guests.grows(1000, guests.exits(0)), memory_mb=4).reason is None


def test_trap_after_granted_growth_is_not_reported_as_memory_limit(run: RunGuest) -> None:
    outcome = run(guests.build("(drop (memory.grow (i32.const 10))) unreachable"))
    assert outcome.reason is FailureReason.TRAP


def test_initial_memory_above_the_limit_fails_with_memory_limit(run: RunGuest) -> None:
    outcome = run(guests.build("", pages=100), memory_mb=4)
    assert outcome.reason is FailureReason.MEMORY_LIMIT


_GROW = "(if (i32.eq (memory.grow (i32.const {pages})) (i32.const -1)) (then unreachable))"


@pytest.mark.parametrize(
    ("module", "reason", "said"),
    [
        ("(memory 40) (memory 40)", "memory_limit", "5.0 MiB"),
        ("(memory i64 1)", "memory_limit", "62.6 MiB"),
        ("(memory 1 60000 shared)", "image_refused", "shared"),
        ("(memory 1 2)", "trap", "unreachable"),  # the module's own maximum
        ("(memory 1) (table 100000000 funcref)", "image_refused", "table"),
    ],
)
def test_memory_of_every_kind_is_limited(
    run: RunGuest, module: str, reason: str, said: str
) -> None:
    """This covers multiple, 64-bit and shared memories, and tables."""
    grow = _GROW.format(pages=1000)
    if "i64" in module:
        grow = grow.replace("i32", "i64")
    wasm = wat2wasm(f'(module {module} (func (export "_start") {grow}))')
    outcome = run(wasm, memory_mb=4)
    assert outcome.reason is FailureReason(reason)
    assert said in outcome.message


@pytest.mark.parametrize(
    ("memories", "body", "traps"),
    [
        ("(memory $a 20) (memory $b 20)", """(i32.store $b (i32.const 100) (i32.const 4))
          (if (i32.load $a (i32.const 100)) (then unreachable))""", False),
        ("(memory 0)", """(drop (memory.grow (i32.const 1)))
          (i32.store (i32.const 65532) (i32.const 1))""", False),
        ("(memory 0)", "(i32.store (i32.const 0) (i32.const 1))", True),
        ("(memory i64 1)", "(drop (i64.load (i64.const 0x7000000000000)))", True),
        ("(memory 1)", """(drop (memory.grow (i32.const 40)))
          (i32.store (i32.const 2686972) (i32.const 1))""", False),
        ("(memory 1)", """(drop (memory.grow (i32.const 40)))
          (i32.store (i32.const 2686976) (i32.const 1))""", True),
        ("(memory 2)", "(memory.fill (i32.const 131071) (i32.const 1) (i32.const 2))", True),
        ("(memory 2)", "(memory.fill (i32.const 131071) (i32.const 1) (i32.const 1))", False),
    ],
)  # fmt: skip
def test_memories_are_isolated_bounds_checked_and_zeroed(
    run: RunGuest, memories: str, body: str, *, traps: bool
) -> None:
    wasm = wat2wasm(f'(module {memories} (func (export "_start") {body}))')
    assert run(wasm, memory_mb=4).reason is (FailureReason.TRAP if traps else None)


def test_guest_can_grow_to_4_gib_without_committing_memory(run: RunGuest) -> None:
    body = "(i32.store (i32.const -4) (i32.const 1))"
    wasm = wat2wasm(
        f'(module (memory 1) (func (export "_start") {_GROW.format(pages=65535)} {body}))'
    )
    outcome = run(wasm, memory_mb=4096)
    assert outcome.reason is None
    assert outcome.usage.memory_mb is not None
    assert outcome.usage.memory_mb < 60


def test_an_address_out_of_bounds_traps(run: RunGuest) -> None:
    """The reservation around linear memory is not accessible."""
    outcome = run(guests.build("(drop (i32.load (i32.const -4)))"))
    assert outcome.reason is FailureReason.TRAP
    assert "out of bounds" in outcome.message


LIMITED = """
import json, resource, sys
from pathlib import Path
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
folder, allowed, memory_mb = Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
resource.setrlimit(resource.RLIMIT_AS, (allowed * 1024, allowed * 1024))
run = GuestRun(folder / "guest", folder / "out", folder / "stdout", memory_mb=memory_mb)
ended = run_guest(run, ModuleCache(folder / "cache"))
print(json.dumps([ended.reason, ended.message]))
"""


@pytest.mark.parametrize(
    ("allowed_kb", "memories", "memory_mb", "said"),
    [
        (4_000_000, "(memory 1)", 256, ""),
        (6_000_000, "(memory 1) (memory 1)", 256, ""),  # room for one of 4 GiB, not for two
        (4_000_000, "(memory 1)", 3900, "3906 MiB (ulimit -v) is too low to reserve 3932 MiB"),
    ],
)
def test_limited_address_space_runs_the_guest_or_reports_the_limit(
    tmp_path: Path, allowed_kb: int, memories: str, memory_mb: int, said: str
) -> None:
    """Only the memory that the task may use is reserved (GUEST-034)."""
    (tmp_path / "guest").write_bytes(wat2wasm(f'(module {memories} (func (export "_start")))'))
    words = [str(tmp_path), str(allowed_kb), str(memory_mb)]
    done = subprocess.run([sys.executable, "-c", LIMITED, *words], capture_output=True, check=True)
    reason, message = json.loads(done.stdout)
    assert reason == ("internal" if said else None)
    assert said in message
