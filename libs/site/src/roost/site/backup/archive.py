"""The backup file format: a tar archive with a label and checksums.

roost-backup.json   format version, Roost version, time, whether private data is included
…                   the folders and files of the state folder
digests.json        the SHA-256 of each file; last, so that a truncated archive lacks it
"""

import hashlib
import io
import os
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path, PurePosixPath
from typing import IO

from pydantic import TypeAdapter, ValidationError
from roost.chassis.files import sync_descriptor
from roost.chassis.storage.private_state import is_root
from roost.client.errors import RoostError, UsageError
from roost.site.output_file import open_output_file

FORMAT_VERSION = 1
"""The archive format version. Archives in a newer format are rejected."""
_LABEL, _DIGESTS = "roost-backup.json", "digests.json"
_OWNER_ONLY = 0o600
_MAX_METADATA_BYTES = 64 * 1024 * 1024
_CHUNK_BYTES = 1024 * 1024


@dataclass(frozen=True)
class BackupMetadata:
    """The header of a backup archive, including the Roost version that wrote it.

    Attributes:
        form: The archive format version.
        roost: The version of Roost that created the backup.
        made_at: The creation time.
        with_data: Whether private data is included.
    """

    form: int
    roost: str
    made_at: datetime
    with_data: bool


_LABELS, _DIGEST_MAP = TypeAdapter(BackupMetadata), TypeAdapter(dict[str, str])


def write_archive(folder: Path, label: BackupMetadata, into: Path) -> int:
    """Atomically write a folder to an archive, and return the number of files.

    The archive is readable only by its owner.

    Raises:
        UsageError: If the archive cannot be written.
    """
    digests: dict[str, str] = {}
    with (
        open_output_file(into, mode=_OWNER_ONLY) as out,
        tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        _add(archive, _LABEL, _LABELS.dump_json(label))
        for path in (folder, *sorted(folder.rglob("*"))):
            name = path.relative_to(folder).as_posix()
            if path.is_symlink():  # The file was replaced by a link.
                continue
            if path.is_dir():
                archive.addfile(archive.gettarinfo(path, name))
            elif path.is_file():
                digests[name] = _add_file(archive, name, path)
        _add(archive, _DIGESTS, _DIGEST_MAP.dump_json(digests))
    return len(digests)


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    info = tarfile.TarInfo(name)
    info.size, info.mode = len(content), _OWNER_ONLY
    archive.addfile(info, io.BytesIO(content))


class _HashingReader(io.RawIOBase):
    """A hashing reader that yields exactly `size` bytes, even if a guest is changing the file."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file, self._left, self.digest = file, size, hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        length = self._left if size < 0 else min(size, self._left)
        data = self._file.read(length).ljust(length, b"\0")
        self._left -= length
        self.digest.update(data)
        return data


def _add_file(archive: tarfile.TarFile, name: str, path: Path) -> str:
    with path.open("rb") as file:
        info = archive.gettarinfo(arcname=name, fileobj=file)
        info.type, info.linkname = tarfile.REGTYPE, ""  # Store hard links as regular files.
        info.size = os.fstat(file.fileno()).st_size
        measured = _HashingReader(file, info.size)
        archive.addfile(info, measured)
        return measured.digest.hexdigest()


def extract_archive(archive: Path, folder: Path) -> BackupMetadata:
    """Extract an archive into a new folder, verify its checksums, and return its metadata.

    Raises:
        UsageError: If the file is not a backup, has a newer format or is damaged.
        RoostError: If reading or writing fails.
    """
    try:
        with tarfile.open(archive, "r:") as opened:
            return _unpack(opened, archive, folder)
    except (tarfile.TarError, EOFError, ValidationError, KeyError) as error:
        raise UsageError(
            f"{archive} is not a Roost backup, or is damaged ({_first_line(error)}); nothing was "
            "restored"
        ) from error
    except OSError as error:
        raise RoostError(f"cannot restore {archive}: {error.strerror}") from error


def _unpack(opened: tarfile.TarFile, archive: Path, folder: Path) -> BackupMetadata:
    members = iter(opened)
    first = next(members, None)
    if first is None or first.name != _LABEL:
        raise tarfile.ReadError("the archive has no backup header")
    label = _LABELS.validate_json(_content(opened, first))
    if label.form > FORMAT_VERSION:
        raise UsageError(
            f"{archive} was created by Roost {label.roost} in a newer format: upgrade Roost; "
            "nothing was restored"
        )
    digests: dict[str, str] = {}
    folders: list[tuple[Path, tarfile.TarInfo]] = []
    for member in members:
        if member.name == _DIGESTS:
            expected = _DIGEST_MAP.validate_json(_content(opened, member))
            changed = sorted(n for n in {*digests, *expected} if digests.get(n) != expected.get(n))
            if changed:
                raise tarfile.ReadError(f"the content of {changed[0]} has changed")
            for path, info in reversed(folders):  # Set permissions once the folders are filled.
                _restore_permissions(path, info)
            return label
        target = _target(member, folder)
        if member.isdir():
            target.mkdir(mode=0o700, parents=True, exist_ok=True)
            folders.append((target, member))
        else:
            digests[member.name] = _extract(opened, member, target)
    raise tarfile.ReadError("the archive is truncated")


def _content(opened: tarfile.TarFile, member: tarfile.TarInfo) -> bytes:
    file = opened.extractfile(member)
    if file is None or member.size > _MAX_METADATA_BYTES:
        raise tarfile.ReadError(f"{member.name} is not a regular file or is too large")
    return file.read()


def _target(member: tarfile.TarInfo, folder: Path) -> Path:
    """Return where to extract an archive member, rejecting special files and escaping paths."""
    name = PurePosixPath(member.name)
    if not (member.isreg() or member.isdir()) or name.is_absolute() or ".." in name.parts:
        raise tarfile.ReadError(f"{member.name} does not belong in a state folder")
    return folder / name


def _extract(opened: tarfile.TarFile, member: tarfile.TarInfo, target: Path) -> str:
    """Extract one file and return its SHA-256."""
    source, digest = opened.extractfile(member), hashlib.sha256()
    assert source is not None, "it is a file"
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with target.open("xb") as out:
        for piece in _chunks(source):
            digest.update(piece)
            out.write(piece)
        out.flush()
        sync_descriptor(out.fileno())
    _restore_permissions(target, member)
    return digest.hexdigest()


def _chunks(source: IO[bytes]) -> Iterator[bytes]:
    while piece := source.read(_CHUNK_BYTES):
        yield piece


def _restore_permissions(path: Path, info: tarfile.TarInfo) -> None:
    """Restore a path's permissions, but without write access for the group and others.

    When run as root, also restore the owner if that user exists on this machine.
    """
    path.chmod(info.mode & 0o755)
    if is_root() and info.uname:
        with suppress(LookupError):
            shutil.chown(path, info.uname)


def _first_line(problem: Exception) -> str:
    lines = str(problem).splitlines()
    return lines[0][:200] if lines else type(problem).__name__
