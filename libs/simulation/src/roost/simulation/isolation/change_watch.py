"""Noticing changes to the files that simulated devices share (PROG-100)."""

import json
import os
import stat
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from roost.client.errors import RoostError
from roost.simulation.isolation.copy_plan import walk
from roost.wire.notes import Note, NoteCallback

_MAX_FILES: Final = 20_000
_PAUSE_FACTOR: Final = 20
"""Files are compared at most a twentieth of the time."""
_MAX_WARNINGS: Final = 3


class ChangeWatch:
    """The checks after each task.

    Args:
        report: The file in which scripts record the writes that they could not keep private.
        data: The linked data. Only the first 20,000 entries of each folder are watched.
        named: The absolute paths in the code, which native libraries may write unobserved.
        note: Receives warnings.
        originals: The user's files that devices have their own versions of.
    """

    def __init__(
        self,
        report: Path,
        data: Iterable[Path],
        named: Iterable[Path],
        note: NoteCallback,
        originals: Iterable[Path] = (),
    ) -> None:
        self._report, self._note, self._lock = report, note, threading.Lock()
        self._data = {path: _stamp_tree(path) for path in data}
        self._named = {path: _stamp(path) for path in named}
        self._originals = {path: _stamp(path) for path in islice(originals, _MAX_FILES)}
        self._is_over = False
        self._reported, self._read_bytes, self._next_check = set[str](), 0, 0.0
        report.touch()

    def check(self, *, is_last: bool = False) -> None:
        """Warn of new writes to shared paths. Checks after the one with `is_last` do nothing.

        Raises:
            RoostError: If linked data has changed.
        """
        with self._lock:
            if self._is_over:
                return
            self._is_over = is_last
            if self._report.stat().st_size > self._read_bytes:
                text = self._report.read_bytes().rpartition(b"\n")[0]
                for line in text[self._read_bytes :].splitlines():
                    self._warn(*json.loads(line))
                self._read_bytes = len(text) + bool(text)
            for path, stamp in self._named.items():
                if _stamp(path) != stamp:
                    self._warn(
                        str(path),
                        f"{path} changed, and all devices share it; if the script writes it, use a "
                        "relative path, which gives each device its own file",
                    )
            if is_last or time.monotonic() >= self._next_check:
                self._compare_files()

    def _warn(self, path: str, text: str) -> None:
        if path not in self._reported and len(self._reported) < _MAX_WARNINGS:
            self._reported.add(path)
            self._note(Note.warning(text))

    def _compare_files(self) -> None:
        began = time.monotonic()
        for path, stamp in self._originals.items():
            if _stamp(path) != stamp:
                self._warn(
                    str(path),
                    f"your {path} changed, and later tasks may read the change. If the script's "
                    "native code or subprocess wrote it, stop the run, and write to a relative "
                    "path inside the working directory that passes through no link",
                )
        for folder, before in self._data.items():
            if changed := before.items() ^ _stamp_tree(folder).items():
                raise RoostError(
                    f"{min(changed)[0]} changed, but all devices share the data in {folder}. Leave "
                    "it unchanged during a simulation, and have the script write to its working "
                    "directory"
                )
        self._next_check = time.monotonic() + _PAUSE_FACTOR * (time.monotonic() - began)


def _stamp(path: Path) -> tuple[int, int]:
    with suppress(OSError):
        status = path.stat()
        return status.st_size, status.st_mtime_ns
    return 0, 0


def _stamp_tree(path: Path) -> dict[Path, tuple[int, int]]:
    if not os.path.isdir(path):  # noqa: PTH112 - never raises
        return {path: _stamp(path)}
    return {
        inner: (0, 0) if stat.S_ISDIR(status.st_mode) else (status.st_size, status.st_mtime_ns)
        for inner, status in islice(walk(path), _MAX_FILES)
        if inner.name != ".DS_Store"
    }
