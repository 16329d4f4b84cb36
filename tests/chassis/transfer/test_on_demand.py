"""On-demand blobs over an in-memory broker that loses, repeats and reorders pieces."""

import random
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import CorruptBlobError, FetchTimeoutError
from roost.chassis.transfer import fetcher as fetcher_module
from roost.chassis.transfer import requester
from roost.chassis.transfer.blobs import blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.chassis.transfer.pacing import MAX_WINDOW_BYTES, Window
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import BlobServer, _read_piece
from roost.wire.blob import (
    BLOB_CHUNK,
    BLOB_PIECE,
    BLOB_REQUEST,
    CHUNK_BYTES,
    MAX_PIECE_BYTES,
    PIECE_HEADER,
    BlobRequest,
    Manifest,
)

from tests.support.memory_broker import MemoryBroker, MemoryTransport
from tests.support.waiting import DEADLINE_S

SIZE = 5 * CHUNK_BYTES + 7
CONTENT = random.Random(1).randbytes(SIZE)
FETCH_TIMEOUT_S = 20.0


class FaultyBroker(MemoryBroker):
    """A broker that passes each piece through a function, which returns what to deliver."""

    fault: Callable[[Publish], list[Publish]] = staticmethod(lambda piece: [piece])

    def route(self, message: Publish) -> None:
        """Deliver a message, applying the fault to pieces."""
        for delivered in self.fault(message) if BLOB_PIECE.match(message.topic) else [message]:
            super().route(delivered)


class Link:
    """An owner that offers one blob, and a reader with a folder for partial files."""

    def __init__(self, folder: Path) -> None:
        self.broker = FaultyBroker()
        self.owner, self.reader = self.broker.session(), self.broker.session()
        self.owner.start()
        self.reader.start()
        self.source, self.into, self.partials = folder / "source", folder / "copy", folder / "parts"
        self.source.write_bytes(CONTENT)
        self.manifest = build_manifest("owner", self.source, on_demand=True, retained=False)
        self.server = BlobServer(self.owner)
        self.server.offer(self.manifest, self.source)

    def fetcher(self) -> RetainedFetcher:
        """Return a new fetcher, as after a restart."""
        return RetainedFetcher(self.reader, reader="reader", partials=PartialFiles(self.partials))

    def fetch(self, manifest: Manifest | None = None) -> None:
        """Fetch the blob and check its content."""
        self.fetcher().fetch_blob(manifest or self.manifest, FETCH_TIMEOUT_S, self.into)
        assert self.into.read_bytes() == CONTENT

    def interrupt(self, manifest: Manifest) -> Path:
        """Cancel a fetch halfway, and return its partial file."""
        done = [0]
        fetcher = self.fetcher().until(lambda: done[-1] > SIZE // 2)
        with pytest.raises(FetchTimeoutError, match="cancelled"):
            fetcher.fetch_blob(
                manifest, FETCH_TIMEOUT_S, self.into, progress=lambda n, _: done.append(n)
            )
        (partial,) = self.partials.iterdir()
        assert partial.read_bytes() == CONTENT[: done[-1]]
        self.broker.published.clear()
        return partial

    def requests(self) -> list[BlobRequest]:
        """Return the requests that were published."""
        sent = self.broker.published
        return [BlobRequest.decode(m.payload) for m in sent if BLOB_REQUEST.match(m.topic)]

    def retain(self, *, on_demand: bool, chunks: int | None = None) -> Manifest:
        """Retain the blob's first chunks, or all of them, and return a manifest that says so."""
        manifest = build_manifest("owner", self.source, on_demand=on_demand)
        publish_all(self.owner, list(blob_messages(manifest, self.source))[:chunks], DEADLINE_S)
        return manifest


@pytest.fixture
def link(tmp_path: Path) -> Iterator[Link]:
    """Return an owner and a reader."""
    link = Link(tmp_path)
    yield link
    link.server.withdraw(link.manifest)


@pytest.fixture
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the waits before a reader requests again."""
    for name in ("RETRY_S", "MAX_RETRY_S", "_POLL_S"):
        monkeypatch.setattr(requester, name, 0.01)
    monkeypatch.setattr(fetcher_module, "FALLBACK_S", 0.01)


def test_a_blob_is_served_without_retaining_anything(link: Link) -> None:
    """Each byte is requested once, and nothing is left behind (BLOB-020, BLOB-021)."""
    link.fetch()
    assert sum(request.length for request in link.requests()) == SIZE
    assert link.broker.retained == {}
    assert link.reader._filters == {}
    assert list(link.partials.iterdir()) == []


@pytest.mark.usefixtures("quick_retries")
@pytest.mark.parametrize("seed", range(5))
def test_lost_repeated_and_reordered_pieces_are_tolerated(link: Link, seed: int) -> None:
    """The reader requests again from the first missing byte (BLOB-024)."""
    rng, held = random.Random(seed), list[Publish]()

    def fault(piece: Publish) -> list[Publish]:
        held.extend([piece] * rng.choice([0, 1, 1, 1, 2]))
        rng.shuffle(held)
        return [held.pop() for _ in range(rng.randint(0, len(held)))]

    link.broker.fault = fault
    link.fetch()


def test_malformed_pieces_are_ignored(link: Link) -> None:
    """Pieces without data or beyond the blob's end change nothing (BLOB-024)."""
    junk = [b"", b"abc", PIECE_HEADER.pack(0), PIECE_HEADER.pack(2**64 - 1) + b"x"]
    junk.append(PIECE_HEADER.pack(0) + bytes(SIZE + 1))
    link.broker.fault = lambda piece: [*(Publish(piece.topic, data) for data in junk), piece]
    link.fetch()


def test_corrupt_piece_fails_verification_and_leaves_no_file(link: Link) -> None:
    """BLOB-018."""
    link.source.write_bytes(bytes(1) + CONTENT[:-1])
    with pytest.raises(CorruptBlobError, match="does not match its digest"):
        link.fetch()
    assert not link.into.exists()
    assert list(link.partials.iterdir()) == []


def test_requests_resume_at_the_first_missing_byte(link: Link) -> None:
    """A new process continues a partial file, even one that ends in mid-piece (BLOB-026)."""
    partial = link.interrupt(link.manifest)
    partial.write_bytes(CONTENT[:300_001])
    link.fetch()
    assert link.requests()[0].offset == 300_001


def test_retained_chunks_resume_at_the_first_missing_chunk(link: Link) -> None:
    """The chunks that the partial file holds are not needed again (BLOB-026)."""
    manifest = link.retain(on_demand=False)
    link.interrupt(manifest).write_bytes(CONTENT[: CHUNK_BYTES + 5])
    del link.broker.retained[BLOB_CHUNK.format(owner="owner", sha256=manifest.digest, n=0)]
    link.fetch(manifest)


@pytest.mark.parametrize("size", [1000, SIZE, SIZE + 1])
def test_a_corrupt_partial_file_is_downloaded_again(link: Link, size: int) -> None:
    """A power loss can leave zeros in it (BLOB-026)."""
    link.interrupt(link.manifest).write_bytes(bytes(size))
    link.fetch()


@pytest.mark.usefixtures("quick_retries")
def test_missing_chunks_are_requested(link: Link) -> None:
    """The reader uses the retained chunks that exist, then asks the owner (BLOB-025)."""
    link.fetch(link.retain(on_demand=True, chunks=2))
    assert link.requests()[0].offset == 2 * CHUNK_BYTES


def test_concurrent_fetches_of_one_blob_do_not_interfere(link: Link, tmp_path: Path) -> None:
    """The fetches share a name, a session and a folder of partial files (BLOB-021)."""
    together, fetcher = threading.Barrier(3), link.fetcher()

    def fetch(name: str) -> bytes:
        def progress(done: int, _total: int) -> None:
            if done == SIZE:
                together.wait(DEADLINE_S)

        fetcher.fetch_blob(link.manifest, FETCH_TIMEOUT_S, tmp_path / name, progress=progress)
        return (tmp_path / name).read_bytes()

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(fetch, "abc")) == [CONTENT] * 3
    assert len({request.stream for request in link.requests()}) == 3


def test_a_client_reuses_its_stream_and_shares_it_with_no_other(link: Link) -> None:
    """A resumed download thus removes the subscription that a killed one left (BLOB-021)."""

    def fetch_stream() -> str:
        link.fetch()
        return link.requests()[-1].stream

    first = fetch_stream()
    assert fetch_stream() == first
    link.reader = link.broker.session()
    link.reader.start()
    assert fetch_stream() != first


def test_pieces_fit_the_brokers_packet_limit(link: Link) -> None:
    """The owner splits a request that would exceed it (BLOB-022)."""
    link.owner.max_packet_bytes = 5000
    link.fetch()
    assert not any(map(link.owner.too_large, link.broker.published))


def test_a_withdrawn_blob_times_out_naming_its_owner(link: Link) -> None:
    """The owner answers only for blobs that it offers (BLOB-022, BLOB-013)."""
    link.server.withdraw(link.manifest)
    with pytest.raises(FetchTimeoutError, match=r"byte 0 of .*check that owner is online"):
        link.fetcher().fetch_blob(link.manifest, 0.02, link.into)
    assert link.owner._filters == {}


def test_a_prefix_needs_only_the_first_window(link: Link) -> None:
    """A reader can look at a header without downloading the rest."""
    assert link.fetcher().fetch_prefix(link.manifest, 100, FETCH_TIMEOUT_S) == CONTENT[:100]
    assert sum(request.length for request in link.requests()) < SIZE // 4


def test_a_published_file_is_served_across_a_restart(link: Link, tmp_path: Path) -> None:
    """The file is served until the last list that references it is withdrawn (BLOB-027)."""
    link.server.withdraw(link.manifest)
    transport, lists = MemoryTransport(), [tmp_path / "first", tmp_path / "second"]
    before = FilePublisher(transport, lambda: lists, server=link.server, on_demand_above=0)
    for listed in lists:
        before.send(link.source, "outputs/x", "owner", listed, 60, on_demand=True)
    manifest = Manifest.decode(transport.sent[-1].payload)
    assert (manifest.v, manifest.sha256, manifest.retained) == (2, None, False)
    assert len(transport.sent) == 4
    link.source.unlink()
    link.server.withdraw(manifest)

    after = FilePublisher(transport, lambda: lists, server=link.server)
    after.resume()
    after.withdraw([lists.pop()])
    link.fetch(manifest)
    after.withdraw([lists.pop()])
    assert link.server.offered() == []
    assert list(tmp_path.glob(".*")) == []


def test_a_request_on_a_local_link_covers_two_pieces(
    link: Link, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The owner splits the answer, which halves the requests (BLOB-022)."""
    content, lengths, sizes = random.Random(2).randbytes(4 * MAX_PIECE_BYTES + 5), [], []
    link.source.write_bytes(content)
    manifest = build_manifest("owner", link.source, on_demand=True, retained=False)
    route = link.broker.route

    def record(message: Publish) -> None:
        if BLOB_REQUEST.match(message.topic):
            lengths.append(BlobRequest.decode(message.payload).length)
        elif BLOB_PIECE.match(message.topic):
            sizes.append(len(message.payload) - PIECE_HEADER.size)
        route(message)

    monkeypatch.setattr(link.broker, "route", record)
    monkeypatch.setattr(requester, "RETRY_S", FETCH_TIMEOUT_S)
    monkeypatch.setattr(Window, "is_local", True)
    monkeypatch.setattr(Window, "size", lambda *_: MAX_WINDOW_BYTES)
    link.server.offer(manifest, link.source)
    try:
        assert link.fetcher().fetch_bytes(manifest, FETCH_TIMEOUT_S) == content
    finally:
        link.server.withdraw(manifest)
    assert lengths == [2 * MAX_PIECE_BYTES, 2 * MAX_PIECE_BYTES, 5]
    assert sizes == [*[MAX_PIECE_BYTES] * 4, 5]


def test_a_truncated_file_is_not_padded_with_zeros(link: Link) -> None:
    """A piece is read into a buffer of the full length."""
    with pytest.raises(OSError, match="shorter than its manifest"):
        _read_piece(link.source, SIZE - 1, 2)
