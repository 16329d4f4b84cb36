"""Downloads of retained chunks and on-demand pieces over a link that slows down."""

import random
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.mqtt.incoming import as_filter_list
from roost.chassis.ports import Handler
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import FALLBACK_S, RetainedFetcher
from roost.chassis.transfer.inbox import Inbox
from roost.chassis.transfer.pacing import MAX_WINDOW_BYTES, Window
from roost.chassis.transfer.requester import PieceRequester
from roost.wire.blob import (
    BLOB_CHUNK,
    BLOB_PIECE,
    CHUNK_BYTES,
    MAX_PIECE_BYTES,
    PIECE_HEADER,
    BlobRequest,
)

from tests.support.memory_broker import MemoryBroker

CONTENT = random.Random(1).randbytes(30 * CHUNK_BYTES + 7)
FETCH_TIMEOUT_S = 30.0
FAST_BYTES_PER_S = 1e8


class Downlink:
    """A first-in, first-out link from the broker to a reader, on a simulated clock.

    Attributes:
        is_shared: Whether another download always has a subscription change pending.
        fast_bytes: The number of bytes that arrive before the rate drops to `slow_bytes_per_s`.
        requests: The time and the offset of each request to the owner.
        served_bytes: The offset from which the owner no longer answers.
    """

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.sent_bytes = 0.0, 0
        self.fast_bytes, self.slow_bytes_per_s = 10 * CHUNK_BYTES, 32_000.0
        self.requests: list[tuple[float, int]] = []
        self._queue: deque[tuple[float, Callable[[], object]]] = deque()
        self._pending_subacks: list[str | Sequence[str]] = []
        self.is_shared = False
        self.served_bytes = len(CONTENT)
        self.source = source = folder / "source"
        source.write_bytes(CONTENT)
        self.manifest = build_manifest("owner", source, on_demand=True)
        self.broker = MemoryBroker()
        for message in blob_messages(self.manifest, source):
            self.broker.route(message)
        self.session = session = self.broker.session()
        session.start()
        self.fetcher = RetainedFetcher(session, reader="reader")
        hand_over, subscribe, take = session._hand_over, session.subscribe, PieceRequester._take

        def deliver(received: ReceivedMessage, handler: Handler) -> None:
            self._send(len(received.payload), partial(hand_over, received, handler))

        def subscribe_with_suback(topics: str, handler: Handler, **options: bool) -> None:
            self._pending_subacks.append(topics)
            self._send(0, partial(self._pending_subacks.remove, topics))
            subscribe(topics, handler, **options)

        def wait_for_chunk(inbox: Inbox, topic: str | None, timeout_s: float) -> None:
            inbox._awaited = topic
            self._wait(inbox._has_awaited, timeout_s)

        def take_piece(requester: PieceRequester, timeout_s: float) -> memoryview | None:
            self._wait(requester._has_next, timeout_s)
            return take(requester, 0)

        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(session, "_hand_over", deliver)
        monkeypatch.setattr(session, "subscribe", subscribe_with_suback)
        monkeypatch.setattr(session, "wait_subscribed", self._wait_subscribed)
        monkeypatch.setattr(session, "publish", self._answer)
        monkeypatch.setattr(Inbox, "_wait", wait_for_chunk)
        monkeypatch.setattr(PieceRequester, "_take", take_piece)

    def fetch(self) -> None:
        """Fetch the blob, and check its content and that no subscription remains."""
        assert self.fetcher.fetch_bytes(self.manifest, FETCH_TIMEOUT_S) == CONTENT
        assert self.session._filters == {}

    def _send(self, size: int, arrive: Callable[[], object]) -> None:
        self.sent_bytes += size
        rate = FAST_BYTES_PER_S if self.sent_bytes <= self.fast_bytes else self.slow_bytes_per_s
        starts_at = self._queue[-1][0] if self._queue else self.now
        self._queue.append((starts_at + size / rate, arrive))

    def _wait_subscribed(self, timeout_s: float, topic_filter: str | None = None) -> bool:
        def is_acknowledged() -> bool:
            if topic_filter is None:
                return not (self._pending_subacks or self.is_shared)
            return all(topic_filter not in as_filter_list(names) for names in self._pending_subacks)

        return self._wait(is_acknowledged, timeout_s)

    def _wait(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        end = self.now + timeout_s
        while not is_done():
            if not self._queue or self._queue[0][0] > end:
                self.now = end
                return False
            self.now, arrive = self._queue.popleft()
            arrive()
        return True

    def _answer(self, message: Publish, _done: object) -> None:
        request = BlobRequest.decode(message.payload)
        self.requests.append((self.now, request.offset))
        topic = BLOB_PIECE.format(
            owner="owner", sha256=request.digest, reader="reader", stream=request.stream
        )
        end = min(request.offset + request.length, self.served_bytes)
        for start in range(request.offset, end, MAX_PIECE_BYTES):
            data = CONTENT[start : min(end, start + MAX_PIECE_BYTES)]
            self.broker.route(Publish(topic, PIECE_HEADER.pack(start) + data))


@pytest.fixture
def link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Downlink:
    """Return a link that drops to 256 kbit/s after ten chunks."""
    return Downlink(tmp_path, monkeypatch)


@pytest.fixture
def local_link(link: Downlink, monkeypatch: pytest.MonkeyPatch) -> Downlink:
    """Return the same link with a blob that is only served on demand, in the largest pieces."""
    monkeypatch.setattr(Window, "is_local", True)
    monkeypatch.setattr(Window, "size", lambda *_: MAX_WINDOW_BYTES)
    link.manifest = build_manifest("owner", link.source, on_demand=True, retained=False)
    return link


@pytest.mark.parametrize("bytes_per_s", [125_000, 32_000])
@pytest.mark.parametrize("fast_chunks", [0, 10, 25])
def test_chunks_in_flight_are_not_requested_again(
    link: Downlink, fast_chunks: int, bytes_per_s: int
) -> None:
    """The duplicates would wait behind them for longer than the timeout (BLOB-025)."""
    link.fast_bytes, link.slow_bytes_per_s = fast_chunks * CHUNK_BYTES, bytes_per_s
    link.fetch()
    assert link.sent_bytes < 1.01 * len(CONTENT)


def test_a_slow_link_switches_to_requests(link: Downlink) -> None:
    """Pieces are smaller than chunks, so other messages wait less (BLOB-025, BLOB-028)."""
    link.fast_bytes = 0
    link.fetch()
    assert link.requests[0][1] == CHUNK_BYTES


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_missing_chunk_is_requested_without_waiting_for_the_timeout(
    link: Downlink, is_shared: bool
) -> None:
    """The broker's SUBACK shows that the chunk is not in flight (BLOB-025)."""
    link.is_shared = is_shared
    link.fast_bytes = 2 * len(CONTENT)
    del link.broker.retained[BLOB_CHUNK.format(owner="owner", sha256=link.manifest.digest, n=3)]
    link.fetch()
    requested_at, offset = link.requests[0]
    assert offset == 3 * CHUNK_BYTES
    assert requested_at < 2 * FALLBACK_S


def test_a_stalled_link_times_out(link: Downlink) -> None:
    """The wait for a chunk in flight is limited too (BLOB-013)."""
    link.slow_bytes_per_s = 1
    with pytest.raises(FetchTimeoutError, match="timed out after 30 s"):
        link.fetch()
    assert link.session._filters == {}


def test_waiting_for_a_chunk_in_flight_can_be_cancelled(link: Downlink) -> None:
    """The fetch stops before that chunk arrives."""
    link.fetcher = link.fetcher.until(lambda: link.now > 2 * FALLBACK_S)
    with pytest.raises(FetchTimeoutError, match="cancelled"):
        link.fetch()
    assert link.now < CHUNK_BYTES / link.slow_bytes_per_s
    assert link.session._filters == {}


def test_large_piece_in_flight_extends_the_timeout(local_link: Downlink) -> None:
    """A piece of 1 MiB takes 33 s at 256 kbit/s (BLOB-013)."""
    local_link.fetch()
    assert local_link.sent_bytes < 1.05 * len(CONTENT)


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_silent_owner_gets_no_extra_time(local_link: Downlink, is_shared: bool) -> None:
    """The broker's SUBACK shows that no piece is in flight (BLOB-013)."""
    local_link.is_shared = is_shared
    local_link.served_bytes = 2 * MAX_PIECE_BYTES
    with pytest.raises(FetchTimeoutError, match="check that owner is online"):
        local_link.fetch()
    assert local_link.now < FETCH_TIMEOUT_S + 1


def test_the_wait_for_a_large_piece_is_limited(local_link: Downlink) -> None:
    """The limit is one timeout for each chunk that the piece could hold (BLOB-013)."""
    local_link.slow_bytes_per_s = 1
    with pytest.raises(FetchTimeoutError, match="timed out"):
        local_link.fetch()
    assert local_link.now == pytest.approx(4 * FETCH_TIMEOUT_S, abs=1)


def test_waiting_for_a_large_piece_can_be_cancelled(local_link: Downlink) -> None:
    """A closed round does not wait for the extra timeouts."""
    local_link.slow_bytes_per_s = 1
    local_link.fetcher = local_link.fetcher.until(lambda: local_link.now > FETCH_TIMEOUT_S + 1)
    with pytest.raises(FetchTimeoutError, match="cancelled"):
        local_link.fetch()
    assert local_link.now < FETCH_TIMEOUT_S + 2


def test_a_small_piece_gets_no_extra_time(local_link: Downlink) -> None:
    """Otherwise an owner could stay far below the minimum rate (BLOB-013)."""
    local_link.fast_bytes, local_link.served_bytes = 0, CHUNK_BYTES
    local_link.slow_bytes_per_s = CHUNK_BYTES / (FETCH_TIMEOUT_S + 5)
    with pytest.raises(FetchTimeoutError, match="waiting for byte 0 "):
        local_link.fetch()


def test_a_reconnect_while_a_large_piece_is_in_flight_restarts_the_timeout(
    local_link: Downlink, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The wait for the SUBACK ends with the connection, but the download continues (BLOB-013)."""

    def reconnect(_timeout_s: float, _topic_filter: str) -> bool:
        local_link.served_bytes, local_link.fast_bytes = len(CONTENT), 9 * len(CONTENT)
        local_link.session.drop()
        local_link.session.start()
        return True

    local_link.served_bytes = 0
    monkeypatch.setattr(local_link.session, "wait_subscribed", reconnect)
    local_link.fetch()
