"""An object store in memory, and fixtures that run a test on it and on SeaweedFS."""

import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import pytest
from roost.chassis.objects.availability import Availability
from roost.chassis.objects.bucket_files import BucketFiles
from roost.chassis.objects.index import StoredFile
from roost.chassis.objects.port import (
    Checksum,
    ObjectMissingError,
    ObjectStore,
    ObjectStoreUnavailableError,
)
from roost.chassis.objects.url import parse_blob_url

OUTAGE = "the object store s3://bucket/site is unavailable"


class MemoryObjects:
    """An implementation of `ObjectStore`.

    Attributes:
        is_down: Whether every request fails.
        on_request: Called with the operation and key before each request.
    """

    def __init__(self, location: str = "s3://bucket/site") -> None:
        self.location = location
        self.contents: dict[str, bytes] = {}
        self.uploads: set[tuple[str, str]] = set()
        self.is_down = False
        self.on_request: Callable[[str, str], None] = lambda _operation, _key: None

    def _request(self, operation: str, key: str) -> None:
        self.on_request(operation, key)
        if self.is_down:
            raise ObjectStoreUnavailableError(OUTAGE)

    def put(self, key: str, source: BinaryIO) -> Checksum:
        """Store an object."""
        content = source.read()
        self._request("put", key)
        self.contents[key] = content
        return Checksum(len(content), hashlib.sha256(content).hexdigest())

    def get(self, key: str, target: BinaryIO) -> Checksum:
        """Read an object."""
        self._request("get", key)
        if (content := self.contents.get(key)) is None:
            raise ObjectMissingError(f"{self.location}/{key} does not exist")
        target.write(content)
        return Checksum(len(content), hashlib.sha256(content).hexdigest())

    def delete(self, key: str) -> None:
        """Delete an object."""
        self._request("delete", key)
        self.contents.pop(key, None)

    def keys(self, prefix: str) -> Iterator[str]:
        """List objects."""
        self._request("keys", prefix)
        return iter([key for key in list(self.contents) if key.startswith(prefix)])

    def unfinished_uploads(self, prefix: str) -> Iterator[tuple[str, str]]:
        """List multipart uploads."""
        self._request("uploads", prefix)
        return iter([upload for upload in self.uploads if upload[0].startswith(prefix)])

    def abort_upload(self, key: str, upload_id: str) -> None:
        """Abort a multipart upload."""
        self._request("abort", key)
        self.uploads.discard((key, upload_id))

    def check(self, key: str) -> None:
        """Fail if the store is down."""
        self._request("check", key)


class SharedBucket:
    """A bucket and a committed file index, for adapters that move between machines."""

    def __init__(self, objects: ObjectStore | None = None) -> None:
        self.objects = objects or MemoryObjects()
        self.index: dict[str, StoredFile] = {}

    def take_over(self, folder: Path) -> BucketFiles:
        """Return the files of a process that starts in an empty folder."""
        files = BucketFiles(folder, self.objects, Availability(lambda: None))
        files.load("service/set/", self.index, ())
        return files

    def commit(self, files: BucketFiles) -> None:
        """Commit a process's changes of the index."""
        with files.committing() as changes:
            merged = {**self.index, **changes}
            self.index = {name: stored for name, stored in merged.items() if stored is not None}


# Each test process that needs SeaweedFS waits 15 s for it to start, which is too slow for CI.
_SEAWEEDFS = pytest.param(
    "seaweedfs", marks=[pytest.mark.system, pytest.mark.extra, pytest.mark.thorough]
)


@pytest.fixture(params=["memory", _SEAWEEDFS])
def shared_bucket(request: pytest.FixtureRequest) -> SharedBucket:
    """Return an empty bucket on each store. The module must also import `s3_bucket`."""
    if request.param == "memory":
        return SharedBucket()
    return SharedBucket(parse_blob_url(request.getfixturevalue("s3_bucket").url()).connect())
