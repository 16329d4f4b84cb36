"""The files that a project ignores: as Git reports them, or else according to .gitignore."""

import os
import subprocess
import unicodedata
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pathspec import GitIgnoreSpec
from roost.projects.errors import ProjectError

_GIT: Final = ("git", "-c", "core.fsmonitor=")
_HOOK_VARIABLES: Final = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")
_TIMEOUT_S: Final = 120
_IgnoreFiles = list[tuple[Path, GitIgnoreSpec]]


@dataclass(frozen=True)
class IgnoreRules:
    """The rules that apply in one folder.

    Attributes:
        listed: The paths that Git lists and their folders, or None if Git cannot list them.
        ignore_files: The patterns that apply without Git, innermost first.
    """

    listed: set[str] | None
    ignore_files: _IgnoreFiles

    @classmethod
    def read(cls, folder: Path) -> "IgnoreRules":
        """Return the rules for a project's folder, or for a repository inside it."""
        root = next((path for path in (folder, *folder.parents) if (path / ".git").exists()), None)
        if root is None:
            return cls(None, _read_ignore_file(folder))
        if listed := _list_files(folder):
            return cls(listed, [])
        parents = (parent for parent in folder.parents if parent.is_relative_to(root))
        outer = [file for parent in parents for file in _read_ignore_file(parent)]
        outer = [file for file in outer if not _is_ignored(folder, [file])]
        private = _read_ignore_file(root, ".git/info/exclude")
        outer += private if folder == root or not _is_ignored(folder, private) else []
        return cls(None, [*_read_ignore_file(folder), *outer])

    def enter(self, folder: Path) -> "IgnoreRules":
        """Return the rules for a subfolder."""
        own = IgnoreRules.read(folder) if (folder / ".git").exists() else None
        if self.listed is not None and own is None:
            return self
        own = own or IgnoreRules(None, _read_ignore_file(folder))
        return IgnoreRules(own.listed, [*own.ignore_files, *self.ignore_files])

    def find_reason(self, path: Path) -> str | None:
        """Return why a file or folder is ignored, or None if it is not."""
        if self.listed is not None and _normalize(path) not in self.listed:
            return "ignored by Git"
        return "in .gitignore" if _is_ignored(path, self.ignore_files) else None


def _list_files(folder: Path) -> set[str]:
    """Return Git's files and their folders; none if Git fails or ignores the whole folder."""
    try:
        output = subprocess.check_output(  # noqa: S603 - constant arguments
            [*_GIT, "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
            cwd=folder,
            env={name: value for name, value in os.environ.items() if name not in _HOOK_VARIABLES},
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            timeout=_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError):
        return set()
    listed = set[str]()
    for name in output.split(b"\0"):
        path = folder / os.fsdecode(name)
        while path != folder and (key := _normalize(path)) not in listed:
            listed.add(key)
            path = path.parent
    return listed


def _normalize(path: Path) -> str:
    """Return a path in composed Unicode, which Git reports on macOS whatever the disk has."""
    return unicodedata.normalize("NFC", os.path.normcase(path))


def _is_ignored(path: Path, ignore_files: _IgnoreFiles) -> bool:
    """Apply the innermost .gitignore that has a matching pattern."""
    for folder, patterns in ignore_files:
        name = path.relative_to(folder).as_posix() + "/" * path.is_dir()
        if (verdict := patterns.check_file(name).include) is not None:
            return verdict
    return False


def _read_ignore_file(folder: Path, name: str = ".gitignore") -> _IgnoreFiles:
    file = folder / name
    if not file.is_file():
        return []
    try:
        return [(folder, GitIgnoreSpec.from_lines(read_lines(file)))]
    except ValueError as error:
        raise ProjectError(f"{file}: {error}") from None


def read_lines(file: Path) -> list[str]:
    """Read a text file in UTF-8, or in the UTF-16 that PowerShell's `>` writes."""
    content = file.read_bytes()
    is_utf16 = content.startswith((b"\xff\xfe", b"\xfe\xff"))
    return content.decode("utf-16" if is_utf16 else "utf-8-sig", "replace").splitlines()
