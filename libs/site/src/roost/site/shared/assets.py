"""Two-way synchronization of a server's images, releases, dashboard tokens and logouts.

Commands write these files without a lock, and each is independent of the others. A file that
changed only here since the last run is uploaded. Every other difference is downloaded.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

from roost.chassis.files import open_atomic
from roost.site.secret_files import write_private
from roost.site.shared.database import ASSETS, SiteDatabase, require_head
from roost.site.state_dir import RELEASES, StateDir

SYNCED_FILE_NAME: Final = "synced.json"
"""The file in the broker directory with each asset's stamp after the last synchronization."""
_PATTERNS: Final = (
    "images/*.wasm",
    "images/*.signatures",
    f"{RELEASES}/{'[0-9a-f]' * 64}",
    "dashboard/*-token",
    "dashboard/logins/*.time",
)
_OWNER_ONLY: Final = 0o600


def sync_assets(state: StateDir, database: SiteDatabase) -> None:
    """Exchange new, changed and deleted assets with the database.

    Raises:
        RoostError: If the database was emptied or replaced, which must not count as deletions.
    """
    record = state.broker / SYNCED_FILE_NAME
    synced = _read_record(record)
    if _local_stamps(state.root) == synced == _remote_stamps(database):
        return
    with database.locked(ASSETS):
        require_head(database.member, database)
        local, remote = _local_stamps(state.root), _remote_stamps(database)
        for path in sorted({*local, *remote}):
            if local.get(path) == remote.get(path):
                continue
            if is_local_change(path, local, remote, synced):
                _upload(state.root, path, local.get(path), database)
            else:
                _download(state.root, path, remote.get(path), database)
        remote = _remote_stamps(database)
    write_private(record, json.dumps(remote, indent=1))


def is_local_change(
    path: str, local: Mapping[str, str], remote: Mapping[str, str], synced: Mapping[str, str]
) -> bool:
    """Return whether a difference is to be uploaded. In a conflict, the database's file wins."""
    if path not in remote:  # A file that was written here again outlives its deletion elsewhere.
        return local.get(path) != synced.get(path)
    return remote[path] == synced.get(path)


def _upload(root: Path, path: str, stamp: str | None, database: SiteDatabase) -> None:
    if stamp is None:
        database.delete(ASSETS, path)
        return
    with (root / path).open("rb") as source:
        database.write(ASSETS, path, stamp, source)


def _download(root: Path, path: str, stamp: str | None, database: SiteDatabase) -> None:
    file = root / path
    if stamp is None:
        file.unlink(missing_ok=True)
        return
    file.parent.mkdir(parents=True, exist_ok=True)
    # An image's name resolves to its newest file, so the time is part of the asset.
    with open_atomic(file, mode=_OWNER_ONLY, at=int(stamp.partition(" ")[0]) / 1000) as out:
        out.writelines(database.read(ASSETS, path))


def _local_stamps(root: Path) -> dict[str, str]:
    """Return each asset's modification time in milliseconds and its size, by relative path."""
    stamps = {}
    for file in (file for pattern in _PATTERNS for file in root.glob(pattern)):
        with suppress(FileNotFoundError):
            stat = file.stat()
            path = file.relative_to(root).as_posix()
            stamps[path] = f"{round(stat.st_mtime * 1000)} {stat.st_size}"
    return stamps


def _remote_stamps(database: SiteDatabase) -> dict[str, str]:
    return {
        path: stamp
        for path, stamp in database.stamps(ASSETS).items()
        if any(PurePosixPath("/", path).match(f"/{pattern}") for pattern in _PATTERNS)
    }


def _read_record(file: Path) -> dict[str, str]:
    """Read the synchronized stamps. Without them, no file is deleted on either side."""
    try:
        return dict(json.loads(file.read_bytes()))
    except (FileNotFoundError, ValueError, TypeError):
        return {}
