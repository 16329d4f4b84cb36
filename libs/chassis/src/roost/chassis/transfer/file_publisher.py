"""Publishing files, either inline or as blobs that are withdrawn together with their task."""

import shutil
import threading
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.files import open_atomic
from roost.chassis.logs import get_logger
from roost.chassis.ports import Progress
from roost.chassis.transfer.blobs import (
    BlobFolder,
    blob_messages,
    blob_topics,
    build_manifest,
    hard_link,
    manifest_message,
)
from roost.chassis.transfer.server import BlobServer
from roost.chassis.transfer.transport import Transport
from roost.wire.blob import BLOB_CHUNK, Manifest, inline_limit
from roost.wire.refusal import RejectedError

SEND_TIMEOUT_S: Final = 30.0
WITHDRAW_TIMEOUT_S: Final = 5.0
ON_DEMAND_ABOVE_BYTES: Final = 8_000_000
"""The size up to which a blob is retained even if its receiver can request it."""


@dataclass(frozen=True, slots=True)
class FilePublisher:
    """A file publisher that records the blobs it creates, so that they can be withdrawn.

    Attributes:
        transport: The connection to the broker.
        lists: Returns the paths of all blob lists, which are files with one JSON manifest per line.
        folder: The folder through which local services share blobs.
        server: The server for blobs sent on demand. If None, all blobs are retained.
        on_demand_above: The size in bytes above which a blob may be sent on demand.
    """

    transport: Transport
    lists: Callable[[], Iterable[Path]]
    folder: BlobFolder = field(default_factory=BlobFolder)
    server: BlobServer | None = None
    on_demand_above: int = ON_DEMAND_ABOVE_BYTES
    # Prevents a new offer of a blob between checking for other references and withdrawing it.
    _offering: threading.Lock = field(default_factory=threading.Lock)

    def send(
        self,
        source: Path,
        topic: str,
        owner: str,
        listed: Path,
        expiry_s: float,
        check: Callable[[Iterable[str]], None] = lambda _topics: None,
        *,
        keep_s: float | None = None,
        on_demand: bool = False,
        progress: Progress | None = None,
    ) -> None:
        """Publish a file on a topic: inline, or as a blob if it is too large for one message.

        Args:
            source: The file to publish.
            topic: The destination topic.
            owner: The blob's owner, if a blob is needed.
            listed: The blob list to record it in.
            expiry_s: How long the broker retains the blob unless it is withdrawn.
            check: Called with the blob's topics, if any, before anything is published.
            keep_s: How long the broker retains the message, at most as long as its blob. If None,
                only current subscribers receive it.
            on_demand: Whether the receiver can request blobs. A large blob is then served until it
                is withdrawn, from a hard link beside the list, and this returns before it is read.
            progress: Called as the receiver reads a blob that is served on demand.

        Raises:
            roost.chassis.errors.ChassisError: As for ``Transport.send``.
            OSError: If the file cannot be read or the list cannot be written.
        """
        size = source.stat().st_size
        max_packet_bytes = self.transport.packet_limit(SEND_TIMEOUT_S)
        if size <= inline_limit(max_packet_bytes):
            check(())
            retain = keep_s is not None
            message = Publish(
                topic, source.read_bytes(), retain=retain, expiry_s=keep_s, durable=False
            )
            self.transport.send([message], SEND_TIMEOUT_S)
            return
        server = self.server if on_demand and size > self.on_demand_above else None
        if server is None:
            chunk_bytes = self.folder.chunk_size(max_packet_bytes)
            manifest = build_manifest(owner, source, chunk_bytes=chunk_bytes)
            check(blob_topics(manifest))
        else:
            manifest = _find_served(source, listed) or build_manifest(
                owner, source, on_demand=True, retained=False, sha256=False
            )
            # Pieces have other topics than chunks, but the same rules for outgoing data apply.
            first_chunk = BLOB_CHUNK.format(owner=owner, sha256=manifest.digest, n=0)
            check([*blob_topics(manifest), first_chunk])
        self._record_blob(manifest, listed)
        if server is not None:
            server.offer(manifest, _store(source, _served_path(listed, manifest)), progress)
        message = manifest_message(topic, manifest)
        if keep_s is not None:
            message = replace(message, retain=True, expiry_s=min(keep_s, max(1.0, expiry_s)))
        steps = [blob_messages(manifest, source, max(1.0, expiry_s)), [message]]
        if self.folder.put(manifest, source):
            steps.reverse()
        for messages in steps:
            self.transport.send(messages, SEND_TIMEOUT_S)

    def resume(self, progress_for: Callable[[Path], Progress | None] = lambda _list: None) -> None:
        """Serve the on-demand blobs of all lists again, as is necessary after a restart.

        Args:
            progress_for: Returns the progress callback for the blobs of a list.
        """
        if self.server is None:
            return
        with self._offering:
            for listed in self.lists():
                for manifest in read_blob_list(listed):
                    if (path := _served_path(listed, manifest)).exists():
                        self.server.offer(manifest, path, progress_for(listed))

    def _record_blob(self, manifest: Manifest, listed: Path) -> None:
        """Add a blob to a list file before publishing it, so that it can always be withdrawn."""
        with self._offering:
            if manifest not in read_blob_list(listed):
                with listed.open("ab") as file:
                    file.write(manifest.encode() + b"\n")

    def withdraw(self, going: Collection[Path]) -> None:
        """Withdraw the blobs named in the given list files, unless another list names them."""
        manifests = {manifest for listed in going for manifest in read_blob_list(listed)}
        if not manifests:
            return
        with self._offering:
            referenced = {
                manifest.name: _served_path(listed, manifest)
                for listed in self.lists()
                if listed not in going
                for manifest in read_blob_list(listed)
            }
            for manifest in manifests:
                self._stop_serving(manifest, going, referenced.get(manifest.name))
            clearing = [
                self.folder.withdraw(blob) for blob in manifests if blob.name not in referenced
            ]
            try:
                self.transport.send(chain.from_iterable(clearing), WITHDRAW_TIMEOUT_S)
            except ChassisError as error:
                # The blobs have an expiry, so the broker drops them eventually.
                get_logger().info("blobs.left", why=str(error))

    def _stop_serving(self, manifest: Manifest, going: Iterable[Path], other: Path | None) -> None:
        """Delete the served files of the given lists, and serve another list's file, if any."""
        if self.server is None or not manifest.on_demand:
            return
        if other is None:
            self.server.withdraw(manifest)
        else:
            self.server.relocate(manifest, other)
        for listed in going:
            with suppress(OSError):
                _served_path(listed, manifest).unlink()


def link_served_blobs(source: Path, listed: Path) -> None:
    """Recreate the served files of a blob list that names only one file, on another machine."""
    for manifest in read_blob_list(listed):
        if manifest.on_demand:
            _store(source, _served_path(listed, manifest))


def _served_path(listed: Path, manifest: Manifest) -> Path:
    return listed.with_name(f".{listed.name}-{manifest.digest[:32]}")


def _find_served(source: Path, listed: Path) -> Manifest | None:
    """Return the manifest under which a file is already served, so that it is hashed only once."""
    for manifest in read_blob_list(listed):
        with suppress(OSError):
            if _served_path(listed, manifest).samefile(source):
                return manifest
    return None


def _store(source: Path, path: Path) -> Path:
    """Link or copy a file to a path that its writer does not control, and return that path."""
    if not path.exists() and not hard_link(source, path):
        with source.open("rb") as original, open_atomic(path, mode=0o600) as copy:
            shutil.copyfileobj(original, copy)
    return path


def read_blob_list(listed: Path) -> list[Manifest]:
    """Return the manifests in a file that lists published blobs; empty if the file is missing."""
    try:
        lines = listed.read_bytes().splitlines()
    except FileNotFoundError:
        return []
    return [manifest for line in lines if (manifest := _read_manifest(line)) is not None]


def _read_manifest(line: bytes) -> Manifest | None:
    """Parse one line of a blob list, or return None if a power loss truncated it.

    The blob of a truncated line expires anyway.
    """
    try:
        return Manifest.decode(line)
    except RejectedError:
        return None
