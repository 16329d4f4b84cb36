"""The owner's side of an on-demand transfer: answering requests from files (BLOB-020 ff.)."""

import threading
import time
from collections import deque
from dataclasses import dataclass, replace
from functools import partial
from io import FileIO
from pathlib import Path
from typing import Final, cast

from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.ports import AckToken, Handler, Progress, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.pacing import MAX_WINDOW_BYTES
from roost.wire.blob import (
    BLOB_PIECE,
    BLOB_REQUEST,
    MAX_PIECE_BYTES,
    PIECE_HEADER,
    TRANSFER_EXPIRY_S,
    BlobRequest,
    Manifest,
)
from roost.wire.refusal import RejectedError

MAX_REQUEST_BYTES: Final = 1024
MAX_QUEUED_PER_READER: Final = 256
MAX_QUEUED: Final = 16_384
MAX_IN_FLIGHT: Final = 12
"""The most unacknowledged pieces, which leaves some of the connection's 20 to other messages."""
_MIN_PIECE_BYTES: Final = 256
_PACKET_OVERHEAD_BYTES: Final = 1024
"""Room for a piece's topic, prefix, properties and header."""


@dataclass(frozen=True, slots=True)
class _Offer:
    manifest: Manifest
    path: Path
    progress: Progress | None


@dataclass(slots=True)
class _Range:
    """The part of a request that has not been answered yet."""

    blob: tuple[str, str]
    topic: str
    offset: int
    end: int
    expires_at: float


class BlobServer:
    """A thread-safe server of the files that this process offers on demand.

    Offers are held in memory, so the owner repeats them after a restart. A thread runs only while
    something is offered. Use one server per session.
    """

    def __init__(self, session: SessionPort) -> None:
        """Start with no offers and no subscription."""
        self._session = session
        self._handler: Handler = self._receive
        # The network thread never takes this lock, so it is safe to subscribe while holding it.
        self._subscribing = threading.Lock()
        self._changed = threading.Condition()
        self._offers: dict[str, dict[str, _Offer]] = {}
        self._queues: dict[str, deque[_Range]] = {}
        self._queued = 0
        self._in_flight: dict[object, int] = {}
        self._generation = session.generation
        self._is_running = False

    def offer(self, manifest: Manifest, path: Path, progress: Progress | None = None) -> None:
        """Answer requests for a blob from a file, replacing any earlier offer of that blob.

        Args:
            manifest: The blob's manifest, which the caller publishes afterwards.
            path: The file. It is opened for each piece, so no untrusted program may control it.
            progress: Called on the network thread with the end of each piece that the broker has
                accepted. The position moves back when a reader requests a piece again.
        """
        with self._subscribing:
            with self._changed:
                is_new_owner = manifest.owner not in self._offers
                offers = self._offers.setdefault(manifest.owner, {})
                offers[manifest.digest] = _Offer(manifest, path, progress)
                if not self._is_running:
                    self._is_running = True
                    threading.Thread(target=self._run, name="blob-server", daemon=True).start()
            if is_new_owner:
                self._session.subscribe(
                    _request_filter(manifest.owner), self._handler, retained=False, queued=False
                )

    def relocate(self, manifest: Manifest, path: Path) -> None:
        """Serve a blob from another file, if it is offered."""
        with self._changed:
            if (offer := self._find(manifest.owner, manifest.digest)) is not None:
                self._offers[manifest.owner][manifest.digest] = replace(offer, path=path)

    def withdraw(self, manifest: Manifest) -> None:
        """Stop answering requests for a blob, if it is offered."""
        with self._subscribing:
            with self._changed:
                offers = self._offers.get(manifest.owner, {})
                if offers.pop(manifest.digest, None) is None or offers:
                    return
                del self._offers[manifest.owner]
                self._changed.notify()
            self._session.unsubscribe(_request_filter(manifest.owner))

    def offered(self) -> list[Manifest]:
        """Return the manifests of all offered blobs."""
        with self._changed:
            return [offer.manifest for blobs in self._offers.values() for offer in blobs.values()]

    def _find(self, owner: str, digest: str) -> _Offer | None:
        return self._offers.get(owner, {}).get(digest)

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        """Queue a valid request. Any other is dropped, as is one that exceeds a queue's limit."""
        self._session.ack(token)
        ids = BLOB_REQUEST.match(received.topic)
        if ids is None or len(received.payload) > MAX_REQUEST_BYTES:
            return
        try:
            request = BlobRequest.decode(received.payload)
        except RejectedError as error:
            get_logger().debug("blob_request.rejected", topic=received.topic, why=str(error))
            return
        reader, owner = ids["reader"], ids["owner"]
        topic = BLOB_PIECE.format(
            owner=owner, sha256=request.digest, reader=reader, stream=request.stream
        )
        with self._changed:
            self._forget_lost_connection()
            offer = self._find(owner, request.digest)
            is_full = (
                self._queued >= MAX_QUEUED
                or len(self._queues.get(reader, ())) >= MAX_QUEUED_PER_READER
            )
            if offer is None or request.offset >= offer.manifest.size or is_full:
                return
            end = min(offer.manifest.size, request.offset + request.length)
            expires_at = time.monotonic() + TRANSFER_EXPIRY_S
            wanted = _Range((owner, request.digest), topic, request.offset, end, expires_at)
            self._queues.setdefault(reader, deque()).append(wanted)
            self._queued += 1
            self._changed.notify()

    def _forget_lost_connection(self) -> None:
        """Drop an earlier connection's requests, and stop waiting for its acknowledgements."""
        if self._generation != self._session.generation:
            self._generation = self._session.generation
            self._in_flight.clear()
            self._queues.clear()
            self._queued = 0

    def _has_work(self) -> bool:
        return (
            bool(self._queues)
            and len(self._in_flight) < MAX_IN_FLIGHT
            and sum(self._in_flight.values()) < MAX_WINDOW_BYTES
        )

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: not self._offers or self._has_work())
                if not self._offers:
                    self._is_running = False
                    return
                wanted, offset, length = self._next_piece()
                offer = self._find(*wanted.blob)
                is_stale = not self._session.connected or wanted.expires_at < time.monotonic()
                if offer is None or is_stale:
                    continue
                ticket = object()
                self._in_flight[ticket] = length
            self._send(offer, wanted.topic, offset, length, ticket)

    def _next_piece(self) -> tuple[_Range, int, int]:
        """Take a piece from the reader whose turn it is. Return its range, offset and length."""
        reader = next(iter(self._queues))
        ranges = self._queues.pop(reader)
        wanted = ranges[0]
        limit = max_piece_bytes(self._session.max_packet_bytes)
        offset, length = wanted.offset, min(wanted.end - wanted.offset, limit)
        wanted.offset += length
        if wanted.offset == wanted.end:
            ranges.popleft()
            self._queued -= 1
        if ranges:
            self._queues[reader] = ranges
        return wanted, offset, length

    def _send(self, offer: _Offer, topic: str, offset: int, length: int, ticket: object) -> None:
        done = partial(self._on_response, offer, offset + length, ticket)
        try:
            payload = _read_piece(offer.path, offset, length)
        except OSError as error:
            done(str(error))
            return
        self._session.publish(
            Publish(topic, payload, expiry_s=TRANSFER_EXPIRY_S, durable=False), done
        )

    def _on_response(self, offer: _Offer, end: int, ticket: object, problem: str | None) -> None:
        with self._changed:
            self._in_flight.pop(ticket, None)
            if self._queues:
                self._changed.notify()
        if problem is not None:
            get_logger().warning("blob_piece.unsent", blob=offer.manifest.name, why=problem)
        elif offer.progress is not None:
            offer.progress(end, offer.manifest.size)


def max_piece_bytes(max_packet_bytes: int | None) -> int:
    """Return the most bytes of a blob in one piece, given the broker's packet size limit."""
    if max_packet_bytes is None:
        return MAX_PIECE_BYTES
    return min(MAX_PIECE_BYTES, max(_MIN_PIECE_BYTES, max_packet_bytes - _PACKET_OVERHEAD_BYTES))


def _request_filter(owner: str) -> str:
    return BLOB_REQUEST.template.format(reader="+", owner=owner)


def _read_piece(path: Path, offset: int, length: int) -> bytes:
    """Return the payload of a piece: its offset, then that part of the file."""
    payload = bytearray(PIECE_HEADER.size + length)
    PIECE_HEADER.pack_into(payload, 0, offset)
    with FileIO(path) as file:
        file.seek(offset)
        count = file.readinto(memoryview(payload)[PIECE_HEADER.size :])
    if count != length:
        raise OSError(f"{path} is shorter than its manifest states")
    return cast("bytes", payload)  # Nothing changes it, and converting would copy it.
