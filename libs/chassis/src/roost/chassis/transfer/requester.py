"""The reader's side of an on-demand transfer: requesting a blob piece by piece (BLOB-020 ff.)."""

import hashlib
import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.deadline import ProgressDeadline
from roost.chassis.transfer.download import Pieces
from roost.chassis.transfer.pacing import MAX_WINDOW_BYTES, Window
from roost.wire.blob import (
    BLOB_PIECE,
    BLOB_REQUEST,
    CHUNK_BYTES,
    MAX_PIECE_BYTES,
    MAX_RANGE_BYTES,
    PIECE_HEADER,
    TRANSFER_EXPIRY_S,
    BlobRequest,
    Manifest,
)

RETRY_S: Final = 1.0
"""How long a download may stall before the reader checks whether its requests were lost."""
MAX_RETRY_S: Final = 4.0
_POLL_S: Final = 0.25
_PIECES_PER_WINDOW: Final = 8
_MIN_PIECE_BYTES: Final = 8192
_PROBE_BYTES: Final = 4096
_MAX_BUFFERED_PIECES: Final = 4096

_streams_in_use: set[str] = set()
_streams_lock = threading.Lock()


@contextmanager
def _reserve_stream(client_id: str, blob: str) -> Iterator[str]:
    """Yield a stream id that no other running download uses, even under the same reader name.

    The id is the same after a restart. A killed process leaves its subscription in the broker's
    session, and the resumed download then removes it.
    """
    names = (f"{client_id} {blob} {n}".encode() for n in itertools.count())
    streams = (hashlib.sha256(name).hexdigest()[:16] for name in names)
    with _streams_lock:
        stream = next(stream for stream in streams if stream not in _streams_in_use)
        _streams_in_use.add(stream)
    try:
        yield stream
    finally:
        _streams_in_use.remove(stream)


class PieceRequester:
    """One download of a blob from its owner.

    Attributes:
        offset: The next byte to yield.
    """

    def __init__(self, session: SessionPort, reader: str, manifest: Manifest, offset: int) -> None:
        """Prepare the download.

        Args:
            session: A session that is connected or connecting.
            reader: The name under which this client may write to ``blobs/``.
            manifest: The blob's manifest.
            offset: The first byte to download.
        """
        self._session, self._reader, self._manifest = session, reader, manifest
        self._stream = self._piece_topic = ""
        self._largest_request = 0
        self._request_topic = BLOB_REQUEST.format(reader=reader, owner=manifest.owner)
        self.offset = self._requested = offset
        self._probe_end: int | None = None
        self._generation = session.generation
        self._changed = threading.Condition()
        self._pieces: dict[int, memoryview] = {}
        self._buffered_bytes = 0
        self._rejection: str | None = None

    def pieces(self, deadline: ProgressDeadline) -> Pieces:
        """Yield the rest of the blob in order, unverified.

        Raises:
            roost.chassis.errors.FetchTimeoutError: If the download stalls or is cancelled.
            BrokerRejectedError: If the broker does not allow this reader to send requests.
        """
        window = Window(time.monotonic())
        with self._subscription():
            while self.offset < self._manifest.size:
                piece = self._await_piece(window, deadline)
                self.offset += len(piece)
                window.record(len(piece), time.monotonic())
                deadline.advance(len(piece))
                if self.offset == self._probe_end:  # It overtook the earlier requests: lost.
                    self._requested = self.offset
                yield piece

    @contextmanager
    def _subscription(self) -> Iterator[None]:
        manifest = self._manifest
        with _reserve_stream(self._session.client_id, manifest.name) as self._stream:
            self._piece_topic = BLOB_PIECE.format(
                owner=manifest.owner,
                sha256=manifest.digest,
                reader=self._reader,
                stream=self._stream,
            )
            self._subscribe()
            try:
                yield
            finally:
                self._session.unsubscribe(self._piece_topic)

    def _subscribe(self) -> None:
        self._session.subscribe(self._piece_topic, self._receive, retained=False, queued=False)

    def _await_piece(self, window: Window, deadline: ProgressDeadline) -> memoryview:
        retry_s, retry_at = RETRY_S, time.monotonic() + RETRY_S
        while True:
            deadline.check_cancelled(f"blob {self._manifest.name}")
            if self._session.connected:
                self._fill(window)
                if time.monotonic() >= retry_at:
                    # Request little, because the link may be slow instead of lossy.
                    self._probe_end = self._request(self.offset, _PROBE_BYTES)
                    retry_s = min(2 * retry_s, MAX_RETRY_S)
                    retry_at = time.monotonic() + retry_s
            remaining_s = deadline.remaining_s()
            if remaining_s > 0 and (piece := self._take(min(remaining_s, _POLL_S))):
                return piece
            if self._rejection is not None:
                raise BrokerRejectedError(
                    f"cannot request blob {self._manifest.name}: {self._rejection}; "
                    "the broker's ACL must let this user publish on that topic"
                )
            if remaining_s <= 0:
                if piece := self._take_in_flight(deadline):
                    return piece
                if deadline.remaining_s() <= 0:  # It restarts if the connection has changed.
                    raise deadline.error(
                        f"byte {self.offset} of blob {self._manifest.name}; "
                        f"check that {self._manifest.owner} is online"
                    )

    def _take_in_flight(self, deadline: ProgressDeadline) -> memoryview | None:
        """Wait past the deadline for a piece larger than a chunk; None if none arrives (BLOB-013).

        Such a piece was requested before the link slowed down. It may be in flight until the SUBACK
        of a repeated subscription arrives. Smaller pieces do not count, so they cannot be dripped.
        """
        chunks = min(self._largest_request, MAX_PIECE_BYTES) / CHUNK_BYTES
        if chunks <= 1 or not self._session.connected:
            return None
        end = time.monotonic() + (chunks - 1) * deadline.timeout_s
        self._subscribe()
        while (remaining_s := end - time.monotonic()) > 0:
            deadline.check_cancelled(f"blob {self._manifest.name}")
            is_drained = self._session.wait_subscribed(min(remaining_s, _POLL_S), self._piece_topic)
            if piece := self._take(0):
                return piece if len(piece) > CHUNK_BYTES else None
            if is_drained:
                break
        return None

    def _fill(self, window: Window) -> None:
        """Send requests until the window is full."""
        if self._generation != self._session.generation:  # The broker queues no pieces.
            self._generation, self._requested = self._session.generation, self.offset
        self._requested = max(self._requested, self.offset)
        window_bytes = window.size(time.monotonic())
        length = max(_MIN_PIECE_BYTES, window_bytes // _PIECES_PER_WINDOW)
        length = MAX_RANGE_BYTES if window.is_local else length
        last_start = min(self._manifest.size - 1, self.offset + window_bytes - length)
        while self._requested <= last_start:
            self._requested = self._request(self._requested, length)

    def _request(self, offset: int, length: int) -> int:
        """Request a range of the blob, and return its end."""
        length = min(length, self._manifest.size - offset)
        self._largest_request = max(self._largest_request, length)
        request = BlobRequest(
            digest=self._manifest.digest, stream=self._stream, offset=offset, length=length
        )
        message = Publish(
            self._request_topic, request.encode(), expiry_s=TRANSFER_EXPIRY_S, durable=False
        )
        self._session.publish(message, self._on_response)
        return offset + length

    def _on_response(self, problem: str | None) -> None:
        if problem is not None:
            with self._changed:
                self._rejection = problem
                self._changed.notify()

    def _receive(self, received: ReceivedMessage, token: AckToken) -> None:
        """Buffer a piece, unless it is malformed, outside the window or one too many."""
        self._session.ack(token)
        data = memoryview(received.payload)[PIECE_HEADER.size :]
        if not data:
            return
        (start,) = PIECE_HEADER.unpack_from(received.payload)
        with self._changed:
            limit = min(self._manifest.size, self.offset + MAX_WINDOW_BYTES)
            growth = len(data) - len(self._pieces.get(start, b""))
            if (
                self.offset < start + len(data) <= limit
                and growth > 0
                and self._buffered_bytes + growth <= self._capacity(start)
            ):
                self._pieces[start] = data
                self._buffered_bytes += growth
                self._changed.notify()

    def _capacity(self, start: int) -> int:
        """Return the buffer's limit in bytes, which leaves room for the piece needed next."""
        is_next = start <= self.offset
        if len(self._pieces) >= _MAX_BUFFERED_PIECES * (1 + is_next):
            return 0
        return MAX_WINDOW_BYTES * (2 + is_next)

    def _take(self, timeout_s: float) -> memoryview | None:
        """Wait for the bytes at the current offset, and return None if they do not arrive."""
        with self._changed:
            self._changed.wait_for(lambda: self._rejection or self._has_next(), timeout_s)
            while self._has_next():
                start = min(self._pieces)
                data = self._pieces.pop(start)
                self._buffered_bytes -= len(data)
                if unread := data[self.offset - start :]:
                    return unread
        return None

    def _has_next(self) -> bool:
        return bool(self._pieces) and min(self._pieces) <= self.offset
