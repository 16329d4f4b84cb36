"""A blob's messages: what its owner publishes, and how a reader checks what it got."""

import contextlib
import hashlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from roost.chassis.effects import Publish
from roost.wire.blob import (
    BLOB_CHUNK,
    BLOB_MANIFEST,
    CHUNK_BYTES,
    INLINE_LIMIT,
    MANIFEST_CONTENT_TYPE,
    Manifest,
)


def file_sha256(path: Path) -> str:
    """Return the SHA-256 of a file as hexadecimal digits."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def manifest_of(
    owner: str, path: Path, content_type: str | None = None, chunk_bytes: int = CHUNK_BYTES
) -> Manifest:
    """Return the manifest of a file that its owner offers as a blob."""
    return Manifest(
        owner=owner,
        sha256=file_sha256(path),
        size=path.stat().st_size,
        chunk_bytes=chunk_bytes,
        content_type=content_type,
    )


def manifest_message(topic: str, manifest: Manifest, *, retain: bool = False) -> Publish:
    """Return the message that stands for a large payload on its own topic."""
    return Publish(topic, manifest.encode(), retain=retain, content_type=MANIFEST_CONTENT_TYPE)


def topics_of(manifest: Manifest) -> Iterator[str]:
    """Yield the topics that hold a blob: its manifest's, then those of its chunks in order."""
    owner, sha256 = manifest.owner, manifest.sha256
    yield BLOB_MANIFEST.format(owner=owner, sha256=sha256)
    for n in range(manifest.chunks):
        yield BLOB_CHUNK.format(owner=owner, sha256=sha256, n=n)


def offer(manifest: Manifest, path: Path, expiry_s: float | None = None) -> Iterator[Publish]:
    """Yield the messages that offer a blob: its chunks, then its manifest.

    They are not journalled: the owner keeps the file and offers it again after a reconnect.
    """
    first, *chunks = topics_of(manifest)
    with path.open("rb") as file:
        for topic in chunks:
            chunk = file.read(manifest.chunk_bytes)
            yield Publish(topic, chunk, retain=True, expiry_s=expiry_s, durable=False)
    yield Publish(
        first,
        manifest.encode(),
        retain=True,
        expiry_s=expiry_s,
        content_type=MANIFEST_CONTENT_TYPE,
        durable=False,
    )


def withdraw(manifest: Manifest) -> Iterator[Publish]:
    """Yield the messages that clear a blob: its manifest, then its chunks."""
    for topic in topics_of(manifest):
        yield Publish(topic, retain=True, durable=False)


class BlobFolder:
    """Through which the services of one machine hand blobs to each other; else by the broker alone.

    Who offers a blob links its file there as well. Who fetches it looks there first, and verifies
    what it finds as if it had come from the broker. So the message that refers to the blob may go
    first, and the chunks, for which only readers elsewhere wait, after it.
    """

    def __init__(self, folder: Path | None = None) -> None:
        """Use a folder, which is made at once: programs can be kept only from one that is there."""
        self._folder = folder
        if folder is not None:
            with contextlib.suppress(OSError):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)

    def manifest_of(self, owner: str, file: Path) -> Manifest:
        """Return the manifest of a file that services of this machine read: with few chunks."""
        chunk_bytes = CHUNK_BYTES if self._folder is None else INLINE_LIMIT
        return manifest_of(owner, file, chunk_bytes=chunk_bytes)

    def put(self, manifest: Manifest, file: Path) -> bool:
        """Link a blob's file; False: this system does not allow it.

        A link takes neither time nor room.
        """
        if self._folder is None or sys.platform == "win32":
            return False
        self.remove(manifest)
        try:
            place = os.open(self._folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:  # with the place's number, it follows the links of /proc to files that are open
                os.link(file, _name(manifest), dst_dir_fd=place, follow_symlinks=True)
            finally:
                os.close(place)
        except OSError:
            return False
        return True

    def keep_only(self, manifest: Manifest, file: Path) -> None:
        """Link a blob's file, and remove all others."""
        if self._folder is None or not self.put(manifest, file):
            return
        for each in self._folder.iterdir():
            if each.name != _name(manifest):
                each.unlink(missing_ok=True)

    def link(self, manifest: Manifest, into: Path) -> bool:
        """Give a blob's file another name, if it is here and whole; nobody may write to it then."""
        if self._folder is None:
            return False
        try:
            os.link(self._folder / _name(manifest), into)
        except OSError:
            return False
        if into.stat().st_size == manifest.size and file_sha256(into) == manifest.sha256:
            return True
        into.unlink()
        return False

    def read(self, manifest: Manifest) -> Iterator[memoryview] | None:
        """Return the blob's chunks, each overwritten by the next; None: it is not here."""
        if self._folder is None:
            return None
        try:
            handle = os.open(self._folder / _name(manifest), os.O_RDONLY)
        except OSError:
            return None
        return _chunks(handle, manifest)

    def withdraw(self, manifest: Manifest) -> Iterator[Publish]:
        """Remove a blob's link, and return the messages that clear the blob at the broker."""
        self.remove(manifest)
        return withdraw(manifest)

    def remove(self, manifest: Manifest) -> None:
        """Remove a blob's link."""
        if self._folder is not None:
            with contextlib.suppress(OSError):
                (self._folder / _name(manifest)).unlink()


def _name(manifest: Manifest) -> str:
    return f"{manifest.owner}.{manifest.sha256}"


def _chunks(handle: int, manifest: Manifest) -> Iterator[memoryview]:
    buffer = memoryview(bytearray(min(manifest.chunk_bytes, manifest.size)))
    with os.fdopen(handle, "rb", buffering=0) as file:
        left = manifest.size
        while left > 0:
            read = file.readinto(buffer[:left])
            yield buffer[:read]
            left -= read or left  # whoever verifies it finds that it is cut off
