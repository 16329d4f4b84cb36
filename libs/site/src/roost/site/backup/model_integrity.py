"""Detection of model versions that the model server lists but whose files are lost or damaged."""

import json
import os
import sqlite3
from pathlib import Path
from typing import Final, NamedTuple

from roost.chassis.storage.store import open_readonly
from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import RoostError
from roost.model_server.core.states import file_name
from roost.site.state_dir import StateDir
from roost.site.store.location import state_file
from roost.site.store.stored_files import FileIndex
from roost.wire.name_lists import abbreviate_names

SERVICE: Final = "model-server"
_READ_BYTES: Final = 2**30
"""The bytes of the newest versions to verify by digest. Older versions are checked by size."""
_MAX_NAMES_SHOWN: Final = 3


class LostModelFiles(NamedTuple):
    """Model files that are missing or damaged.

    Attributes:
        folder: The folder in which they belong.
        names: Each file's name and problem, newest first.
    """

    folder: Path
    names: tuple[str, ...]

    def __str__(self) -> str:
        return abbreviate_names(self.names, _MAX_NAMES_SHOWN)


def find_lost_models(root: Path) -> LostModelFiles | None:
    """Check the model server's files against its database, and return None if all are intact."""
    folder, budget, problems = root / SERVICE / "models", _READ_BYTES, {}
    for name, (size, sha256) in _stored_versions(root).items():
        file, budget = folder / name, budget - size
        if not os.path.lexists(file):
            problems[name] = "is missing"
        elif not _is_intact(file, size, sha256 if budget >= 0 else None):
            problems[name] = "is damaged"
    # A running server may have removed an old version meanwhile.
    current = _stored_versions(root) if problems else {}
    names = tuple(f"{name} {problem}" for name, problem in problems.items() if name in current)
    return LostModelFiles(folder, names) if names else None


def _is_intact(file: Path, size: int, sha256: str | None) -> bool:
    try:
        return file.stat().st_size == size and (sha256 is None or sha256 == file_sha256(file))
    except PermissionError:
        return True  # Another user's file cannot be checked.
    except OSError:
        return False


def _stored_versions(root: Path) -> dict[str, tuple[int, str]]:
    """Return each released model file's size and digest by name, from the model server's database.

    The newest version comes first. The result is empty if there is no database, or if the files
    are in an object store, so that the folder may lack any of them.
    """
    try:
        with state_file(StateDir(root), SERVICE) as file:
            if file is None or FileIndex.from_sqlite(file).bucket is not None:
                return {}
            with open_readonly(file) as database:
                rows = database.execute("SELECT body FROM entities WHERE kind='version'").fetchall()
    except (sqlite3.Error, RoostError):
        return {}
    versions = sorted((json.loads(body) for (body,) in rows), key=lambda record: -record["version"])
    return {
        file_name(record["name"], record["version"], record["form"]): (
            record["size"],
            record["sha256"],
        )
        for record in versions
        if record["released"]
    }
