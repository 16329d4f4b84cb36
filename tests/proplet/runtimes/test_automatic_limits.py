"""Limits that follow from a task's inputs and from the device."""

import stat
from pathlib import Path

import pytest
from roost.proplet.guest import Stopper
from roost.proplet.runtimes.program import limits, runtime
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import Limits

from tests.proplet import programs

MB = 1024 * 1024
WRITE_3_MB = ["/bin/sh", "-c", 'head -c 3145728 /dev/zero > "$ROOST_OUT/o"']


@pytest.mark.parametrize(
    ("auto", "input_mb", "expected"),
    [(None, 100, (256, 64)), (True, 1, (256, 64)), (True, 10, (256, 160)),
     (True, 100, (1600, 1600)), (True, 1000, (4096, 4096))],
)  # fmt: skip
def test_guest_limits_grow_with_the_inputs(
    *, auto: bool | None, input_mb: int, expected: tuple[int, int]
) -> None:
    """The scaled limits stay within the range that released devices accept (GUEST-038)."""
    scaled = Limits(auto=auto).for_guest(input_mb * MB)
    assert (scaled.memory_mb, scaled.out_mb) == expected


@pytest.mark.parametrize(
    ("auto", "disk_mb", "fix"), [(True, 3, None), (True, 2, "free disk space"), (None, 3, "out_mb")]
)
def test_automatic_output_limit_is_the_free_disk_space(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    auto: bool | None,
    disk_mb: int,
    fix: str | None,
) -> None:
    """The error names the fix for the limit that applied (PROG-025)."""
    monkeypatch.setattr(runtime, "disk_available_mb", lambda _folder: disk_mb)
    run = programs.run_request(tmp_path, limits={"out_mb": 1, "auto": auto})
    outcome = programs.allowed_program(tmp_path, WRITE_3_MB).run(run, Stopper(), None)
    assert outcome.reason is (None if fix is None else FailureReason.OUTPUT_LIMIT)
    assert (fix or "") in outcome.message


@pytest.mark.parametrize(
    ("owner_mb", "device_mb", "expected"),
    [(None, 24_000, 24_000), (None, 900, 4096), (4096, 24_000, 4096), (100, 24_000, 100)],
)
def test_memory_limit_is_the_owner_setting_or_derived_from_device_memory(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    owner_mb: int | None,
    device_mb: int,
    expected: int,
) -> None:
    """A stored 4096 is the owner's, since no release wrote its default to the file (PROG-024)."""
    monkeypatch.setattr(limits, "total_memory_mb", lambda: device_mb)
    program = programs.allowed_program(tmp_path, WRITE_3_MB, memory_mb=owner_mb)
    assert limits.memory_limit_mb(program.entry) == expected
    assert program.programs.memory_limits() == ((("x", owner_mb),) if owner_mb else ())


@programs.sandboxed
def test_a_cached_input_is_shared_but_cannot_be_changed(tmp_path: Path) -> None:
    """The program reads the cache's own file, which keeps its owner and content (PROG-026)."""
    script = 'cd "$ROOST_IN"; chmod u+w x; echo changed > x; stat -c %i x; cat x'
    run, cached = programs.run_request(tmp_path), tmp_path / "cached"
    (run.inputs / "x").chmod(0o600)
    cached.hardlink_to(run.inputs / "x")
    before = cached.stat()
    programs.allowed_program(tmp_path, ["/bin/sh", "-c", script]).run(run, Stopper(), None)
    assert run.stdout.read_text().split() == [str(before.st_ino), "content"]
    assert cached.stat().st_uid == before.st_uid
    assert not cached.stat().st_mode & stat.S_IWUSR
