"""When a proplet gives its memory back (TASK-220)."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from roost.proplet.adapters.idle_detection import _has_children
from roost.proplet.adapters.input_cache import REPORT_STEP_MB, InputCache
from roost.proplet.device_resources import DISK_RESERVE_MB
from roost.proplet.idle.__main__ import reclaimable_disk_mb

from tests.support.processes import Process


def test_zombie_child_does_not_count_as_activity() -> None:
    """Regression: a process that had started a guest stayed listed after it exited."""
    before = _has_children()
    with Process([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        assert any(_has_children() for _ in range(10_000)), "the kernel may leave one out at times"
        assert child.stdin is not None
        child.stdin.close()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)  # ended, and not yet asked for
        assert _has_children() == before


def test_a_thread_that_exits_meanwhile_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    """It was listed, but is gone when its children are read."""
    before = _has_children()
    listed = [*Path("/proc/self/task").iterdir(), Path("/proc/self/task/0")]
    monkeypatch.setattr(Path, "iterdir", lambda _folder: iter(listed))
    assert _has_children() == before


def test_children_are_found_if_the_kernel_does_not_list_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The list is a build option of Linux."""

    def missing(file: Path) -> str:
        raise FileNotFoundError(file)

    with Process(["cat"], stdin=subprocess.PIPE), monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", missing)
        assert any(_has_children() for _ in range(100))


def test_the_idle_process_reports_the_same_free_disk_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cached inputs count as free, so that work is not rejected for their sake (TASK-242)."""
    free = os.statvfs_result((4096, 2**20, 9000, 1000, 1000, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _folder: free)
    cache = InputCache(tmp_path / "cache", tmp_path / "partials")
    cache.folder.mkdir()
    with (cache.folder / "input").open("wb") as file:
        file.truncate(100 * 2**20)
    disk = {
        "folder": str(tmp_path),
        "reserve_mb": DISK_RESERVE_MB,
        "cache_mb": cache.size_mb(),
        "step_mb": REPORT_STEP_MB,
    }
    assert reclaimable_disk_mb(disk) == cache.reclaimable_disk_mb() == 832
