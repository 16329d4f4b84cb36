"""Backups of large files that cannot be hard-linked, such as models on another disk."""

import errno
import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

import pytest
from roost.chassis.storage.store import Store
from roost.site.backup import snapshot
from roost.site.state_dir import StateDir


def test_a_large_file_is_copied_after_the_services_are_unblocked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A service exits if it is blocked for 5 s. The file may be evicted in the meantime."""
    folder = tmp_path / "model-server"
    folder.mkdir()
    Store(folder / "state.sqlite", {}, ()).close()
    model, copies, copy_file = folder / "m_v1.safetensors", [], shutil.copyfileobj
    model.write_bytes(b"weights" * 100)
    model.chmod(0o640)

    def cannot_link(*_paths: Path) -> None:
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    def copy_while_the_service_runs(source: BinaryIO, target: BinaryIO) -> None:
        with closing(sqlite3.connect(folder / "state.sqlite", timeout=0)) as database:
            database.execute("BEGIN IMMEDIATE")
        model.unlink()
        copy_file(source, target)
        copies.append(source)

    monkeypatch.setattr(snapshot, "_LARGE_FILE_BYTES", 100)
    monkeypatch.setattr(os, "link", cannot_link)
    monkeypatch.setattr(shutil, "copyfileobj", copy_while_the_service_runs)
    with snapshot.snapshot(StateDir.at(tmp_path), with_data=False) as copy:
        saved = copy / "model-server" / model.name
        assert (saved.read_bytes(), saved.stat().st_mode & 0o777) == (b"weights" * 100, 0o640)
    assert [source.closed for source in copies] == [True]
