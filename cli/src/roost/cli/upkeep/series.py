"""Backups one after the other: each is opened once as a test, and the last ones stay."""

import shutil
import sqlite3
import tempfile
from collections.abc import Callable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from roost.chassis.errors import StateNewer
from roost.chassis.schema import check_whole
from roost.cli.errors import CliError
from roost.cli.upkeep import lost_models
from roost.cli.upkeep.archive import unpack
from roost.cli.upkeep.contents import databases
from roost.cli.upkeep.restoring import refuse_newer_states

PLANNED: Final = "backups.planned"
"""What a process logs that makes them by itself."""
_NAME: Final = "roost-%Y%m%d-%H%M%S.backup"


def add(folder: Path, keep: int, now: datetime, write: Callable[[Path], object]) -> Path:
    """Add a backup to a folder, and remove those before the last ones.

    One that lacks models takes the place of none that may have them.

    Args:
        folder: Where they are.
        keep: How many stay.
        now: The new one's name.
        write: Writes it to a file.

    Raises:
        CliError: what was written cannot be restored; the others stay.
    """
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / now.strftime(_NAME)
    partial = file.with_name(f".{file.name}.partial")
    partial.unlink(missing_ok=True)
    try:
        write(partial)
        has_models = open_once(partial)
        partial.rename(file)
    finally:
        partial.unlink(missing_ok=True)
    earlier = [backup for backup in all_of(folder) if backup != file]
    for old in earlier[::-1][keep - 1 :] if has_models else earlier[keep:]:
        old.unlink()
    return file


def all_of(folder: Path) -> list[Path]:
    """Return the backups in a folder that have generated names, the oldest first."""
    return sorted(
        file for file in folder.glob("roost-*.backup") if _made_at(file) and file.is_file()
    )


def _made_at(file: Path) -> datetime | None:
    """Return the time in a generated file name, or None if a person chose the name."""
    try:
        made = datetime.strptime(file.name, _NAME).replace(tzinfo=UTC)
    except ValueError:
        return None
    return made if made.strftime(_NAME) == file.name else None


def due(folder: Path, every: timedelta, now: datetime) -> timedelta:
    """How long until the next one is due."""
    last = max(filter(None, map(_made_at, all_of(folder))), default=None)
    return timedelta(0) if last is None else max(timedelta(0), min(every, last + every - now))


def open_once(file: Path) -> bool:
    """Restore a backup into a folder that goes at once; return whether it has all its models.

    Raises:
        CliError: it could not be gone on from.
    """
    folder = Path(tempfile.mkdtemp(prefix=".roost-test-", dir=file.parent))
    try:
        unpack(file, folder)
        refuse_newer_states(folder)
        for path in databases(folder):
            with closing(sqlite3.connect(path)) as database:
                check_whole(database)
    except (CliError, StateNewer, sqlite3.Error, OSError) as problem:
        raise CliError(
            f"the new backup cannot be restored, earlier ones stay: {problem}"
        ) from problem
    else:
        return lost_models.find(folder) is None
    finally:
        shutil.rmtree(folder, ignore_errors=True)
