"""Reproducible project archives, and the checks that make an untrusted one safe to read."""

import hashlib
import io
import re
import stat
import tokenize
import unicodedata
import zipfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

from pydantic import ValidationError
from roost.projects.attachments import CODE_SUFFIXES, Attachments
from roost.projects.errors import ProjectError
from roost.projects.manifest import ProjectManifest
from roost.protocol.task.projects import MAX_BUNDLE_BYTES, MAX_BUNDLE_FILES
from roost.wire.message import summarize_validation_error

_MANIFEST: Final = "manifest.json"
_FILES: Final = "files/"
_MAX_PATH_BYTES: Final = 240
_UNIX: Final = 3
_COMPILED: Final = re.compile(r"__pycache__|.*\.(pyc|pyo|pyd|so|dll|dylib)", re.IGNORECASE)
_UNPORTABLE: Final = re.compile(
    r'|.*[\\:*?"<>|].*|.*[. ]|(con|prn|aux|nul|com\d|lpt\d)(\..*)?', re.IGNORECASE
)
_PLAIN_ENCODINGS: Final = re.compile(r"utf-?8(-sig)?|(us-)?ascii|iso-8859-\d+|latin-?1|cp125\d")


@dataclass(frozen=True)
class Bundle:
    """A project's manifest, and the content of its files by relative POSIX path.

    Raises:
        ProjectError: If a file is not allowed in a bundle (PROJ-003).
    """

    manifest: ProjectManifest
    files: Mapping[str, bytes]

    def __post_init__(self) -> None:
        """Check the files."""
        check_size(len(self.files), sum(map(len, self.files.values())))
        for path, content in self.files.items():
            _check_path(path)
            if path.lower().endswith((".py", ".pyw")):
                _check_source(path, content)
        attachments = self.manifest.attachments or Attachments()
        check_attachments(attachments)
        _check_distinct([*self.files, *(file.path for file in attachments.files)])
        entry = self.manifest.entry
        if entry not in self.files or not entry.endswith(".py") or entry.startswith("-"):
            raise ProjectError(f"the entry point {entry!r:.100} is not a script of the project")

    def encode(self) -> bytes:
        """Return the archive. It is uncompressed, because zlib's output varies between builds."""
        manifest = self.manifest.encode()
        members = {_MANIFEST: manifest} | {_FILES + p: self.files[p] for p in sorted(self.files)}
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            for name, content in members.items():
                member = zipfile.ZipInfo(name)
                member.create_system, member.external_attr = _UNIX, (stat.S_IFREG | 0o644) << 16
                archive.writestr(member, content)
        check_size(len(self.files), buffer.tell())
        return buffer.getvalue()

    @property
    def code_digest(self) -> str:
        """The digest of the same project without datasets, which an extended approval names."""
        manifest = self.manifest.model_copy(update={"datasets": ()})
        return hashlib.sha256(Bundle(manifest, self.files).encode()).hexdigest()

    def extract(self, folder: Path) -> None:
        """Write the files into a new folder. Those with a `#!` line become executable."""
        folder.mkdir()
        for path, content in self.files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            with (folder / path).open("xb") as file:
                file.write(content)
            (folder / path).chmod(0o755 if content.startswith(b"#!") else 0o644)


def read_bundle(file: Path, digest: str) -> Bundle:
    """Read an untrusted archive into memory.

    Raises:
        ProjectError: If it is too large or invalid, or its SHA-256 is not `digest`.
        OSError: If the file cannot be read.
    """
    check_size(0, file.stat().st_size)
    content = file.read_bytes()
    if hashlib.sha256(content).hexdigest() != digest:
        raise ProjectError("the stored project does not match its digest; send it again")
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            members = archive.infolist()
            check_size(len(members) - 1, sum(max(m.file_size, m.compress_size) for m in members))
            contents = {member.filename: _read_member(archive, member) for member in members}
        manifest = ProjectManifest.model_validate_json(contents.pop(_MANIFEST))
    except ProjectError:
        raise
    except ValidationError as error:
        raise ProjectError(
            "the project's manifest is invalid, or needs a newer Roost: "
            f"{summarize_validation_error(error)!r:.300}"
        ) from None
    except (zipfile.BadZipFile, KeyError, ValueError, RuntimeError, EOFError) as error:
        raise ProjectError(f"this is not a project archive: {error!r:.200}") from None
    if len(contents) + 1 < len(members):
        raise ProjectError("the project archive contains a file twice")
    return Bundle(manifest, {name.removeprefix(_FILES): data for name, data in contents.items()})


def check_size(files: int, size: int) -> None:
    """Raise `ProjectError` if a number of files or bytes exceeds a bundle's limits."""
    if files > MAX_BUNDLE_FILES or size > MAX_BUNDLE_BYTES:
        actual = f"{files} files" if files > MAX_BUNDLE_FILES else f"{size / 2**20:.1f} MiB"
        raise ProjectError(
            f"a project may have {MAX_BUNDLE_FILES} files and {MAX_BUNDLE_BYTES // 2**20} MiB, got "
            f"{actual}; list the files that devices do not need in .gitignore, and large "
            "ones that they need in `large_files` under [tool.roost]"
        )


def check_attachments(attachments: Attachments) -> None:
    """Raise `ProjectError` if an attachment is code, or has a path that a bundle may not have."""
    for _, file in attachments.walk():
        _check_path(file.path)
        if file.path.lower().endswith(CODE_SUFFIXES):
            raise ProjectError(
                f"{file.path!r} is code or configuration, which an owner must be able to review; "
                "pack it with `include` instead of `large_files`"
            )
    _check_distinct([repository.folder for repository in attachments.repositories])
    _check_distinct([path for path, _ in attachments.walk()])


def is_compiled(name: str) -> bool:
    """Return whether a file or folder name denotes bytecode or native code."""
    return _COMPILED.fullmatch(name) is not None


def _read_member(archive: zipfile.ZipFile, member: zipfile.ZipInfo) -> bytes:
    name = member.filename
    if name != _MANIFEST and not name.startswith(_FILES):
        raise ProjectError(f"{name!r:.100} is outside the project's folder")
    is_regular = stat.S_IFMT(member.external_attr >> 16) in (0, stat.S_IFREG)
    if not is_regular or member.compress_type != zipfile.ZIP_STORED:
        raise ProjectError(f"{name!r:.100} is not a regular, uncompressed file")
    return archive.read(member)


def _fold(path: str) -> str:
    return unicodedata.normalize("NFC", path).casefold()


def _check_distinct(paths: list[str]) -> None:
    taken = {_fold(str(parent)) for path in paths for parent in PurePosixPath(path).parents}
    for path in paths:
        if _fold(path) in taken:
            raise ProjectError(f"{path!r} collides with another name on some systems; rename it")
        taken.add(_fold(path))


def _check_path(path: str) -> None:
    parts = path.split("/")
    if path.startswith("/") or ".." in parts:
        raise ProjectError(f"{path!r:.100} is outside the project's folder")
    is_valid = path.isprintable() and len(path.encode()) <= _MAX_PATH_BYTES
    if not is_valid or any(map(_UNPORTABLE.fullmatch, parts)):
        raise ProjectError(f"{path!r:.100} is not a valid file name on every system; rename it")
    if any(map(is_compiled, parts)):
        raise ProjectError(f"{path!r} is compiled code, which an owner cannot review")
    if _fold(path).removeprefix("src/").split("/")[0] in ("roost", "roost.py"):
        raise ProjectError(f"{path!r} would hide the device's `roost` package; rename it")


def _check_source(path: str, content: bytes) -> None:
    """Reject a source that Python reads differently from a person, such as UTF-7 or a ZIP file."""
    try:
        encoding, _ = tokenize.detect_encoding(iter(content.splitlines(keepends=True)).__next__)
    except SyntaxError:
        encoding = ""
    if b"\0" in content or not _PLAIN_ENCODINGS.fullmatch(encoding.lower()):
        raise ProjectError(f"{path!r} is not UTF-8 text, or declares another encoding; convert it")
