"""On macOS, durable writes flush the drive's cache, which `fsync` alone does not do."""

import errno
import fcntl
import os
import sys
from pathlib import Path

import pytest
from roost.chassis.files import write_atomic
from roost.chassis.storage.store import Store
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard

from tests.proplet.adapters.test_ledgers import THREE, entry

F_FULLFSYNC = 51


class Drive:
    """A simulated Mac's drive that records which files were flushed, by inode."""

    def __init__(self) -> None:
        self.flushed: list[int] = []
        self.errno: int | None = None

    def fcntl(self, descriptor: int, command: int) -> None:
        """Handle `F_FULLFSYNC`, or fail with `errno` if it is set."""
        assert command == F_FULLFSYNC
        if self.errno is not None:
            raise OSError(self.errno, os.strerror(self.errno))
        self.flushed.append(os.fstat(descriptor).st_ino)


@pytest.fixture
def drive(monkeypatch: pytest.MonkeyPatch) -> Drive:
    """Simulate macOS and its `fcntl` module."""
    drive = Drive()
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", drive.fcntl)
    return drive


def test_budget_charge_is_flushed(drive: Drive, tmp_path: Path) -> None:
    """The second charge is a plain append to the ledger."""
    ledgers = PrivacyLedgerStore(tmp_path)
    ledgers.charge(THREE, entry(1))
    drive.flushed.clear()
    ledgers.charge(THREE, entry(2))
    assert ledgers.file("m").stat().st_ino in drive.flushed


def test_used_masking_key_is_flushed(drive: Drive, tmp_path: Path) -> None:
    """The new file's directory entry is flushed too."""
    assert ReplayGuard(tmp_path / "once").claim("key", b"use")
    assert set(drive.flushed) == {tmp_path.stat().st_ino, (tmp_path / "once").stat().st_ino}


def test_replaced_file_is_flushed_before_its_directory(drive: Drive, tmp_path: Path) -> None:
    """Otherwise the new name could point to missing content."""
    write_atomic(tmp_path / "file", b"content")
    assert drive.flushed == [(tmp_path / "file").stat().st_ino, tmp_path.stat().st_ino]


def test_unsupported_flush_is_tolerated_but_io_error_is_not(drive: Drive, tmp_path: Path) -> None:
    """Network file systems do not implement `F_FULLFSYNC`."""
    drive.errno = errno.ENOTSUP
    write_atomic(tmp_path / "file", b"first")
    drive.errno = errno.EIO
    with pytest.raises(OSError, match="Input/output error"):
        write_atomic(tmp_path / "file", b"second")
    assert (tmp_path / "file").read_bytes() == b"first"


def test_state_store_enables_full_sync(tmp_path: Path) -> None:
    """SQLite accepts the setting on every system and applies it on macOS."""
    store = Store(tmp_path / "state.sqlite", {}, ())
    try:
        assert store._db.execute("PRAGMA fullfsync").fetchone() == (1,)
    finally:
        store.close()
