"""A reader that has cached a blob's stable part downloads only the rest."""

import os
import random

import pytest
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.transfer import fetcher, stable_parts
from roost.chassis.transfer.blobs import blob_messages, build_manifest, manifest_message
from roost.chassis.transfer.server import BlobServer
from roost.chassis.transfer.stable_parts import StablePartCache, assemble, hash_ranges
from roost.wire.blob import PIECE_HEADER, Manifest, PayloadManifest, StablePart

from tests.support.waiting import DEADLINE_S

from .test_on_demand import FaultyBroker

FETCH_TIMEOUT_S = 20.0
FIRST, SECOND = random.Random(1).randbytes(300_000), random.Random(2).randbytes(5000)


class Versions:
    """An owner that publishes similar blobs, and a reader that counts the bytes of its pieces."""

    def __init__(self, folder):
        broker, self.folder, self.pieces = FaultyBroker(), folder, []
        broker.fault = lambda piece: self.pieces.append(bytes(piece.payload)) or [piece]
        self.owner, reader = broker.session(), broker.session()
        self.owner.start()
        reader.start()
        self.server, self.fetcher = BlobServer(self.owner), fetcher.RetainedFetcher(reader)
        self.fetcher.stable_parts = StablePartCache(folder / "parts")

    def transfer(self, label, *, retained=False, served=True, timeout_s=FETCH_TIMEOUT_S):
        """Publish and fetch a blob that has a label three times; return the bytes sent."""
        source, size = self.folder / "source", len(label)
        source.write_bytes(label + FIRST + label + SECOND + label)
        ranges = ((2 * size + len(FIRST), len(SECOND)), (size, len(FIRST)))
        plain = build_manifest("owner", source, on_demand=True, retained=retained)
        stable = StablePart(sha256=hash_ranges(source, ranges), ranges=ranges)
        message = manifest_message("t", PayloadManifest(**dict(plain), stable=stable), retain=True)
        assert Manifest.decode(message.payload) == plain
        fetcher.publish_all(self.owner, [*blob_messages(plain, source), message], DEADLINE_S)
        if served:
            self.server.offer(plain, source)
        self.pieces.clear()
        self.fetcher.fetch_payload("t", timeout_s, self.folder / "copy")
        self.server.withdraw(plain)
        assert (self.folder / "copy").read_bytes() == source.read_bytes()
        return sum(len(piece) - PIECE_HEADER.size for piece in set(self.pieces))


@pytest.fixture
def versions(tmp_path):
    versions = Versions(tmp_path)
    assert versions.transfer(b"first") > len(FIRST)
    return versions


@pytest.mark.parametrize("retained", [False, True])
def test_only_the_rest_is_downloaded(versions, retained):
    """BLOB-030."""
    assert versions.transfer(b"the second", retained=retained) == 30
    assert versions.transfer(b"") == 0


@pytest.mark.parametrize("content", [b"", SECOND, FIRST + SECOND], ids=len)
def test_damaged_part_is_replaced(versions, tmp_path, content):
    """BLOB-031."""
    [part] = (tmp_path / "parts").iterdir()
    part.write_bytes(content)
    assert versions.transfer(b"second") > len(FIRST)
    assert versions.transfer(b"third") == 15


def test_retained_chunks_replace_an_offline_owner(versions, monkeypatch):
    monkeypatch.setattr(fetcher, "REST_TIMEOUT_S", 0.01)
    versions.transfer(b"second", retained=True, served=False)
    with pytest.raises(FetchTimeoutError):
        versions.transfer(b"third", served=False, timeout_s=0.01)


def test_assembly_resumes_at_any_offset(tmp_path):
    blob, part = b"0123456789", StablePart(sha256="0" * 64, ranges=((6, 3), (1, 2), (3, 1)))
    (tmp_path / "part").write_bytes(b"678123")
    with (tmp_path / "part").open("rb") as cached:
        for offset in range(len(blob)):
            pieces = assemble(part, cached, len(blob), lambda a, b: [blob[a:b]], offset)
            assert b"".join(pieces) == blob[offset:]


def test_cache_is_verified_and_bounded(tmp_path, monkeypatch):
    """BLOB-032."""
    monkeypatch.setattr(stable_parts, "MAX_CACHE_BYTES", 100)
    cache, blob = StablePartCache(tmp_path / "parts"), tmp_path / "blob"
    blob.write_bytes(SECOND)

    def add(size, sha256=None):
        ranges = ((0, size),)
        cache.add(StablePart(sha256=sha256 or hash_ranges(blob, ranges), ranges=ranges), blob)
        for path in cache.folder.iterdir():
            os.utime(path, (0, path.stat().st_size))
        return sorted(path.stat().st_size for path in cache.folder.iterdir())

    assert add(9, "0" * 64) == []
    assert [add(size) for size in range(1, 7)][-1] == [3, 4, 5, 6]
    assert add(90) == add(101) == [6, 90]
