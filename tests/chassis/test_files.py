"""Reading files without copying them, and replacing them as a whole."""

import os
import pwd
import subprocess
import sys
from pathlib import Path

import pytest
from roost.chassis import files
from roost.chassis.errors import SyncFailedError
from roost.chassis.files import (
    PendingSyncs,
    map_readonly,
    open_atomic,
    write_atomic,
    write_file_set,
)

from tests.support.full_disk import fill_the_disk


def test_a_file_is_mapped_read_only(tmp_path: Path) -> None:
    """Its bytes are seen, and cannot be changed."""
    path = tmp_path / "file"
    path.write_bytes(b"0123")
    with map_readonly(path) as view:
        assert bytes(view[1:3]) == b"12"
        assert view.readonly
    with pytest.raises(ValueError, match="released"):
        bytes(view)


def test_an_empty_file_is_an_empty_view(tmp_path: Path) -> None:
    """The system cannot map it."""
    (tmp_path / "file").touch()
    with map_readonly(tmp_path / "file") as view:
        assert bytes(view) == b""


def test_a_file_is_replaced_and_keeps_its_mode(tmp_path: Path) -> None:
    """A new one has the usual mode; nothing else is left beside it."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    path.chmod(0o640)
    write_atomic(path, b"new")
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o640)
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_that_cannot_be_replaced_leaves_nothing_beside_it(tmp_path: Path) -> None:
    """Here for what has its name already."""
    (tmp_path / "file").mkdir()
    with pytest.raises(IsADirectoryError):
        write_atomic(tmp_path / "file", b"new")
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_files_that_belong_together_are_replaced_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Or not at all: here the disk is full at the second one."""
    files = {tmp_path / name: name.encode() for name in ("one", "two")}
    write_file_set(files)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files
    fill_the_disk(monkeypatch, after=1)
    with pytest.raises(OSError, match="No space left"):
        write_file_set(dict.fromkeys(files, b"new"))
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files


def test_a_secret_is_its_owners_alone_from_the_first_byte(tmp_path: Path) -> None:
    """Nobody reads it while it is written, nor under its name, whatever was there before."""
    path = tmp_path / "key"
    path.write_bytes(b"old")
    path.chmod(0o644)
    with open_atomic(path, mode=0o600) as out:
        out.write(b"new")
        (partial,) = set(tmp_path.iterdir()) - {path}
        assert partial.stat().st_mode & 0o777 == 0o600
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o600)


def test_a_file_belongs_to_whom_it_is_given(tmp_path: Path) -> None:
    """By name; a name that nobody has changes nothing."""
    path = tmp_path / "file"
    write_atomic(path, b"mine", owner=pwd.getpwuid(os.getuid()).pw_name)
    with pytest.raises(LookupError):
        write_atomic(path, b"nobody's", owner="no such user")
    assert path.read_bytes() == b"mine"
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_is_as_old_as_is_said(tmp_path: Path) -> None:
    """The disk's clock may jump; a service's does not."""
    write_atomic(tmp_path / "file", b"", at=1234.0)
    assert (tmp_path / "file").stat().st_mtime == 1234.0


def test_what_ends_with_an_exception_changes_nothing(tmp_path: Path) -> None:
    """Half of a file is never seen under its name, and does not stay."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with pytest.raises(TypeError), open_atomic(path) as out:
        out.writelines([b"ne", None])  # type: ignore[list-item]
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_a_process_that_is_killed_while_it_writes_leaves_the_old_file(tmp_path: Path) -> None:
    """What it leaves beside it is in nobody's way."""
    path = tmp_path / "file"
    write_atomic(path, b"old")
    script = (
        "import os, sys, pathlib\n"
        "from roost.chassis.files import open_atomic\n"
        "with open_atomic(pathlib.Path(sys.argv[1])) as out:\n"
        "    out.write(b'ne'); out.flush(); os.kill(os.getpid(), 9)\n"
    )
    killed = subprocess.run([sys.executable, "-c", script, str(path)], check=False)
    assert killed.returncode == -9
    assert path.read_bytes() == b"old"
    (half,) = set(tmp_path.iterdir()) - {path}
    half.rename(tmp_path / f".file.{os.getpid()}.partial")
    write_atomic(path, b"new")
    assert path.read_bytes() == b"new"
    assert list(tmp_path.iterdir()) == [path]


def test_no_link_leads_the_content_elsewhere(tmp_path: Path) -> None:
    """Who may write to the folder can guess the other name, and gets nothing by it."""
    path, victim = tmp_path / "file", tmp_path / "victim"
    victim.write_bytes(b"untouched")
    (tmp_path / f".file.{os.getpid()}.partial").symlink_to(victim)
    write_atomic(path, b"secret", mode=0o600)
    assert (path.read_bytes(), victim.read_bytes()) == (b"secret", b"untouched")
    assert not path.is_symlink()


def test_the_bytes_are_on_disk_before_the_name_and_the_name_before_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else a loss of power may leave an empty file, or the old one after all."""
    path, told = tmp_path / "file", list[str]()
    fsync = os.fsync

    def watched(handle: int) -> None:
        name = Path(f"/proc/self/fd/{handle}").readlink()
        told.append("folder" if name == tmp_path else "file" if name == path else "partial")
        told.append(path.read_text() if path.exists() else "absent")
        fsync(handle)

    monkeypatch.setattr("os.fsync", watched)
    write_atomic(path, b"new")
    assert told == ["partial", "absent", "folder", "new"]


def test_a_very_large_file_is_synced_before_the_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failure still stops the commit, although a second sync would not report it."""
    synced: list[str] = []

    def fail_once(path: Path) -> None:
        synced.append(path.name)
        if len(synced) == 1:
            raise OSError("lost data")

    monkeypatch.setattr(files, "sync", fail_once)
    monkeypatch.setattr(files, "_LONG_SYNC_BYTES", 5)
    pending = PendingSyncs(tmp_path)
    for name, size in (("small", 5), ("large", 6)):
        (tmp_path / name).write_bytes(bytes(size))
        pending.add(tmp_path / name)
    assert synced == ["large"]
    with pytest.raises(SyncFailedError, match="lost data"):
        pending.sync_all()
