"""Transfers that start from the rate of the previous one (BLOB-028)."""

import itertools
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from roost.chassis.mqtt.session_base import SessionBase
from roost.chassis.pacing import (
    INITIAL_WINDOW_BYTES,
    MAX_WINDOW_BYTES,
    RATE_MEMORY_S,
    LinkRate,
    Window,
)
from roost.chassis.ports import Handler
from roost.chassis.testing import MemoryBroker, MemorySession, MemoryTransport
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.file_publisher import FilePublisher, read_blob_list
from roost.chassis.transfer.transport import MqttTransport
from roost.wire.blob import CHUNK_BYTES, INLINE_LIMIT

BROKER_LIMIT = 4 * 1024**2


def transfer(link: LinkRate, size: int, start: float, end: float) -> None:
    """Record a transfer at a constant rate."""
    window = Window(start, link)
    for step in range(1, 101):
        window.record(size // 100, start + (end - start) * step / 100)


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch) -> MemorySession:
    """Return a connected session, on a clock that advances by 0.1 ms whenever it is read."""
    ticks = itertools.count()
    monkeypatch.setattr(time, "monotonic", lambda: next(ticks) / 10_000)
    session = MemoryBroker().session()
    session.start()
    return session


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """Return a file of 16 default chunks."""
    (tmp_path / "source").write_bytes(bytes(16 * CHUNK_BYTES))
    return tmp_path / "source"


@pytest.mark.parametrize(
    ("size", "seconds", "expected"),
    [
        (4_000_000, 0.1, MAX_WINDOW_BYTES),
        (1_000_000, 1, 500_000),
        (4_000_000, 32, INITIAL_WINDOW_BYTES),
        (500_000, 0.001, INITIAL_WINDOW_BYTES),  # A rate limiter's burst.
    ],
)
def test_a_transfer_starts_with_half_a_second_of_data(
    size: int, seconds: float, expected: int
) -> None:
    """The rate is used for a minute."""
    link = LinkRate()
    transfer(link, size, 0, seconds)
    assert Window(seconds, link).size(seconds) == expected
    assert link.is_fast(seconds) == (expected == MAX_WINDOW_BYTES)
    later = seconds + RATE_MEMORY_S
    assert Window(later, link).size(later) == INITIAL_WINDOW_BYTES


def test_a_slow_transfer_replaces_a_fast_rate() -> None:
    """Even if it is too small to show that a link is fast."""
    link = LinkRate()
    transfer(link, 4_000_000, 0, 0.1)
    transfer(link, 300_000, 1, 4)
    assert link.initial_window(4) == INITIAL_WINDOW_BYTES


def test_a_new_connection_has_no_rate() -> None:
    """The device may have moved to another network."""
    session = SessionBase(lambda _filters: None, lambda _names: None)
    for link in (session.uplink, session.downlink):
        link.record(1e9, 0)
    session._resubscribe()
    assert not session.uplink.is_fast(0)
    assert not session.downlink.is_fast(0)


def test_a_second_download_subscribes_to_all_chunks_first(
    session: MemorySession, source: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first one starts with a single chunk."""
    manifest, groups, subscribe = build_manifest("owner", source), [], session.subscribe
    publish_all(session, blob_messages(manifest, source), 1)

    def record(topics: Sequence[str], handler: Handler) -> None:
        groups.append(len(topics))
        subscribe(topics, handler)

    monkeypatch.setattr(session, "subscribe", record)
    RetainedFetcher(session).fetch_blob(manifest, 1, tmp_path / "first")
    assert groups[0] == 1
    groups.clear()
    RetainedFetcher(session).fetch_blob(manifest, 1, tmp_path / "second")
    assert groups == [8, 8]


@pytest.mark.parametrize(("limit", "expected"), [(BROKER_LIMIT, INLINE_LIMIT), (None, CHUNK_BYTES)])
def test_a_fast_upload_enlarges_the_next_blobs_chunks(
    session: MemorySession, source: Path, tmp_path: Path, limit: int | None, expected: int
) -> None:
    """Unless the broker's limit is unknown. A reader gets the same bytes."""
    session.max_packet_bytes = limit
    listed, fetcher = tmp_path / "offered", RetainedFetcher(session)
    publisher = FilePublisher(MqttTransport(session, fetcher), lambda: [listed])
    publisher.send(source, "to", "p1", listed, 60, large_chunks=True)
    source.write_bytes(b"x" * 3_000_000)
    publisher.send(source, "to", "p1", listed, 60, large_chunks=True)
    first, second = read_blob_list(listed)
    assert (first.chunk_bytes, second.chunk_bytes) == (CHUNK_BYTES, expected)
    assert fetcher.fetch_bytes(second, 1) == source.read_bytes()


@pytest.mark.parametrize("is_fast_first", [False, True])
@pytest.mark.parametrize("second_list", ["one", "two"])
def test_a_published_blob_keeps_its_chunk_size(
    source: Path, tmp_path: Path, second_list: str, *, is_fast_first: bool
) -> None:
    """Both sizes would share topics, and corrupt the download of a reader of the first manifest."""
    transport = MemoryTransport(limit=BROKER_LIMIT, has_fast_uplink=is_fast_first)
    lists = [tmp_path / "one", tmp_path / "two"]
    FilePublisher(transport, lambda: lists).send(
        source, "to", "p1", lists[0], 60, large_chunks=True
    )
    first, transport.sent, transport.has_fast_uplink = transport.sent, [], not is_fast_first
    FilePublisher(transport, lambda: lists).send(
        source, "to", "p1", tmp_path / second_list, 60, large_chunks=True
    )
    assert transport.sent == first


def test_chunks_shrink_with_the_brokers_limit(source: Path, tmp_path: Path) -> None:
    """Even those of a published blob, on a fast link (BLOB-029)."""
    transport = MemoryTransport(limit=BROKER_LIMIT, has_fast_uplink=True)
    listed = tmp_path / "offered"
    publisher = FilePublisher(transport, lambda: [listed])
    publisher.send(source, "to", "p1", listed, 60, large_chunks=True)
    transport.limit = 131_072
    publisher.send(source, "to", "p1", listed, 60, large_chunks=True)
    assert [blob.chunk_bytes for blob in read_blob_list(listed)] == [INLINE_LIMIT, 65_536]


def test_a_large_chunk_does_not_make_a_slow_link_look_faster() -> None:
    """Each chunk takes 25 s, although it is recorded at one instant."""
    link = LinkRate()
    window = Window(0, link)
    for now in (25, 50):
        window.record(INLINE_LIMIT, now)
        assert link.initial_window(now) == INITIAL_WINDOW_BYTES
    for now in range(51, 55):
        window.record(INLINE_LIMIT, now)
    assert link.initial_window(54) == INLINE_LIMIT // 2


def test_concurrent_sends_of_one_blob_agree_on_its_chunk_size(source: Path, tmp_path: Path) -> None:
    """The second send overtakes the first, after the link has become fast."""
    transport = MemoryTransport(limit=BROKER_LIMIT)
    lists = [tmp_path / "one", tmp_path / "two"]
    publisher = FilePublisher(transport, lambda: lists)

    def overtake(_topics: object) -> None:
        transport.has_fast_uplink = True
        publisher.send(source, "to", "p1", lists[1], 60, large_chunks=True)

    publisher.send(source, "to", "p1", lists[0], 60, overtake, large_chunks=True)
    assert read_blob_list(lists[0]) == read_blob_list(lists[1])


def test_a_send_survives_the_removal_of_another_task(source: Path, tmp_path: Path) -> None:
    """A task's folder can vanish while the blob lists are enumerated."""
    transport = MemoryTransport()
    publisher = FilePublisher(transport, (tmp_path / "removed").iterdir)
    publisher.send(source, "to", "p1", tmp_path / "offered", 60, large_chunks=True)
    assert transport.sent[-1].topic == "to"


def test_a_fast_link_subscribes_to_at_most_16_small_chunks(
    session: MemorySession, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its window would hold thousands (BLOB-005)."""
    source.write_bytes(bytes(64 * 1024))
    manifest = build_manifest("owner", source, chunk_bytes=1024)
    publish_all(session, blob_messages(manifest, source), 1)
    session.downlink.record(1e9, time.monotonic())
    counts, subscribe = [], session.subscribe

    def record(topics: Sequence[str], handler: Handler) -> None:
        subscribe(topics, handler)
        counts.append(len(session._filters))

    monkeypatch.setattr(session, "subscribe", record)
    RetainedFetcher(session).fetch_bytes(manifest, 1)
    assert max(counts) == 16
