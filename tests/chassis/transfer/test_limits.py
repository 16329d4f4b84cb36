"""The bounds on a transfer: the window, partial files, the owner's queues, and digests."""

import os
import queue
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import (
    CorruptBlobError,
    FetchTimeoutError,
    InsufficientSpaceError,
    UnsupportedDigestError,
)
from roost.chassis.ports import PublishCallback
from roost.chassis.transfer import hashing
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.pacing import HORIZON_S, MAX_WINDOW_BYTES, MIN_WINDOW_BYTES, Window
from roost.chassis.transfer.partial_files import PartialFiles
from roost.chassis.transfer.server import MAX_IN_FLIGHT, MAX_QUEUED_PER_READER, BlobServer
from roost.wire.blob import BLOB_REQUEST, MAX_RANGE_BYTES, BlobRequest, Manifest
from roost.wire.refusal import RejectedError

from tests.support.memory_broker import MemoryBroker, MemorySession
from tests.support.waiting import DEADLINE_S

FETCH_TIMEOUT_S = 20.0


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Return a small file."""
    (tmp_path / "blob").write_bytes(b"0123456789" * 100)
    return tmp_path / "blob"


@pytest.fixture
def session() -> MemorySession:
    """Return a connected session."""
    session = MemoryBroker().session()
    session.start()
    return session


@pytest.mark.parametrize(
    ("bytes_per_s", "expected"),
    [(25_000, MIN_WINDOW_BYTES + 50_000), (12_500_000, MAX_WINDOW_BYTES)],
)
def test_window_size_adapts_to_link_throughput(bytes_per_s: int, expected: int) -> None:
    """The window holds two seconds of data and shrinks when nothing arrives (BLOB-028)."""
    window = Window(0.0)
    for tick in range(100):
        window.record(bytes_per_s // 10, tick / 10)
    assert window.size(9.95) == expected
    assert window.size(10 + HORIZON_S) == MIN_WINDOW_BYTES


def interrupt(partials: PartialFiles, folder: Path, digit: int, size: int) -> None:
    """Leave a partial file of the given size, written ``10 - digit`` seconds ago."""
    manifest = Manifest(owner="o", sha256=str(digit) * 64, size=size + 1)

    def download() -> None:
        with partials.open(manifest, folder / "copy") as file:
            file.write(bytes(size))
            file.flush()
            written_at = os.fstat(file.fileno()).st_mtime - 10 + digit
            os.utime(file.fileno(), (written_at, written_at))
            raise FetchTimeoutError

    with pytest.raises(FetchTimeoutError):
        download()


def digits(folder: Path) -> list[int]:
    """Return which of the files that ``interrupt`` wrote remain."""
    return sorted(int(path.name[2]) for path in folder.glob("*.partial"))


def test_partial_files_are_bounded_in_bytes_and_age(tmp_path: Path) -> None:
    """The newest is kept whatever its size, or a large download could never resume (BLOB-026)."""
    partials = PartialFiles(tmp_path, max_bytes=250)
    for digit in (1, 2, 3):
        interrupt(partials, tmp_path, digit, 100)
    assert digits(tmp_path) == [2, 3]
    interrupt(partials, tmp_path, 4, 1000)
    assert digits(tmp_path) == [4]
    PartialFiles(tmp_path, max_age_s=1).prune()
    assert digits(tmp_path) == []


def test_blob_larger_than_free_space_is_rejected_immediately(
    session: MemorySession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All partial files are kept (BLOB-026)."""
    partials = PartialFiles(tmp_path)
    for digit in (1, 2):
        interrupt(partials, tmp_path, digit, 100)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(free=1000))
    reported: list[Exception] = []
    partials.on_error = reported.append
    for digit in (2, 3):
        manifest = Manifest(owner="o", sha256=str(digit) * 64, size=5100)
        with pytest.raises(InsufficientSpaceError, match=r"needs 5,\d00 bytes, but .* 1,000 free"):
            RetainedFetcher(session, partials=partials).fetch_blob(
                manifest, FETCH_TIMEOUT_S, tmp_path / "x"
            )
    assert digits(tmp_path) == [1, 2]
    assert list(map(type, reported)) == [InsufficientSpaceError] * 2


class UnacknowledgedSession(MemorySession):
    """A session whose publishes wait in a queue for the test to acknowledge them."""

    def __init__(self, broker: MemoryBroker) -> None:
        super().__init__(broker)
        self.pending: queue.SimpleQueue[tuple[Publish, PublishCallback]] = queue.SimpleQueue()

    def publish(self, message: Publish, done: PublishCallback | None = None) -> None:
        """Queue the message and its callback."""
        assert done is not None
        self.pending.put((message, done))


def test_a_flooding_reader_neither_fills_memory_nor_starves_others(file: Path) -> None:
    """Invalid requests are dropped, queues are bounded, and readers take turns (BLOB-022)."""
    session = UnacknowledgedSession(MemoryBroker())
    session.start()
    manifest, server = build_manifest("o", file, on_demand=True), BlobServer(session)
    server.offer(manifest, file)
    valid = BlobRequest(digest=manifest.digest, stream="0" * 16, offset=0, length=10)

    def request(reader: str, payload: bytes) -> None:
        session.deliver(Publish(BLOB_REQUEST.format(reader=reader, owner="o"), payload))

    for change in ({"offset": 1000}, {"offset": -1}, {"length": MAX_RANGE_BYTES + 1},
                   {"length": 0}, {"stream": "#"}, {"digest": "f" * 64}):  # fmt: skip
        request("invalid", valid.model_copy(update=change).encode())
    request("invalid", b"\xff")
    for _ in range(3 * MAX_QUEUED_PER_READER):
        request("greedy", valid.encode())
    in_flight = [session.pending.get(timeout=DEADLINE_S) for _ in range(MAX_IN_FLIGHT)]
    request("modest", valid.encode())
    assert session.pending.empty()
    assert server._queued <= MAX_QUEUED_PER_READER + 1
    assert all(piece.topic.endswith("-greedy") for piece, _ in in_flight)
    for _, done in in_flight[:2]:
        done(None)
    assert any(
        session.pending.get(timeout=DEADLINE_S)[0].topic.endswith("-modest") for _ in range(2)
    )

    session.drop()  # The acknowledgements never arrive.
    session.start()
    request("later", valid.encode())
    while not session.pending.get(timeout=DEADLINE_S)[0].topic.endswith("-later"):
        pass
    assert server._queued == 0
    server.withdraw(manifest)


@pytest.mark.parametrize(
    "fields",
    [
        '"size":1',
        f'"size":1,"blake3":"{"a" * 64}"',
        '"size":1,"v":2',
        f'"size":1,"sha256":"{"a" * 64}","retained":false',
        f'"size":{2**40},"sha256":"{"a" * 64}","chunk_bytes":1024',
    ],
)
def test_a_manifest_that_cannot_be_fetched_or_verified_is_rejected(fields: str) -> None:
    """A manifest needs a digest and a source for its bytes (BLOB-018, BLOB-020)."""
    with pytest.raises(RejectedError, match="malformed"):
        Manifest.decode(f'{{"owner":"o",{fields}}}'.encode())


def test_without_blake3_sha256_is_used(
    session: MemorySession, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a blob without SHA-256 is refused, with the fix (BLOB-018)."""
    both, blake3_only = build_manifest("o", file), build_manifest("o", file, sha256=False)
    publish_all(session, blob_messages(both, file), DEADLINE_S)
    monkeypatch.setattr(hashing, "_load_blake3", lambda: None)
    assert build_manifest("o", file, sha256=False) == both.pinned()
    assert RetainedFetcher(session).fetch_bytes(both, FETCH_TIMEOUT_S) == file.read_bytes()
    with pytest.raises(UnsupportedDigestError, match="pip install blake3"):
        RetainedFetcher(session).fetch_bytes(blake3_only, FETCH_TIMEOUT_S)


def test_a_pinned_blob_is_verified_with_sha256(
    session: MemorySession, file: Path, tmp_path: Path
) -> None:
    """Neither a matching BLAKE3 nor a trusted local file can stand in for it (BLOB-019)."""
    forged = build_manifest("o", file).model_copy(update={"sha256": "a" * 64})
    publish_all(session, blob_messages(forged, file), DEADLINE_S)
    folder = BlobFolder(tmp_path / "blobs")
    folder.put(forged, file, trusted=True)
    fetcher = RetainedFetcher(session, folder)
    with pytest.raises(CorruptBlobError):
        fetcher.fetch_blob(
            fetcher.fetch_manifest("o", "a" * 64, FETCH_TIMEOUT_S),
            FETCH_TIMEOUT_S,
            tmp_path / "x",
            link=True,
        )


def test_only_a_file_marked_as_trusted_is_not_hashed_again(
    session: MemorySession, file: Path, tmp_path: Path
) -> None:
    """The owner's name implies no trust, and a reader gets a link only on request (BLOB-015)."""
    folder, into = BlobFolder(tmp_path / "blobs"), tmp_path / "copy"
    manifest = build_manifest("coordinator", file)
    file.write_bytes(bytes(manifest.size))
    folder.put(manifest, file)
    assert not folder.link(manifest, into)
    folder.put(manifest, file, trusted=True)
    for link in (False, True):
        RetainedFetcher(session, folder).fetch_blob(manifest, FETCH_TIMEOUT_S, into, link=link)
        assert into.samefile(file) is link
    folder.remove(manifest)
    assert list((tmp_path / "blobs").iterdir()) == []
