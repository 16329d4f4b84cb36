"""Evicting aggregated updates and replaced models from the page cache."""

import os
import sys
from pathlib import Path

import pytest
from roost.coordinator.adapters.page_cache import MIN_FILE_BYTES, ColdFiles


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux evicts files")
def test_only_as_many_files_as_needed_are_evicted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Oldest first. Deleted files are skipped, and no file changes."""
    paths, evicted, advise = [tmp_path / name for name in "abcd"], [], os.posix_fadvise
    for path in paths[1:]:
        path.write_bytes(bytes(MIN_FILE_BYTES))

    def record(descriptor: int, *arguments: int) -> None:
        evicted.append(Path(f"/proc/self/fd/{descriptor}").resolve().name)
        advise(descriptor, *arguments)

    monkeypatch.setattr(os, "posix_fadvise", record)
    files = ColdFiles()
    files.add(paths)
    files.make_room(MIN_FILE_BYTES - 1)
    assert evicted == []
    files.make_room(MIN_FILE_BYTES + 4096)
    assert evicted == ["b"]
    files.make_room(10 * MIN_FILE_BYTES)
    assert evicted == ["b", "c", "d"]
    assert paths[1].read_bytes() == bytes(MIN_FILE_BYTES)
