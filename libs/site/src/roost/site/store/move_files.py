"""Moving a stopped site's files into an object store, to another one, and back.

Each service's files are copied and verified, then its file index is replaced in one transaction,
and only then are the old objects deleted. An interrupted move is completed by another one.
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from roost.chassis.objects.file_storage import FOLDER_ID, claim_folder, is_folder_of
from roost.chassis.objects.index import (
    FileLocation,
    StoredFile,
    download,
    find_files,
    new_id,
    upload,
)
from roost.chassis.objects.ownership import OutdatedCopyError, require_owner
from roost.chassis.objects.port import ObjectStore, ObjectStoreError
from roost.chassis.objects.url import parse_blob_url
from roost.client.errors import RoostError, UsageError
from roost.site.state_dir import StateDir
from roost.site.store.location import (
    ServiceState,
    give_to_owner_of,
    remote_states,
    service_states,
    store_errors,
)
from roost.site.store.move import stopped_folders, stopped_site
from roost.site.store.stored_files import (
    TRANSFER_THREADS,
    FileIndex,
    connect_to_bucket,
    download_files,
)


def move_files(
    state: StateDir, url: str | None, patterns: Mapping[str, Sequence[str]]
) -> list[Path]:
    """Move the files of a site and its teams, and return the folders of the services that moved.

    Args:
        state: The site's state folder.
        url: The object store to move them to, or None for the services' folders.
        patterns: The glob patterns of each service's files, by its name.

    Raises:
        RoostError: If a service is running, a file is lost, or a store is unavailable.
    """
    services, (store_url, remote) = service_states(state), remote_states(state)
    with store_errors():
        target = None if url is None else parse_blob_url(url).connect()
        if target is not None:
            target.check("probe")
    moved = []
    with stopped_site(services, store_url) if remote else stopped_folders(services) as database:
        for service in services:
            save: Callable[[FileIndex], None]
            if service.file.exists():
                index = FileIndex.from_sqlite(service.file)
                save = partial(FileIndex.write_to_sqlite, file=service.file)
            elif database is not None and service.has_remote_state(database, store_url):
                schema = service.schema(store_url)
                index = FileIndex.from_postgresql(database, schema)
                save = partial(FileIndex.write_to_postgresql, database=database, schema=schema)
            else:
                continue
            if not _is_in(target, index, service.folder.name):
                _move(service.folder, patterns[service.folder.name], index, target, save)
                moved.append(service.folder)
    return moved


@contextmanager
def local_files_recorded(state: StateDir, patterns: Mapping[str, Sequence[str]]) -> Iterator[None]:
    """Record which folders hold the files, for a block that moves the state to PostgreSQL.

    Without the record, a server that lacks the files could start first with an empty file index,
    and this server would later delete its files as a stale cache.
    """
    services = [
        service
        for service in _in_sqlite(state)
        if find_files(service.folder, patterns[service.folder.name])
    ]
    with stopped_folders(services):
        for service in services:
            if FileIndex.from_sqlite(service.file).location is None:
                FileIndex(_claim(service.folder)).write_to_sqlite(service.file)
    try:
        yield
    except RoostError:
        with suppress(RoostError):
            forget_local_files(state)
        raise


def forget_local_files(state: StateDir) -> None:
    """Remove the record of local files from SQLite states, which it would tie to one folder."""
    services = [service for service in _in_sqlite(state) if (service.folder / FOLDER_ID).exists()]
    with stopped_folders(services):
        for service in services:
            location = FileIndex.from_sqlite(service.file).location
            if location is not None and is_folder_of(service.folder, location):
                FileIndex().write_to_sqlite(service.file)


def _in_sqlite(state: StateDir) -> list[ServiceState]:
    """Return the services whose state is only in SQLite, and not in an interrupted move."""
    services = service_states(state)
    return [
        service for service in services if service.file.exists() and not service.marker.exists()
    ]


def _claim(folder: Path) -> FileLocation:
    location = claim_folder(folder)
    give_to_owner_of(folder, folder / FOLDER_ID)
    return location


def _is_in(target: ObjectStore | None, index: FileIndex, service: str) -> bool:
    if target is None or index.location is None:
        return target is None and index.bucket is None
    if index.bucket != target.location:
        return False
    # Another server may have a bucket of the same name.
    present = set(target.keys(index.location.key_prefix(service)))
    return all(stored.key in present for stored in index.files.values())


def _move(
    folder: Path,
    patterns: Sequence[str],
    index: FileIndex,
    target: ObjectStore | None,
    save: Callable[[FileIndex], None],
) -> None:
    source = None if index.bucket is None else connect_to_bucket(index)
    if source is not None:
        folder.mkdir(parents=True, exist_ok=True)
        for path in find_files(folder, patterns):
            if path.relative_to(folder).as_posix() not in index.files:
                path.unlink()  # It was cached before another server took over.
        for name, problem in download_files(source, index.files, folder).items():
            raise RoostError(
                f"cannot move {folder / name}: {problem}. The {folder.name}'s files were not "
                "moved; restore the object, or run the site until it no longer needs the file"
            )
    elif index.location is not None and not is_folder_of(folder, index.location):
        raise UsageError(
            f"the {folder.name}'s files are in {index.location.folder}: run this command there"
        )
    if target is None:
        save(FileIndex(_claim(folder)))
    else:
        save(_upload(folder, patterns, target))
    if source is not None and index.location is not None:
        with suppress(OutdatedCopyError):  # The objects then stay with the other copy.
            require_owner(source, folder.name, index.location)
            _delete_objects(source, index.location.key_prefix(folder.name))
            _delete_objects(source, index.location.marker_prefix(folder.name))


def _upload(folder: Path, patterns: Sequence[str], target: ObjectStore) -> FileIndex:
    """Upload a service's files as a new set, read them back, and return their index."""
    location = FileLocation(new_id(), target.location)
    prefix, paths = location.key_prefix(folder.name), find_files(folder, patterns)

    def copy(path: Path) -> StoredFile:
        stored = upload(target, prefix + new_id(), path)
        if (problem := download(target, stored, Path(os.devnull))) is not None:
            raise RoostError(f"cannot move {path}: {problem}. The file is still in place")
        return stored

    try:
        with ThreadPoolExecutor(TRANSFER_THREADS) as uploads:
            entries = list(uploads.map(copy, paths))
    except (Exception, KeyboardInterrupt):
        with suppress(ObjectStoreError):
            _delete_objects(target, prefix)
        raise
    names = (path.relative_to(folder).as_posix() for path in paths)
    return FileIndex(location, dict(zip(names, entries, strict=True)))


def _delete_objects(objects: ObjectStore, prefix: str) -> None:
    for key in list(objects.keys(prefix)):
        objects.delete(key)
    for key, upload_id in list(objects.unfinished_uploads(prefix)):
        objects.abort_upload(key, upload_id)
