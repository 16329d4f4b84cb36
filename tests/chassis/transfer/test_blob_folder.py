"""Blobs that services of one machine hand to each other: sooner, and no less verified."""

import io
import os
import stat
from pathlib import Path

import pytest
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.transfer.blobs import BlobFolder, blob_messages, build_manifest, manifest_message
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.file_publisher import FilePublisher
from roost.wire.blob import CHUNK_BYTES, INLINE_LIMIT, Manifest

from tests.support.memory_broker import MemoryBroker, MemoryTransport
from tests.support.platforms import linux_only

SIZES = [1, CHUNK_BYTES, 2 * CHUNK_BYTES + 7]


@pytest.fixture
def folder(tmp_path: Path) -> BlobFolder:
    """Return a folder that is not there yet."""
    return BlobFolder(tmp_path / "blobs")


def blob(place: Path, size: int) -> tuple[Path, Manifest]:
    """Write a file of random bytes."""
    file = place / "file"
    file.write_bytes(os.urandom(size))
    return file, build_manifest("owner-1", file)


def fetched(folder: BlobFolder, broker: MemoryBroker, manifest: Manifest, into: Path) -> bytes:
    """Return what a reader of this machine gets, to a file and to memory."""
    session = broker.session()
    session.start()
    fetcher = RetainedFetcher(session, folder)
    fetcher.fetch_blob(manifest, 0.05, into)
    assert fetcher.fetch_bytes(manifest, 0.05) == into.read_bytes()
    return into.read_bytes()


@pytest.mark.parametrize("size", SIZES)
def test_local_blob_is_read_without_the_broker(
    folder: BlobFolder, tmp_path: Path, size: int
) -> None:
    """BLOB-015."""
    file, manifest = blob(tmp_path, size)
    folder.put(manifest, file)
    folder.put(manifest, file)  # as after a restart
    assert fetched(folder, MemoryBroker(), manifest, tmp_path / "copy") == file.read_bytes()
    assert stat.S_IMODE((tmp_path / "blobs").stat().st_mode) == 0o700
    folder.remove(manifest)
    with pytest.raises(FetchTimeoutError):
        fetched(folder, MemoryBroker(), manifest, tmp_path / "copy")


@pytest.mark.parametrize("harm", ["changed", "cut off", "longer", "empty"])
def test_corrupt_local_blob_is_fetched_from_the_broker(
    folder: BlobFolder, tmp_path: Path, harm: str
) -> None:
    """The folder holds a link, so the original writer can still change the bytes (BLOB-015)."""
    file, manifest = blob(tmp_path, 2 * CHUNK_BYTES)
    whole, broker = file.read_bytes(), MemoryBroker()
    session = broker.session()
    session.start()
    publish_all(session, blob_messages(manifest, file), 1)
    folder.put(manifest, file)
    harmed = {
        "changed": whole[:-1] + bytes([whole[-1] ^ 1]),
        "cut off": whole[:CHUNK_BYTES],
        "longer": whole + b"x",
        "empty": b"",
    }
    file.write_bytes(harmed[harm])
    assert fetched(folder, broker, manifest, tmp_path / "copy") == whole


@linux_only
def test_output_is_available_locally_until_withdrawn(folder: BlobFolder, tmp_path: Path) -> None:
    """The file is offered by descriptor, because its path may have been replaced."""
    file = blob(tmp_path, INLINE_LIMIT + 1)[0]
    manifest = build_manifest("owner-1", file, chunk_bytes=folder.chunk_size(None))
    listed, transport = tmp_path / "offered", MemoryTransport()
    offers = FilePublisher(transport, lambda: [listed], folder)
    with file.open("rb") as opened:
        source = Path(f"/proc/self/fd/{opened.fileno()}")
        offers.send(source, "outputs/x", manifest.owner, listed, 60)
    content = io.BytesIO()
    assert folder.copy(manifest, content)
    assert content.getvalue() == file.read_bytes()
    names = [each.topic.rpartition("/")[2] for each in transport.sent]
    assert names == ["x", "0", "1", "manifest"], "nobody here waits for the chunks (BLOB-016)"
    offers.withdraw([listed])
    assert not folder.copy(manifest, io.BytesIO())


def test_missing_or_unusable_folder_provides_no_local_copy(tmp_path: Path) -> None:
    file, manifest = blob(tmp_path, 1)
    for folder in (BlobFolder(), BlobFolder(file / "no folder")):
        folder.put(manifest, file)
        assert not folder.copy(manifest, io.BytesIO())
        folder.remove(manifest)


def test_blob_is_linked_only_if_intact(folder: BlobFolder, tmp_path: Path) -> None:
    """The link survives removal of the blob."""
    source, manifest = blob(tmp_path, 1000)
    content, into = source.read_bytes(), tmp_path / "linked"
    assert not folder.link(manifest, into)
    folder.put(manifest, source)
    source.write_bytes(content[::-1])
    assert (folder.link(manifest, into), into.exists()) == (False, False)
    source.write_bytes(content)
    assert folder.link(manifest, into)
    folder.remove(manifest)
    source.unlink()
    assert into.read_bytes() == content


@pytest.mark.parametrize("trusted", [False, True])
def test_a_file_that_a_program_may_still_write_is_copied(
    folder: BlobFolder, tmp_path: Path, *, trusted: bool
) -> None:
    """A write after the verification cannot reach the reader's file (BLOB-015)."""
    source, manifest = blob(tmp_path, 1000)
    content, into = source.read_bytes(), tmp_path / "spooled"
    folder.put(manifest, source, trusted=trusted)
    RetainedFetcher(MemoryBroker().session(), folder).fetch_blob(manifest, 0.05, into, link=True)
    if trusted:
        assert into.samefile(source)
        return
    with source.open("r+b") as kept_open:
        kept_open.write(b"altered")
    assert into.read_bytes() == content


def test_the_cached_input_is_deleted_before_the_next_download(tmp_path: Path) -> None:
    """A device then needs space for one input, not two (BLOB-017)."""
    session = MemoryBroker().session()
    session.start()
    fetcher, cache, cached = RetainedFetcher(session), tmp_path / "cache", []
    fetcher.last = BlobFolder(cache)
    for name in ("first", "second"):
        file, manifest = blob(tmp_path, 1000)
        announcement = manifest_message("model", manifest, retain=True)
        publish_all(session, [*blob_messages(manifest, file), announcement], 1)
        fetcher.fetch_payload(
            "model", 1, tmp_path / name, progress=lambda *_: cached.extend(cache.iterdir())
        )
    assert cached == []
    assert [entry.read_bytes() for entry in cache.iterdir()] == [file.read_bytes()]
