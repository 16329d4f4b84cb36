"""The directory where a device stores Roost releases and pre-update copies of its state.

record.json          the running release and the next one
releases/VERSION/    a release, with its own Python in bin/
states/VERSION       the proplet's state as that release left it
archives/            downloaded packages; the next release fetches only missing ones
trial.log            the log output of a release on trial
"""

import json
import os
import shutil
import sqlite3
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.updater.record import UpdateRecord

INSTALLED: Final = "installed"
"""The name used for the manually installed release."""
_STATES_FROM: Final = 3


@dataclass(frozen=True, slots=True)
class ReleaseStore:
    """The releases installed on one device.

    Attributes:
        root: The updates directory.
        state: The proplet's state file.
    """

    root: Path
    state: Path

    @property
    def releases(self) -> Path:
        """The directory of installed releases."""
        return self.root / "releases"

    @property
    def archives(self) -> Path:
        """The directory of downloaded packages."""
        return self.root / "archives"

    @property
    def log(self) -> Path:
        """The file that captures a release's standard error while it is on trial."""
        return self.root / "trial.log"

    def python(self, release: str) -> Path:
        """Return the path of a release's Python interpreter."""
        return self.releases / release / "bin" / "python"

    def read(self) -> UpdateRecord:
        """Return the device's update record, or an empty record if none has been written yet.

        Raises:
            ValueError: If the record is corrupt.
        """
        try:
            return UpdateRecord.parse(json.loads((self.root / "record.json").read_bytes()))
        except FileNotFoundError:
            return UpdateRecord()
        except (TypeError, AttributeError) as error:
            raise ValueError(str(error)) from error

    def write(self, record: UpdateRecord) -> UpdateRecord:
        """Write the device's update record durably, replacing the previous one, and return it."""
        self.root.mkdir(exist_ok=True)
        text = json.dumps(record.dump(), indent=1).encode()
        self._replace(self.root / "record.json", lambda partial: _write(partial, text))
        return record

    def save_state(self, release: str | None) -> None:
        """Back up the proplet's state database before switching away from ``release``.

        Raises:
            OSError: If the disk is full.
            sqlite3.Error: If the disk is full or the state cannot be read.
        """
        if self.state.exists():
            copy = self.saved_state(release)
            copy.parent.mkdir(exist_ok=True)
            self._replace(copy, lambda partial: _copy(self.state, partial))

    def restore_state_if_newer(self, release: str | None) -> None:
        """Restore a release's saved state if the current state's format is too new for it."""
        copy = self.saved_state(release)
        if copy.exists() and self.state.exists():
            saved, current = _format_versions(copy), _format_versions(self.state)
            if any(old < new for old, new in zip(saved, current, strict=True)):
                _copy(copy, self.state)

    def prune(self, kept: Collection[str | None]) -> None:
        """Remove all releases and saved states except those of the releases in ``kept``."""
        names = {release or INSTALLED for release in kept}
        for folder in (self.releases, self.root / "states"):
            for path in folder.iterdir() if folder.is_dir() else ():
                if path.name not in names:
                    shutil.rmtree(path) if path.is_dir() else path.unlink()

    def saved_state(self, release: str | None) -> Path:
        """Return the path of the state backup made when the device switched away from a release."""
        return self.root / "states" / (release or INSTALLED)

    @staticmethod
    def _replace(file: Path, write: Callable[[Path], None]) -> None:
        """Replace a file atomically, so that a power loss leaves either the old or the new one."""
        partial = file.with_name(f".{file.name}.partial")
        partial.unlink(missing_ok=True)
        write(partial)
        _sync(partial)
        _rename(partial, file)
        _sync(file.parent)


def _write(file: Path, content: bytes) -> None:
    file.write_bytes(content)


def _rename(file: Path, to: Path) -> None:
    file.replace(to)


def _copy(source: Path, target: Path) -> None:
    """Copy a database in a single transaction on the target."""
    with closing(sqlite3.connect(source)) as old, closing(sqlite3.connect(target)) as new:
        target.chmod(0o600)  # The requests in it can hold secrets.
        new.execute("PRAGMA synchronous=FULL")
        old.backup(new)


def _format_versions(file: Path) -> tuple[int, int]:
    """Return a state file's schema version and data version."""
    with closing(sqlite3.connect(file)) as database:
        (tables,) = database.execute("PRAGMA user_version").fetchone()
        if tables < _STATES_FROM:
            return tables, 0
        rows = dict(database.execute("SELECT name, version FROM versions").fetchall())
        return tables, int(rows.get("states", 0))


def _sync(path: Path) -> None:
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)
