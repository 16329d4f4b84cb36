"""Early writeback of large files."""

import sys
from pathlib import Path

import pytest
from roost.chassis import writeback
from roost.chassis.writeback import STEP_BYTES, Writeback


def test_the_disk_write_starts_after_each_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel must have the bytes by then, so Python's buffer is flushed first."""
    path, sizes = tmp_path / "file", []
    monkeypatch.setattr(
        writeback, "_load_hint", lambda: lambda _descriptor: sizes.append(path.stat().st_size)
    )
    with path.open("wb") as file:
        writer = Writeback(file)
        for size in (STEP_BYTES - 1, 1, 5, STEP_BYTES, 7):
            writer.write(bytes(size))
    assert sizes == [STEP_BYTES, 2 * STEP_BYTES + 5]
    assert path.stat().st_size == 2 * STEP_BYTES + 12


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has sync_file_range")
def test_the_kernel_accepts_the_hint(tmp_path: Path) -> None:
    """Its result is otherwise ignored, so a wrong call would only be slow."""
    with (tmp_path / "file").open("wb", buffering=0) as file:
        file.write(b"content")
        assert writeback._load_hint()(file.fileno()) == 0
