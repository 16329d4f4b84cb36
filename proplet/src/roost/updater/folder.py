"""The folder where a board keeps versions of Roost, and copies of its state from before a change.

record.json          which version runs, and which one is next
releases/VERSION/    a version, with a Python of its own in bin/
states/VERSION       the proplet's state as that version left it
archives/            packages as they came; the next version fetches only what is not here
trial.log            what a version on trial has said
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

from roost.updater.record import Record

INSTALLED: Final = "installed"
"""Stands for the version that was installed by hand, where a name is needed."""
_STATES_FROM: Final = 3


@dataclass(frozen=True, slots=True)
class Updates:
    """One board's versions.

    Attributes:
        root: The folder.
        state: The proplet's state file.
    """

    root: Path
    state: Path

    @property
    def releases(self) -> Path:
        """Where versions lie."""
        return self.root / "releases"

    @property
    def archives(self) -> Path:
        """Where packages lie as they came."""
        return self.root / "archives"

    @property
    def log(self) -> Path:
        """What a version on trial says, until it has shown that it does."""
        return self.root / "trial.log"

    def python(self, release: str) -> Path:
        """The Python that runs a version."""
        return self.releases / release / "bin" / "python"

    def read(self) -> Record:
        """Return the record; an empty one if there is none yet.

        Raises:
            ValueError: it is damaged.
        """
        try:
            return Record.parse(json.loads((self.root / "record.json").read_bytes()))
        except FileNotFoundError:
            return Record()
        except (TypeError, AttributeError) as error:
            raise ValueError(str(error)) from error

    def write(self, record: Record) -> Record:
        """Replace the record, durably, and return it."""
        self.root.mkdir(exist_ok=True)
        text = json.dumps(record.dump(), indent=1).encode()
        self._replace(self.root / "record.json", lambda partial: _write(partial, text))
        return record

    def save_state(self, release: str | None) -> None:
        """Copy the state as a version leaves it.

        Raises:
            OSError: there is no room.
            sqlite3.Error: as above, or it cannot be read.
        """
        if self.state.exists():
            copy = self.saved_state(release)
            copy.parent.mkdir(exist_ok=True)
            self._replace(copy, lambda partial: _copy(self.state, partial))

    def fit_state(self, release: str | None) -> None:
        """Put back the state that a version left, if it cannot read the present one."""
        copy = self.saved_state(release)
        if copy.exists() and self.state.exists():
            before, now = _form(copy), _form(self.state)
            if any(mine < theirs for mine, theirs in zip(before, now, strict=True)):
                _copy(copy, self.state)

    def tidy(self, kept: Collection[str | None]) -> None:
        """Remove all versions but these, and what they left."""
        names = {release or INSTALLED for release in kept}
        for folder in (self.releases, self.root / "states"):
            for found in folder.iterdir() if folder.is_dir() else ():
                if found.name not in names:
                    shutil.rmtree(found) if found.is_dir() else found.unlink()

    def saved_state(self, release: str | None) -> Path:
        """Return the path of the state as a release left it."""
        return self.root / "states" / (release or INSTALLED)

    @staticmethod
    def _replace(file: Path, write: Callable[[Path], None]) -> None:
        """Replace a file whole: after a loss of power it is the old or the new one."""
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
    """Copy a database in one transaction of the target's."""
    with closing(sqlite3.connect(source)) as old, closing(sqlite3.connect(target)) as new:
        new.execute("PRAGMA synchronous=FULL")
        old.backup(new)


def _form(file: Path) -> tuple[int, int]:
    """Return the versions of a state's tables and of what is in them."""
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
