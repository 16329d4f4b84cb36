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
from tests.support.platforms import linux_only


def test_a_file_is_mapped_read_only(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"0123")
    with map_readonly(path) as view:
        assert bytes(view[1:3]) == b"12"
        assert view.readonly
    with pytest.raises(ValueError, match="released"):
        bytes(view)


def test_an_empty_file_is_an_empty_view(tmp_path: Path) -> None:
    """The operating system cannot map an empty file."""
    (tmp_path / "file").touch()
    with map_readonly(tmp_path / "file") as view:
        assert bytes(view) == b""


def test_a_file_is_replaced_and_keeps_its_mode(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomic(path, b"old")
    path.chmod(0o640)
    write_atomic(path, b"new")
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o640)
    assert list(tmp_path.iterdir()) == [path]


def test_failed_replace_leaves_no_temporary_file(tmp_path: Path) -> None:
    (tmp_path / "file").mkdir()
    with pytest.raises(IsADirectoryError):
        write_atomic(tmp_path / "file", b"new")
    assert [path.name for path in tmp_path.iterdir()] == ["file"]


def test_file_set_is_replaced_completely_or_not_at_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {tmp_path / name: name.encode() for name in ("one", "two")}
    write_file_set(files)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files
    fill_the_disk(monkeypatch, after=1)
    with pytest.raises(OSError, match="No space left"):
        write_file_set(dict.fromkeys(files, b"new"))
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == files


def test_private_mode_applies_to_the_temporary_file_too(tmp_path: Path) -> None:
    path = tmp_path / "key"
    path.write_bytes(b"old")
    path.chmod(0o644)
    with open_atomic(path, mode=0o600) as out:
        out.write(b"new")
        (partial,) = set(tmp_path.iterdir()) - {path}
        assert partial.stat().st_mode & 0o777 == 0o600
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"new", 0o600)


def test_unknown_owner_raises_and_leaves_the_file_unchanged(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomic(path, b"mine", owner=pwd.getpwuid(os.getuid()).pw_name)
    with pytest.raises(LookupError):
        write_atomic(path, b"nobody's", owner="no such user")
    assert path.read_bytes() == b"mine"
    assert list(tmp_path.iterdir()) == [path]


def test_write_atomic_sets_the_given_mtime(tmp_path: Path) -> None:
    """The system clock may jump, but a service's clock does not."""
    write_atomic(tmp_path / "file", b"", at=1234.0)
    assert (tmp_path / "file").stat().st_mtime == 1234.0


def test_exception_during_write_keeps_the_old_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomic(path, b"old")
    with pytest.raises(TypeError), open_atomic(path) as out:
        out.writelines([b"ne", None])  # type: ignore[list-item]
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]


def test_kill_during_write_keeps_the_old_file(tmp_path: Path) -> None:
    """The leftover temporary file does not block later writes."""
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


def test_symlink_at_the_temporary_path_is_not_followed(tmp_path: Path) -> None:
    """Anyone who can write to the folder can guess the temporary name."""
    path, victim = tmp_path / "file", tmp_path / "victim"
    victim.write_bytes(b"untouched")
    (tmp_path / f".file.{os.getpid()}.partial").symlink_to(victim)
    write_atomic(path, b"secret", mode=0o600)
    assert (path.read_bytes(), victim.read_bytes()) == (b"secret", b"untouched")
    assert not path.is_symlink()


@linux_only
def test_file_is_synced_before_the_rename_and_the_folder_after(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a power loss could leave an empty file or the old file."""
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
