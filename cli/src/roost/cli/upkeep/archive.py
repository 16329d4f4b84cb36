"""The file that a backup is: a tar archive that says what it is, and what it should hold.

roost-backup.json   form, version of Roost, time, whether private data is in it
…                   the state folder, its folders and files
digests.json        SHA-256 of each of them; last, so that an archive that was cut lacks it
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
from roost.cli.errors import CliError, UsageProblem
from roost.cli.output import saving
from roost.site.files import is_root

#: Of the archive. One that a newer Roost made in another form is refused.
FORM = 1
_LABEL, _DIGESTS = "roost-backup.json", "digests.json"
_OWNER_ONLY = 0o600
_SMALL = 64 * 1024 * 1024
_PIECE = 1024 * 1024


@dataclass(frozen=True)
class Label:
    """What a backup says about itself.

    Attributes:
        form: Of the archive.
        roost: Version of the Roost that made it.
        made_at: When.
        with_data: Whether private data is in it.
    """

    form: int
    roost: str
    made_at: datetime
    with_data: bool


_LABELS, _DIGEST_MAP = TypeAdapter(Label), TypeAdapter(dict[str, str])


def pack(folder: Path, label: Label, into: Path) -> int:
    """Write all files of a folder as an archive, whole or not at all; returns how many.

    Only its owner may read it.

    Raises:
        UsageProblem: it cannot be written.
    """
    digests: dict[str, str] = {}
    with (
        saving(into, mode=_OWNER_ONLY) as out,
        tarfile.open(fileobj=out, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        _add(archive, _LABEL, _LABELS.dump_json(label))
        for path in (folder, *sorted(folder.rglob("*"))):
            name = path.relative_to(folder).as_posix()
            if path.is_symlink():  # somebody put it in the place of a file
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


class _Measured(io.RawIOBase):
    """A file of which exactly so many bytes are read: a guest may still write to its own."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file, self._left, self.digest = file, size, hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        wanted = self._left if size < 0 else min(size, self._left)
        found = self._file.read(wanted).ljust(wanted, b"\0")
        self._left -= wanted
        self.digest.update(found)
        return found


def _add_file(archive: tarfile.TarFile, name: str, path: Path) -> str:
    with path.open("rb") as file:
        info = archive.gettarinfo(arcname=name, fileobj=file)
        info.type, info.linkname = tarfile.REGTYPE, ""  # hard links are files of their own
        info.size = os.fstat(file.fileno()).st_size
        measured = _Measured(file, info.size)
        archive.addfile(info, measured)
        return measured.digest.hexdigest()


def unpack(archive: Path, folder: Path) -> Label:
    """Write what an archive holds into a new folder, once it was found to be whole.

    Raises:
        UsageProblem: it is no backup, one in a newer form, or damaged.
        CliError: the disk does not take it.
    """
    try:
        with tarfile.open(archive, "r:") as opened:
            return _unpack(opened, archive, folder)
    except (tarfile.TarError, EOFError, ValidationError, KeyError) as problem:
        raise UsageProblem(
            f"{archive} is not a backup of Roost, or is damaged ({_line(problem)}); nothing was "
            "restored"
        ) from problem
    except OSError as problem:
        raise CliError(f"cannot restore {archive}: {problem.strerror}") from problem


def _unpack(opened: tarfile.TarFile, archive: Path, folder: Path) -> Label:
    members = iter(opened)
    first = next(members, None)
    if first is None or first.name != _LABEL:
        raise tarfile.ReadError("it does not begin like one")
    label = _LABELS.validate_json(_content(opened, first))
    if label.form > FORM:
        raise UsageProblem(
            f"{archive} was made by Roost {label.roost}, in a form that this Roost does not know: "
            "update Roost; nothing was restored"
        )
    found: dict[str, str] = {}
    folders: list[tuple[Path, tarfile.TarInfo]] = []
    for member in members:
        if member.name == _DIGESTS:
            expected = _DIGEST_MAP.validate_json(_content(opened, member))
            wrong = sorted(n for n in {*found, *expected} if found.get(n) != expected.get(n))
            if wrong:
                raise tarfile.ReadError(f"the content of {wrong[0]} has changed")
            for path, made in reversed(folders):  # now that all is in them
                _give_back(path, made)
            return label
        target = _target(member, folder)
        if member.isdir():
            target.mkdir(mode=0o700, parents=True, exist_ok=True)
            folders.append((target, member))
        else:
            found[member.name] = _extract(opened, member, target)
    raise tarfile.ReadError("its end is missing")


def _content(opened: tarfile.TarFile, member: tarfile.TarInfo) -> bytes:
    file = opened.extractfile(member)
    if file is None or member.size > _SMALL:
        raise tarfile.ReadError(f"{member.name} is not a small file")
    return file.read()


def _target(member: tarfile.TarInfo, folder: Path) -> Path:
    """Return where it belongs, which is in the folder."""
    name = PurePosixPath(member.name)
    if not (member.isreg() or member.isdir()) or name.is_absolute() or ".." in name.parts:
        raise tarfile.ReadError(f"{member.name} does not belong in a state folder")
    return folder / name


def _extract(opened: tarfile.TarFile, member: tarfile.TarInfo, target: Path) -> str:
    """Write one file; returns its digest."""
    source, digest = opened.extractfile(member), hashlib.sha256()
    assert source is not None, "it is a file"
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with target.open("xb") as out:
        for piece in _pieces(source):
            digest.update(piece)
            out.write(piece)
        out.flush()
        sync_descriptor(out.fileno())
    _give_back(target, member)
    return digest.hexdigest()


def _pieces(source: IO[bytes]) -> Iterator[bytes]:
    while piece := source.read(_PIECE):
        yield piece


def _give_back(path: Path, was: tarfile.TarInfo) -> None:
    """Let everyone read what they could, and nobody else write.

    Where root restores it also belongs to whom it belonged, if this machine knows that user.
    """
    path.chmod(was.mode & 0o755)
    if is_root() and was.uname:
        with suppress(LookupError):
            shutil.chown(path, was.uname)


def _line(problem: Exception) -> str:
    lines = str(problem).splitlines()
    return lines[0][:200] if lines else type(problem).__name__
