"""Early writeback of large files."""

import sys
import threading
from pathlib import Path

import pytest
from roost.chassis import writeback
from roost.chassis.file_locks import try_lock
from roost.chassis.writeback import STEP_BYTES, Writeback

from tests.support.waiting import DEADLINE_S


def test_the_disk_write_starts_after_each_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel must have the bytes by then, so Python's buffer is flushed first."""
    path, sizes = tmp_path / "file", []
    monkeypatch.setattr(
        writeback, "_submit_hint", lambda _descriptor: sizes.append(path.stat().st_size)
    )
    with path.open("wb") as file:
        writer = Writeback(file)
        for size in (STEP_BYTES - 1, 1, 5, STEP_BYTES, 7):
            writer.write(bytes(size))
    assert sizes == [STEP_BYTES, 2 * STEP_BYTES + 5]
    assert path.stat().st_size == 2 * STEP_BYTES + 12


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has sync_file_range")
def test_a_busy_disk_blocks_neither_the_writer_nor_the_files_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One hint waits at a time, and the kernel accepts it even after the file is closed."""
    is_free, results, start_writing = threading.Event(), [], writeback._load_sync_file_range()

    def wait_for_disk(descriptor: int) -> None:
        is_free.wait(DEADLINE_S)
        results.append(start_writing(descriptor))

    monkeypatch.setattr(writeback, "_load_sync_file_range", lambda: wait_for_disk)
    with (tmp_path / "file").open("wb") as file:
        assert try_lock(file.fileno())
        writer = Writeback(file)
        for _ in range(3):
            writer.write(bytes(STEP_BYTES))
    with (tmp_path / "file").open("r+b") as file:
        assert try_lock(file.fileno())
    assert results == []
    is_free.set()
    writeback._thread().submit(bool).result()
    assert results == [0]
