"""Blobs whose owner lies: about what they are, how many there are, and when they come."""

import dataclasses
import hashlib
import itertools
import tracemalloc
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.errors import CorruptBlobError, FetchTimeoutError
from roost.chassis.transfer import fetcher
from roost.chassis.transfer.blobs import blob_messages, build_manifest, manifest_message
from roost.chassis.transfer.fetcher import MAX_CHUNKS_AHEAD, RetainedFetcher, publish_all
from roost.chassis.transfer.transport import MqttTransport
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.proplet.adapters.images.store import ImageStore
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError
from roost.wire.blob import BLOB_CHUNK, BLOB_MANIFEST, CHUNK_BYTES, Manifest
from roost.wire.refusal import RejectedError

from tests.support.memory_broker import MemoryBroker, MemorySession

SHA = hashlib.sha256(b"what was asked for").hexdigest()


@pytest.fixture
def session() -> MemorySession:
    """Return a connected session."""
    session = MemoryBroker().session()
    session.start()
    return session


def offered(session: MemorySession, folder: Path, owner: str, size: int) -> Manifest:
    """Publish a blob and return its manifest."""
    path = folder / f"of-{owner}"
    path.write_bytes(bytes(range(256)) * (size // 256) + bytes(size % 256))
    manifest = build_manifest(owner, path)
    publish_all(session, blob_messages(manifest, path), 1)
    return manifest


def test_manifest_of_a_different_blob_is_rejected(session: MemorySession, tmp_path: Path) -> None:
    """Otherwise any program could run under a trusted digest (BLOB-008)."""
    evil = offered(session, tmp_path, "mallory", 3000)
    place = BLOB_MANIFEST.format(owner="operator", sha256=SHA)
    session.publish(manifest_message(place, evil, retain=True))
    with pytest.raises(RejectedError, match="holds the manifest of mallory"):
        RetainedFetcher(session).fetch_manifest("operator", SHA, 1)


def test_image_is_not_cached_under_a_different_digest(
    session: MemorySession, tmp_path: Path
) -> None:
    """BLOB-008, GUEST-003."""
    evil = offered(session, tmp_path, "mallory", 3000)
    place = BLOB_MANIFEST.format(owner="operator", sha256=SHA)
    session.publish(manifest_message(place, evil, retain=True))
    store = images(session, tmp_path)
    with pytest.raises(ImageUnavailableError, match="malformed"):
        store.fetch(f"blob:operator/{SHA}")
    assert list(store.folder.iterdir()) == []


def images(session: Any, folder: Path, max_bytes: int = 100_000) -> ImageStore:
    """Return a proplet's images over this session."""
    transport = MqttTransport(session, RetainedFetcher(session))
    return ImageStore(
        folder / "images", transport, Registry(RegistryOptions(1), max_bytes), 1, max_bytes
    )


def test_oversized_image_is_rejected_before_download(
    session: MemorySession, tmp_path: Path
) -> None:
    """BLOB-009."""
    large = offered(session, tmp_path, "operator", 200_000)
    chunk = BLOB_CHUNK.format(owner="operator", sha256=large.sha256, n=0)
    session.publish(Publish(chunk, b"never looked at", retain=True))
    with pytest.raises(ImageRefusedError, match="200000 bytes, the limit is 100000"):
        images(session, tmp_path).fetch(f"blob:operator/{large.sha256}")


def test_path_traversal_in_a_digest_is_rejected(session: MemorySession, tmp_path: Path) -> None:
    """Regression: a crafted 64-character reference could delete any `*.wasm` file (TASK-060)."""
    (tmp_path / "a").mkdir()
    precious = tmp_path / "precious.wasm"
    precious.write_bytes(b"someone's own")
    store = images(session, tmp_path / "a")
    name = "../../precious"
    reference = "./" * ((64 - len(name)) // 2) + name
    assert len(reference) == 64
    with pytest.raises(ImageRefusedError, match="is not a blob"):
        store.fetch(f"blob:x/{reference}")
    assert precious.read_bytes() == b"someone's own"


@pytest.mark.parametrize("sha256", ["A" * 64, "0" * 63, "0" * 65, "0" * 63 + "\n", "é" * 64])
def test_digest_must_be_64_lowercase_hex_characters(
    session: MemorySession, tmp_path: Path, sha256: str
) -> None:
    """WIRE-003, TASK-060."""
    with pytest.raises(ImageRefusedError, match="is not a blob"):
        images(session, tmp_path).fetch(f"blob:operator/{sha256}")


def test_manifest_with_a_million_chunks_uses_little_memory(
    session: MemorySession, tmp_path: Path
) -> None:
    """Chunk topics are generated lazily (BLOB-011)."""
    lie = Manifest(owner="mallory", sha256=SHA, size=1024**3, chunk_bytes=1024)
    assert lie.chunks == 1024**2
    tracemalloc.start()
    with pytest.raises(FetchTimeoutError):
        RetainedFetcher(session).fetch_blob(lie, 0.01, tmp_path / "copy")
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 2_000_000
    assert session._filters == {}
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "change",
    [
        lambda _chunk: b"",
        lambda chunk: chunk[:-1],
        lambda chunk: chunk + b"x",
        lambda chunk: chunk * 100,
    ],
)
@pytest.mark.parametrize("n", [0, 1])
def test_chunk_of_the_wrong_size_aborts_the_fetch(
    session: MemorySession, tmp_path: Path, change: Callable[[bytes], bytes], n: int
) -> None:
    """Oversized chunks could fill the disk before the digest is checked (BLOB-010)."""
    path = tmp_path / "blob"
    path.write_bytes(bytes(CHUNK_BYTES + 100))
    manifest = build_manifest("owner", path)
    messages = list(blob_messages(manifest, path))
    messages[n] = dataclasses.replace(messages[n], payload=change(messages[n].payload))
    for message in messages:
        if message.payload:
            session.publish(message)
        else:  # an empty retained message would clear the topic
            session.publish(dataclasses.replace(message, payload=b"x"))
    with pytest.raises(CorruptBlobError, match="bytes instead of"):
        RetainedFetcher(session).fetch_blob(manifest, 1, tmp_path / "copy")
    assert [each.name for each in tmp_path.iterdir()] == ["blob"]


def test_replaced_chunk_fails_the_digest_check(session: MemorySession, tmp_path: Path) -> None:
    """BLOB-005."""
    manifest = offered(session, tmp_path, "owner", 3 * CHUNK_BYTES)
    fetcher = RetainedFetcher(session)
    fetcher.fetch_blob(manifest, 1, tmp_path / "first")
    chunk = BLOB_CHUNK.format(owner="owner", sha256=manifest.sha256, n=1)
    session.publish(Publish(chunk, bytes(CHUNK_BYTES), retain=True))
    with pytest.raises(CorruptBlobError, match="does not match its digest"):
        fetcher.fetch_blob(manifest, 1, tmp_path / "second")
    assert not (tmp_path / "second").exists()


class Changing(MemorySession):
    """A session whose owner publishes another manifest while chunks are fetched."""

    def subscribe(self, *args: Any, **more: Any) -> None:
        """Publish another manifest before each subscription but the first."""
        if self._filters or getattr(self, "asked", False):
            other = Manifest(owner="owner", sha256=SHA, size=5)
            super().publish(manifest_message("model", other, retain=True))
        self.asked = True
        super().subscribe(*args, **more)


def test_manifest_change_during_a_fetch_is_ignored(tmp_path: Path) -> None:
    """BLOB-012."""
    broker = MemoryBroker()
    session = Changing(broker)
    broker._sessions.append(session)
    session.start()
    manifest = offered(session, tmp_path, "owner", 20 * CHUNK_BYTES)
    session.publish(manifest_message("model", manifest, retain=True))
    RetainedFetcher(session).fetch_payload("model", 1, tmp_path / "copy")
    assert Manifest.decode(broker.retained["model"].payload).sha256 == SHA
    assert hashlib.sha256((tmp_path / "copy").read_bytes()).hexdigest() == manifest.sha256


class Flooding(MemorySession):
    """A session on which every chunk is followed by junk on its topic, before it is looked at."""

    junk = 0

    def subscribe(self, topic_filters: Any, *args: Any, **more: Any) -> None:
        """Flood each topic as soon as it is subscribed to."""
        super().subscribe(topic_filters, *args, **more)
        for topic in topic_filters:
            for _ in range(1000):
                self.junk += 1
                super().publish(Publish(topic, b"junk"))


def test_fetch_ignores_a_flood_on_chunk_topics(tmp_path: Path) -> None:
    """Only the first message on each topic is used (BLOB-011)."""
    broker = MemoryBroker()
    session = Flooding(broker)
    broker._sessions.append(session)
    session.start()
    manifest = offered(session, tmp_path, "owner", 10 * CHUNK_BYTES)
    fetcher = RetainedFetcher(session)
    fetcher.fetch_blob(manifest, 1, tmp_path / "copy")
    assert session.junk == 10_000
    assert hashlib.sha256((tmp_path / "copy").read_bytes()).hexdigest() == manifest.sha256


class Late(MemorySession):
    """A session on which chunks are published once somebody asks for them."""

    chunks: dict[str, Publish]

    def subscribe(self, topic_filters: Any, *args: Any, **more: Any) -> None:
        """Publish what is asked for, and no sooner."""
        super().subscribe(topic_filters, *args, **more)
        for topic in topic_filters:
            super().publish(self.chunks[topic])


@pytest.mark.parametrize("honest", [True, False])
def test_fetch_times_out_early_only_for_chunks_published_late(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, *, honest: bool
) -> None:
    """A publisher that trickles chunks would delay other downloads (BLOB-014)."""
    broker = MemoryBroker()
    session = broker.session() if honest else Late(broker)
    broker._sessions.append(session)
    session.start()
    path = tmp_path / "blob"
    path.write_bytes(bytes(CHUNK_BYTES * 10))
    manifest = build_manifest("owner", path)
    if isinstance(session, Late):
        session.chunks = {each.topic: each for each in blob_messages(manifest, path)}
    else:
        publish_all(session, blob_messages(manifest, path), 1)
    times = itertools.count(step=4)
    monkeypatch.setattr(fetcher.time, "monotonic", lambda: float(next(times)))
    fetch = partial(RetainedFetcher(session).fetch_blob, manifest, 60, tmp_path / "copy", late_s=10)
    if honest:
        fetch()
        assert (tmp_path / "copy").read_bytes() == path.read_bytes()
    else:
        with pytest.raises(FetchTimeoutError, match="chunks that were published late"):
            fetch()


class Dripping(MemorySession):
    """A session on which time passes with every subscription."""

    clock = 0.0

    def subscribe(self, *args: Any, **more: Any) -> None:
        """Let an hour pass."""
        self.clock += 3600
        super().subscribe(*args, **more)


def test_fetch_below_the_minimum_rate_times_out(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """BLOB-013."""
    broker = MemoryBroker()
    session = Dripping(broker)
    broker._sessions.append(session)
    session.start()
    path = tmp_path / "blob"
    path.write_bytes(bytes(CHUNK_BYTES * (MAX_CHUNKS_AHEAD + 8)))
    manifest = build_manifest("owner", path)
    # Only what is asked for after hours is missing: it would be waited for.
    messages = list(blob_messages(manifest, path))[:MAX_CHUNKS_AHEAD]
    publish_all(session, messages, 1)
    monkeypatch.setattr(fetcher.time, "monotonic", lambda: session.clock)
    with pytest.raises(FetchTimeoutError, match="slower than 1024 bytes/s"):
        RetainedFetcher(session).fetch_blob(manifest, 60, tmp_path / "copy")
