"""Detection of changes to the files that a script's setup code has read (CODE-012)."""

import os
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit

MAX_CHECKED_PATHS: Final = 100_000
_EVENTS: Final = frozenset({"open", "os.listdir", "os.scandir", "os.rename", "sqlite3.connect"})
_VIRTUAL_FOLDERS: Final = ("/proc", "/sys", "/dev")


class SetupFiles:
    """The files and folder listings that setup code reads, as reported by Python's audit events.

    Native libraries that open files themselves raise no events.

    Args:
        is_in_setup: Returns whether the script has yet to reach its first round.
        ignored: Files and folders that hold no training data, such as the task's inputs.

    Attributes:
        written: The files that the script itself wrote, and their folders.
    """

    def __init__(self, is_in_setup: Callable[[], bool], ignored: Iterable[str | Path]) -> None:
        self._is_in_setup = is_in_setup
        paths = (*_VIRTUAL_FOLDERS, *ignored)
        self._ignored = tuple(os.path.realpath(path) + os.sep for path in paths)
        self._signatures: dict[str, tuple[int, ...]] = {}
        self.written = set[str]()

    def watch(self) -> None:
        """Start recording. An audit hook remains for the life of the process."""

        def on_event(event: str, args: tuple[Any, ...]) -> None:  # Methods are slower as hooks.
            if event in _EVENTS:
                with suppress(OSError, TypeError, ValueError):  # An error would reach the script.
                    caller = sys._getframe(1)  # noqa: SLF001 - a documented function
                    self._record(event, args, caller.f_globals.get("__name__", ""))

        sys.addaudithook(on_event)

    def have_changed(self) -> bool:
        """Return whether a recorded path has changed, unless the script itself wrote it."""
        signatures = self._signatures.copy()
        return any(_signature(path) != signature for path, signature in signatures.items())

    def _record(self, event: str, args: tuple[Any, ...], caller: str) -> None:
        if event == "os.rename":
            self._add_written(_absolute(args[1]))
        elif event == "open" and args[2] & (os.O_WRONLY | os.O_TRUNC | os.O_EXCL):
            self._add_written(_absolute(args[0]))
        # CODE-011 covers modules, and `list_paths` does not read for the script.
        elif self._is_in_setup() and "importlib" not in caller and caller != __name__:
            name = os.fsdecode("." if args[0] is None else args[0])
            if event == "sqlite3.connect":
                name = unquote(urlsplit(name).path) if name.startswith("file:") else name
                self._add(_absolute(f"{name}-wal"))  # New rows may be only in the write-ahead log.
            self._add(_absolute(name))

    def _add_written(self, path: str) -> None:
        self._signatures.pop(path, None)
        if len(self.written) < MAX_CHECKED_PATHS:
            self.written |= {path, str(Path(path).parent)}

    def _add(self, path: str) -> None:
        is_new = path not in self._signatures and len(self._signatures) <= MAX_CHECKED_PATHS
        if is_new and not (os.path.realpath(path) + os.sep).startswith(self._ignored):
            self._signatures[path] = _signature(path)


def list_paths(folder: Path) -> list[str]:
    """Return a folder and the paths in it, outermost first, up to `MAX_CHECKED_PATHS`."""
    paths = [_absolute(folder)]
    folders = paths.copy()
    for parent in folders:
        with suppress(OSError), os.scandir(parent) as entries:
            for entry in islice(entries, MAX_CHECKED_PATHS - len(paths)):
                paths.append(entry.path)
                with suppress(OSError):  # a link to itself
                    if entry.is_dir():
                        folders.append(entry.path)
    return paths


def _absolute(path: str | bytes | os.PathLike[str]) -> str:
    """Return an absolute path. Raise `TypeError` for a file descriptor."""
    return os.path.abspath(os.fsdecode(path))  # noqa: PTH100 - links must stay unresolved


def _signature(path: str) -> tuple[int, ...]:
    """Return values that change with a path's contents; empty if it does not exist."""
    try:
        status = os.stat(path)  # noqa: PTH116 - called for each file that the script opens
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
