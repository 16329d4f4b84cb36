"""Blobs and retained topics: fetched by exact topic, verified, whole or absent."""

import dataclasses
import os
import random
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import BrokerRejectedError, CorruptBlobError, FetchTimeoutError
from roost.chassis.mqtt.session import Session
from roost.chassis.settings import BrokerSettings
from roost.chassis.transfer.blobs import (
    BlobFolder,
    blob_messages,
    build_manifest,
    clear_blob_messages,
    manifest_message,
)
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.chassis.transfer.hashing import BlobHasher
from roost.wire.blob import CHUNK_BYTES, MANIFEST_CONTENT_TYPE
from roost.wire.refusal import RejectedError

from tests.support.memory_broker import MemoryBroker
from tests.support.waiting import DEADLINE_S

FETCH_TIMEOUT_S = 60.0
SIZES = [0, 1, CHUNK_BYTES, 20 * CHUNK_BYTES + 7]


@pytest.fixture
def memory() -> MemoryBroker:
    """Return a broker in memory."""
    return MemoryBroker()


def blob(folder: Path, size: int) -> Path:
    """Write a file of random bytes."""
    path = folder / "blob"
    path.write_bytes(random.Random(size).randbytes(size))
    return path


@pytest.mark.parametrize("size", SIZES)
def test_blob_of_any_size_arrives_intact(memory: MemoryBroker, tmp_path: Path, size: int) -> None:
    """BLOB-003."""
    session = memory.session()
    session.start()
    path = blob(tmp_path, size)
    manifest = build_manifest("owner-1", path)
    publish_all(session, blob_messages(manifest, path), 1)
    fetcher = RetainedFetcher(session)
    fetched = fetcher.fetch_manifest("owner-1", manifest.sha256, 1)
    assert fetched == manifest.pinned()
    fetcher.fetch_blob(fetched, 1, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == path.read_bytes()
    assert sorted(p.name for p in tmp_path.iterdir()) == ["blob", "copy"]
    assert session._filters == {}


def test_withdrawing_clears_every_topic(memory: MemoryBroker, tmp_path: Path) -> None:
    """Nothing of a withdrawn blob stays on the broker (BLOB-006)."""
    session = memory.session()
    session.start()
    path = blob(tmp_path, 3 * CHUNK_BYTES)
    manifest = build_manifest("owner-1", path)
    publish_all(session, blob_messages(manifest, path), 1)
    assert len(memory.retained) == 4
    publish_all(session, clear_blob_messages(manifest), 1)
    assert memory.retained == {}


def test_corrupt_chunk_raises_and_leaves_no_file(memory: MemoryBroker, tmp_path: Path) -> None:
    """BLOB-005."""
    session = memory.session()
    session.start()
    path = blob(tmp_path, 2 * CHUNK_BYTES)
    manifest = build_manifest("owner-1", path)
    messages = list(blob_messages(manifest, path))
    messages[1] = dataclasses.replace(messages[1], payload=os.urandom(CHUNK_BYTES))
    publish_all(session, messages, 1)
    with pytest.raises(CorruptBlobError, match=manifest.sha256):
        RetainedFetcher(session).fetch_blob(manifest, 1, tmp_path / "copy")
    assert [p.name for p in tmp_path.iterdir()] == ["blob"]


def test_missing_chunk_times_out_with_its_index(memory: MemoryBroker, tmp_path: Path) -> None:
    """BLOB-005."""
    session = memory.session()
    session.start()
    path = blob(tmp_path, 2 * CHUNK_BYTES)
    manifest = build_manifest("owner-1", path)
    messages = list(blob_messages(manifest, path))
    publish_all(session, [messages[0]], 1)
    with pytest.raises(FetchTimeoutError, match=r"timed out after .* waiting for .*/1$"):
        RetainedFetcher(session).fetch_blob(manifest, 0.05, tmp_path / "copy")


def test_fetch_payload_handles_inline_and_blob_payloads(
    memory: MemoryBroker, tmp_path: Path
) -> None:
    """A reader need not know how large a payload is (BLOB-002)."""
    session = memory.session()
    session.start()
    fetcher = RetainedFetcher(session)
    session.publish(Publish("small", b"abc", retain=True))
    assert fetcher.fetch_payload("small", 1, tmp_path / "small").payload == b"abc"
    assert (tmp_path / "small").read_bytes() == b"abc"
    path = blob(tmp_path, 2 * CHUNK_BYTES)
    manifest = build_manifest("owner-1", path)
    publish_all(session, blob_messages(manifest, path), 1)
    session.publish(manifest_message("large", manifest, retain=True))
    got = fetcher.fetch_payload("large", 1, tmp_path / "large")
    assert got.content_type == MANIFEST_CONTENT_TYPE
    assert (tmp_path / "large").read_bytes() == path.read_bytes()
    forged = Publish("forged", b"{}", retain=True, content_type=MANIFEST_CONTENT_TYPE)
    session.publish(forged)
    with pytest.raises(RejectedError):
        fetcher.fetch_payload("forged", 1, tmp_path / "forged")
    with pytest.raises(FetchTimeoutError, match="waiting for a message on absent"):
        fetcher.fetch_topic("absent", 0.05)


def test_only_the_latest_payload_is_cached(memory: MemoryBroker, tmp_path: Path) -> None:
    """BLOB-017."""
    session = memory.session()
    session.start()
    fetcher = RetainedFetcher(session)
    fetcher.last = BlobFolder(tmp_path / "last")
    whole = {}
    for size in (2 * CHUNK_BYTES, 3 * CHUNK_BYTES):
        path = blob(tmp_path, size)
        manifest, whole[size] = build_manifest("owner-1", path), path.read_bytes()
        publish_all(session, blob_messages(manifest, path), 1)
        session.publish(manifest_message(f"t/{size}", manifest, retain=True))
        fetcher.fetch_payload(f"t/{size}", 1, tmp_path / "first")
        publish_all(session, clear_blob_messages(manifest), 1)
        (tmp_path / "first").unlink()
    fetcher.fetch_payload(f"t/{size}", 0.05, tmp_path / "again")
    assert (tmp_path / "again").read_bytes() == whole[size]
    with pytest.raises(FetchTimeoutError):
        fetcher.fetch_payload(f"t/{2 * CHUNK_BYTES}", 0.05, tmp_path / "older")


@pytest.fixture
def real(broker) -> Iterator[Session]:
    """Return a session on a real mosquitto."""
    session = Session(BrokerSettings(broker=broker.url), "one", rng=random.Random(1), clean=True)
    session.start()
    assert session.wait_connected(DEADLINE_S)
    yield session
    session.stop()


def test_concurrent_fetches_of_a_blob_succeed_on_a_real_broker(
    real: Session, tmp_path: Path
) -> None:
    path = blob(tmp_path, 20 * CHUNK_BYTES + 7)
    manifest = build_manifest("owner-1", path)
    publish_all(real, blob_messages(manifest, path), DEADLINE_S)
    fetcher = RetainedFetcher(real)
    threads = [
        threading.Thread(
            target=fetcher.fetch_blob, args=(manifest, FETCH_TIMEOUT_S, tmp_path / f"copy-{n}")
        )
        for n in range(4)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(DEADLINE_S)
    for n in range(4):
        assert (tmp_path / f"copy-{n}").read_bytes() == path.read_bytes()


def test_oversized_message_is_rejected_without_disconnecting(real: Session) -> None:
    """The broker announces its packet limit in CONNACK (WIRE-019)."""
    with pytest.raises(BrokerRejectedError, match="the broker allows 4194304"):
        publish_all(real, [Publish("big", bytes(4_194_304))], DEADLINE_S)
    publish_all(real, [Publish("fits", bytes(4_194_304 - 1024))], DEADLINE_S)
    assert real.generation == 1


def test_retained_topics_omits_topics_without_a_message(memory: MemoryBroker) -> None:
    """All empty topics share a single timeout."""
    session = memory.session()
    session.start()
    memory.route(Publish("a", b"1", retain=True))
    memory.route(Publish("c", b"1", retain=True))
    assert RetainedFetcher(session).retained_topics(["a", "b", "c", "d"], 0.05) == {"a", "c"}


@pytest.mark.parametrize("first", [0, 1])
def test_concurrent_fetches_of_a_topic_leave_no_subscription(
    memory: MemoryBroker, first: int
) -> None:
    """Regression: the broker resent a device's models on every connect."""
    session = memory.session()
    session.start()
    fetcher = RetainedFetcher(session)
    tasks = [fetcher.until(lambda: False), fetcher.until(lambda: False)]
    opened = [each._open(["model", "chunk"]) for each in tasks]
    tasks[first]._close(opened[first])
    memory.route(Publish("model", b"1"))
    assert opened[1 - first].take("model", 0).payload == b"1"
    tasks[1 - first]._close(opened[1 - first])
    assert session._filters == {}


def test_one_large_update_gives_the_same_digests_as_many_small_ones(tmp_path: Path) -> None:
    """A large update computes each digest on its own thread."""
    content, file = random.Random(1).randbytes(3_000_000), tmp_path / "file"
    file.write_bytes(content)
    hasher = BlobHasher()
    hasher.update(content[:-1])
    hasher.update(content[-1:])
    assert hasher.manifest("owner") == build_manifest("owner", file)
