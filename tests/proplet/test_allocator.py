"""The proplet returns free memory to the kernel."""

import platform
import sys
import threading

import psutil
import pytest
from roost.chassis.allocator import release_free_memory
from roost.proplet import __main__ as proplet

from tests.support.waiting import DEADLINE_S

from .test_wiring import build_proplet

HAS_GLIBC = sys.platform == "linux" and platform.libc_ver()[0] == "glibc"
BLOCK_BYTES = 100_000  # Below the size at which glibc maps a block separately.


@pytest.mark.skipif(not HAS_GLIBC, reason="needs Linux with glibc")
def test_holes_in_the_heap_are_returned_to_the_kernel():
    """Regression: a busy proplet grew by 5 MB of free memory in 15,000 tasks."""
    blocks = [b"x" * BLOCK_BYTES for _ in range(1000)]
    del blocks[::2]
    before = psutil.Process().memory_info().rss
    release_free_memory()
    assert before - psutil.Process().memory_info().rss > 250 * BLOCK_BYTES


def test_proplet_trims_its_heap_periodically(tmp_path, monkeypatch):
    trimmed = threading.Event()
    monkeypatch.setattr(proplet, "TRIM_INTERVAL_S", 0.001)
    monkeypatch.setattr(proplet, "release_free_memory", trimmed.set)
    components = build_proplet(tmp_path).background
    [task] = [part for part in components if getattr(part, "_do", None) == trimmed.set]
    task.start()
    try:
        assert trimmed.wait(DEADLINE_S)
    finally:
        task.stop()
