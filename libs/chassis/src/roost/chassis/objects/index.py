"""The file index, which records in a service's state where each of its files is stored.

The index is committed with the rest of the state, so a process that may no longer commit cannot
change it either. Every upload gets a new random key, so no object is ever overwritten.
"""

import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from roost.chassis.objects.port import Checksum, ObjectMissingError, ObjectStore
from roost.chassis.transfer.blobs import file_sha256

FILE: Final = "chassis.file"
"""The kind of a `StoredFile`. Its ID is the file's path within the service's folder."""
LOCATION: Final = "chassis.location"
"""The kind of the one `FileLocation`. Its ID is empty."""
MARKERS: Final = "owners/"
"""The prefix of all services' owner markers. See `roost.chassis.objects.ownership`."""


@dataclass(frozen=True, slots=True)
class StoredFile:
    """A file in the object store.

    Attributes:
        key: The object's key, relative to the site's prefix.
        size: The size in bytes.
        sha256: The digest of the content.
        mtime: The file's modification time in Unix seconds, which retention depends on.
    """

    key: str
    size: int
    sha256: str
    mtime: float


@dataclass(frozen=True, slots=True)
class FileLocation:
    """The place that holds all files of a service.

    Attributes:
        id: A random ID of this set of files. In a bucket it is part of every key, so that two
            states that were given the same prefix never delete each other's objects.
        bucket: The bucket and prefix, as ``s3://bucket/prefix``, or None for a local folder.
        folder: The host name and path of the local folder, for error messages.
        generation: A counter that advances as the files in the bucket change.
        nonce: A random ID of the generation, which differs between diverged copies of a state.
    """

    id: str
    bucket: str | None = None
    folder: str | None = None
    generation: int = 0
    nonce: str = ""

    def key_prefix(self, service: str) -> str:
        """Return the prefix of the service's keys."""
        return f"{service}/{self.id}/"

    def marker_prefix(self, service: str) -> str:
        """Return the prefix of the keys of the service's owner markers."""
        return MARKERS + self.key_prefix(service)

    def marker_key(self, service: str) -> str:
        """Return the key of this generation's owner marker."""
        return f"{self.marker_prefix(service)}{self.generation}-{self.nonce}"

    def next_generation(self) -> "FileLocation":
        """Return this location with a new generation."""
        return replace(self, generation=self.generation + 1, nonce=new_id())


KINDS: Final[Mapping[str, type[Any]]] = {FILE: StoredFile, LOCATION: FileLocation}


def new_id() -> str:
    """Return a random ID for a set of files or for an object."""
    return secrets.token_hex(12)


def find_files(folder: Path, patterns: Iterable[str]) -> list[Path]:
    """Return the files in a service's folder that match any of its glob patterns."""
    return sorted({path for pattern in patterns for path in folder.glob(pattern) if path.is_file()})


def is_copy_of(stored: StoredFile, path: Path) -> bool:
    """Return whether a local file has the content of a stored one."""
    try:
        return path.stat().st_size == stored.size and file_sha256(path) == stored.sha256
    except FileNotFoundError:
        return False


def upload(objects: ObjectStore, key: str, path: Path) -> StoredFile:
    """Store a file under a key, and return its index entry."""
    mtime = path.stat().st_mtime
    with path.open("rb") as file:
        sent = objects.put(key, file)
    return StoredFile(key, sent.size, sent.sha256, mtime)


def download(objects: ObjectStore, stored: StoredFile, into: Path) -> str | None:
    """Download and verify a file. Return None, or a description of what is wrong with it."""
    try:
        with into.open("wb") as file:
            received = objects.get(stored.key, file)
    except ObjectMissingError:
        return f"the object {objects.location}/{stored.key} is missing"
    if received != Checksum(stored.size, stored.sha256):
        return f"the object {objects.location}/{stored.key} does not match its SHA-256 digest"
    return None
