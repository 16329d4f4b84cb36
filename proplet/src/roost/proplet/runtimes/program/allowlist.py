"""Loading of the files in which the device owner approves programs."""

import os
import stat
import sys
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.proplet.file_modes import explain_unusable_folder
from roost.proplet.runtimes.program.config import (
    InvalidProgramsFileError,
    ProgramEntry,
    parse_programs_file,
)
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.wire.refusal import sanitize_text

MAX_BYTES: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class AllowedPrograms:
    """The currently approved programs.

    Attributes:
        entries: The programs by name. Empty while any file is unreadable.
        broken: The reason a file cannot be read, or None.
    """

    entries: Mapping[str, ProgramEntry] = field(default_factory=dict)
    broken: str | None = None


class ProgramFiles:
    """The programs files, reread on every access because they are small and may be edited."""

    def __init__(self, paths: Sequence[Path], projects: ProjectStore | None = None) -> None:
        """Store the file paths.

        Args:
            paths: The files, which need not exist. If several define a program, the first wins.
            projects: The delivered projects, whose approved versions are programs too.
        """
        self.paths, self.projects = paths, projects
        self._lock = threading.Lock()
        self._broken: str | None = None

    def stamp(self) -> tuple[int, ...]:
        """Return a value that changes whenever a file's content or permissions change."""
        times, store = [], self.projects
        stored = (store.records_file, store.decisions_file, store.trust_file) if store else ()
        for path in (*self.paths, *stored):
            try:
                status = path.stat()
            except OSError:
                times.append(0)
            else:  # on Windows, ctime is the creation time
                times.append(status.st_mtime_ns if sys.platform == "win32" else status.st_ctime_ns)
        return tuple(times)

    def current(self) -> AllowedPrograms:
        """Return the approved programs, which are none while any programs file is unreadable."""
        entries: dict[str, ProgramEntry] = {}
        broken = None
        for path in self.paths:
            try:
                entries = {**_read(path), **entries}
            except (OSError, InvalidProgramsFileError) as error:
                message = f"{path}: {error.strerror}" if isinstance(error, OSError) else str(error)
                broken = sanitize_text(message)
        entries |= self.projects.entries() if self.projects else {}
        with self._lock:
            changed, self._broken = broken != self._broken, broken
        if changed and broken is None:
            get_logger().info("programs.readable_again")
        elif changed:
            get_logger().error("programs.unreadable", why=broken)
        return AllowedPrograms(entries) if broken is None else AllowedPrograms(broken=broken)


def _read(path: Path) -> Mapping[str, ProgramEntry]:
    try:
        with path.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
            mode = os.fstat(file.fileno()).st_mode
    except FileNotFoundError:
        return {}
    if len(content) > MAX_BYTES:
        raise InvalidProgramsFileError(f"{path}: the file is larger than {MAX_BYTES} bytes")
    if mode & stat.S_IWOTH and sys.platform != "win32":  # Windows sets this bit on every file
        raise InvalidProgramsFileError(
            explain_unusable_folder(path)
            or f"{path}: the file is world-writable; run `chmod o-w` on it"
        )
    entries = parse_programs_file(str(path), content)
    is_public = mode & stat.S_IROTH and sys.platform != "win32"
    if is_public and any(entry.holds_secret() for entry in entries.values()):
        try:  # An editor or an earlier release wrote the file.
            path.chmod(mode & stat.S_IRWXU)
        except OSError:
            _warn_of_public_secret(path)
        else:
            get_logger().warning("programs.made_private", file=str(path), why="it holds a secret")
    return entries


@cache
def _warn_of_public_secret(path: Path) -> None:
    fix = "make the proplet's user its owner, and run `chmod 600` on it"
    get_logger().warning("programs.secret_exposed", file=str(path), fix=fix)
