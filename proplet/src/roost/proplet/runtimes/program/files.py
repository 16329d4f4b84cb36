"""The files in which a device's owner allows programs."""

import os
import stat
import sys
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.logs import get_logger
from roost.proplet.runtimes.program.entries import EntriesInvalid, Entry, read_entries
from roost.wire.refusal import presentable

MAX_BYTES: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class Allowed:
    """What the owner allows at this moment.

    Attributes:
        entries: By name; none while the file cannot be read.
        broken: Why it cannot be read.
    """

    entries: Mapping[str, Entry] = field(default_factory=dict)
    broken: str | None = None


class ProgramFiles:
    """The files, read again whenever somebody asks: they are small, and their owner edits them."""

    def __init__(self, paths: Sequence[Path]) -> None:
        """Remember the places.

        Args:
            paths: The files, whether or not they are there. The first one that names a program
                counts.
        """
        self._paths = paths
        self._lock = threading.Lock()
        self._broken: str | None = None

    def stamp(self) -> tuple[int, ...]:
        """Return something that differs whenever a file has changed, or who may change it."""
        changed = []
        for path in self._paths:
            try:
                found = path.stat()
            except OSError:
                changed.append(0)
            else:  # on Windows ctime is when it was made
                changed.append(found.st_mtime_ns if sys.platform == "win32" else found.st_ctime_ns)
        return tuple(changed)

    def now(self) -> Allowed:
        """Return what counts at this moment; while one cannot be read, nothing is allowed."""
        entries: dict[str, Entry] = {}
        broken = None
        for path in self._paths:
            try:
                entries = {**_read(path), **entries}
            except (OSError, EntriesInvalid) as error:
                words = f"{path}: {error.strerror}" if isinstance(error, OSError) else str(error)
                broken = presentable(words)
        with self._lock:
            news, self._broken = broken != self._broken, broken
        if news and broken is None:
            get_logger().info("programs.readable_again")
        elif news:
            get_logger().error("programs.unreadable", why=broken)
        return Allowed(entries) if broken is None else Allowed(broken=broken)


def _read(path: Path) -> Mapping[str, Entry]:
    try:
        with path.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
            everybody = os.fstat(file.fileno()).st_mode & stat.S_IWOTH
    except FileNotFoundError:
        return {}
    if len(content) > MAX_BYTES:
        raise EntriesInvalid(f"{path}: it has more than {MAX_BYTES} bytes")
    if everybody and sys.platform != "win32":  # which says that of every file
        raise EntriesInvalid(
            f"{path}: every user of this device may change it; `chmod o-w` it first"
        )
    return read_entries(str(path), content)
