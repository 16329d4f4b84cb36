"""Early writeback of a script's large outputs."""

import os
import sys
import threading

import numpy as np
import pytest
from roost.train.weights import writeback
from roost.train.weights.model_files import read_model, write_model

from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has sync_file_range")

LARGE = {"w": np.arange(writeback.STEP_BYTES, dtype=np.float32)}


def join_hints():
    for thread in threading.enumerate():
        if thread.name == "writeback":
            thread.join(DEADLINE_S)


@pytest.mark.parametrize(("tensors", "expected"), [(LARGE, [0]), ({"w": LARGE["w"][:1000]}, [])])
def test_a_busy_disk_does_not_block_the_script(tmp_path, monkeypatch, tensors, expected):
    """One hint waits at a time, and the kernel accepts it even after the file is closed."""
    is_free, results, start_writing = threading.Event(), [], writeback._sync_file_range

    def wait_for_disk(descriptor):
        is_free.wait(DEADLINE_S)
        results.append(start_writing(descriptor))

    monkeypatch.setattr(writeback, "_sync_file_range", wait_for_disk)
    descriptors = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    write_model(tmp_path / "model", tensors)
    assert results == []
    is_free.set()
    join_hints()
    assert results == expected
    assert len(os.listdir("/proc/self/fd")) <= descriptors  # noqa: PTH208
    assert np.array_equal(read_model(tmp_path / "model")["w"], tensors["w"])


def test_a_script_that_cannot_start_threads_still_writes_its_output(tmp_path, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    descriptors = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    write_model(tmp_path / "model", LARGE)
    assert len(os.listdir("/proc/self/fd")) <= descriptors  # noqa: PTH208
    assert np.array_equal(read_model(tmp_path / "model")["w"], LARGE["w"])


def test_libc_without_sync_file_range_causes_no_traceback(tmp_path, monkeypatch):
    errors = []
    monkeypatch.setattr(threading, "excepthook", errors.append)
    monkeypatch.setattr(writeback.ctypes, "CDLL", lambda _name: object())
    write_model(tmp_path / "model", LARGE)
    join_hints()
    assert errors == []
