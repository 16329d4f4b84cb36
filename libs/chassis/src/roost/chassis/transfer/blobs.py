"""Publishing blobs as a manifest plus chunks, and sharing them through a local folder."""

import contextlib
import hashlib
import os
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from roost.chassis.effects import Publish
from roost.chassis.transfer.hashing import BlobHasher, BlobVerifier, read_blocks
from roost.wire.blob import (
    BLOB_CHUNK,
    BLOB_MANIFEST,
    CHUNK_BYTES,
    INLINE_LIMIT,
    MANIFEST_CONTENT_TYPE,
    Manifest,
    chunk_size,
)


def file_sha256(path: Path) -> str:
    """Return the hex SHA-256 digest of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def build_manifest(
    owner: str,
    path: Path,
    content_type: str | None = None,
    chunk_bytes: int = CHUNK_BYTES,
    *,
    on_demand: bool = False,
    retained: bool = True,
    sha256: bool = True,
) -> Manifest:
    """Hash a file and return its manifest. See ``BlobHasher`` for the arguments."""
    hasher = BlobHasher(sha256=sha256)
    hasher.update_from(path)
    return hasher.manifest(
        owner,
        content_type=content_type,
        chunk_bytes=chunk_bytes,
        on_demand=on_demand,
        retained=retained,
    )


def manifest_message(topic: str, manifest: Manifest, *, retain: bool = False) -> Publish:
    """Return a message that carries a blob's manifest in place of a large payload."""
    return Publish(topic, manifest.encode(), retain=retain, content_type=MANIFEST_CONTENT_TYPE)


def blob_topics(manifest: Manifest) -> Iterator[str]:
    """Yield a blob's topics: the manifest topic, then the topics of its retained chunks."""
    owner, sha256 = manifest.owner, manifest.digest
    yield BLOB_MANIFEST.format(owner=owner, sha256=sha256)
    for n in range(manifest.chunks if manifest.retained else 0):
        yield BLOB_CHUNK.format(owner=owner, sha256=sha256, n=n)


def blob_messages(
    manifest: Manifest, path: Path, expiry_s: float | None = None
) -> Iterator[Publish]:
    """Yield the MQTT messages that publish a blob: its retained chunks, then its manifest.

    The messages are not journaled: the owner keeps the file and republishes after a reconnect.
    """
    manifest_topic, *chunk_topics = blob_topics(manifest)
    with path.open("rb") as file:
        for topic in chunk_topics:
            chunk = file.read(manifest.chunk_bytes)
            yield Publish(topic, chunk, retain=True, expiry_s=expiry_s, durable=False)
    yield Publish(
        manifest_topic,
        manifest.encode(),
        retain=True,
        expiry_s=expiry_s,
        content_type=MANIFEST_CONTENT_TYPE,
        durable=False,
    )


def clear_blob_messages(manifest: Manifest) -> Iterator[Publish]:
    """Yield the messages that delete a blob from the broker: its manifest, then its chunks."""
    for topic in blob_topics(manifest):
        yield Publish(topic, retain=True, durable=False)


class BlobFolder:
    """An optional folder through which services on one machine share blobs, bypassing the broker.

    The publisher hard-links the blob's file into the folder. A reader looks there first, and
    verifies the file as if it had come from the broker. The message that refers to the blob can
    therefore be sent before the chunks, which only remote readers need.

    A service can mark a file as trusted if it hashed the file itself and no task can write to it.
    Readers do not hash such a file again, unless they need its SHA-256 verified. The mark is part
    of the entry's name and does not depend on the owner, so a proplet's name cannot forge it.
    """

    def __init__(self, folder: Path | None = None) -> None:
        """Create the folder immediately, because a sandbox can only hide a folder that exists."""
        self._folder = folder
        if folder is not None:
            with contextlib.suppress(OSError):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)

    def chunk_size(self, max_packet_bytes: int | None) -> int:
        """Return the chunk size for new blobs, which is larger if readers can use the folder."""
        return chunk_size(max_packet_bytes, CHUNK_BYTES if self._folder is None else INLINE_LIMIT)

    def put(self, manifest: Manifest, file: Path, *, trusted: bool = False) -> bool:
        """Hard-link a blob's file into the folder, and return whether that was possible."""
        if self._folder is None or sys.platform == "win32":
            return False
        self.remove(manifest)
        return hard_link(file, self._folder / _name(manifest, trusted=trusted))

    def keep_only(self, manifest: Manifest, file: Path) -> None:
        """Hard-link a blob's file into the shared folder, and remove all other blobs from it."""
        if self.put(manifest, file):
            self.remove_others(manifest)

    def remove_others(self, manifest: Manifest) -> None:
        """Remove all blobs but one from the shared folder."""
        if self._folder is None:
            return
        with contextlib.suppress(OSError):
            for entry in self._folder.iterdir():
                if entry.name != _name(manifest):
                    entry.unlink(missing_ok=True)

    def link(self, manifest: Manifest, into: Path, *, trusted_only: bool = False) -> bool:
        """Hard-link a blob from the shared folder to ``into``, if intact. Do not write to it.

        Pass ``trusted_only`` unless a Roost service wrote the file. A program that still has the
        file open could otherwise change it after the verification.
        """
        entry = self._find(manifest)
        if entry is None or (trusted_only and entry.name != _name(manifest, trusted=True)):
            return False
        staged = into.with_name(f".blob-{secrets.token_hex(8)}")
        if not hard_link(entry, staged):
            return False
        try:
            with staged.open("rb", buffering=0) as file:
                is_intact = _read_entry(manifest, entry, file, None)
            if is_intact:
                staged.replace(into)
            return is_intact
        finally:
            staged.unlink(missing_ok=True)

    def copy(self, manifest: Manifest, into: BinaryIO) -> bool:
        """Replace a file's content with a blob from the folder, and return whether it is intact.

        The file is untouched if the folder lacks the blob, and empty if the blob is damaged.
        """
        entry = self._find(manifest)
        if entry is None:
            return False
        try:
            file = entry.open("rb", buffering=0)
        except OSError:
            return False
        with file:
            into.seek(0)
            is_intact = _read_entry(manifest, entry, file, into)
        into.truncate(into.tell() if is_intact else into.seek(0))
        return is_intact

    def _entries(self, manifest: Manifest) -> list[Path]:
        if self._folder is None:
            return []
        return [self._folder / _name(manifest, trusted=trusted) for trusted in (True, False)]

    def _find(self, manifest: Manifest) -> Path | None:
        return next(filter(os.path.isfile, self._entries(manifest)), None)

    def withdraw(self, manifest: Manifest) -> Iterator[Publish]:
        """Remove a blob's link, and return the messages that clear the blob at the broker."""
        self.remove(manifest)
        return clear_blob_messages(manifest)

    def remove(self, manifest: Manifest) -> None:
        """Remove a blob from the shared folder."""
        for entry in self._entries(manifest):
            with contextlib.suppress(OSError):
                entry.unlink()


def hard_link(source: Path, link: Path) -> bool:
    """Create a hard link, even to an open file under ``/proc``. Return False if that fails."""
    try:
        if sys.platform == "win32":
            os.link(source, link)
            return True
        folder_fd = os.open(link.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:  # With dst_dir_fd, os.link follows /proc symlinks to open files.
            os.link(source, link.name, dst_dir_fd=folder_fd, follow_symlinks=True)
        finally:
            os.close(folder_fd)
    except OSError:
        return False
    return True


def _name(manifest: Manifest, *, trusted: bool = False) -> str:
    return f"{manifest.owner}.{manifest.digest}{'.trusted' if trusted else ''}"


def _read_entry(manifest: Manifest, entry: Path, file: BinaryIO, into: BinaryIO | None) -> bool:
    """Return whether an entry of the folder is the blob, copying it to ``into`` if given."""
    if os.fstat(file.fileno()).st_size != manifest.size:
        return False
    if manifest.blake3 is not None and entry.name == _name(manifest, trusted=True):
        if into is not None:
            into.writelines(read_blocks(file))
        return True
    verifier = BlobVerifier(manifest)
    for block in read_blocks(file):
        verifier.update(block)
        if verifier.size > manifest.size:  # Something is still writing to it.
            return False
        if into is not None:
            into.write(block)
    return verifier.matches()
