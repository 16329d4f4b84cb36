"""Images over the broker, images that must be signed, images in use."""

import fcntl
import hashlib
import json
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from roost.images.manifest import MAX_MANIFEST_BYTES
from roost.images.reference import parse
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.images.signature import (
    ANNOTATION,
    MAX_PAYLOAD_BYTES,
    PAYLOAD_TYPE,
    ImageDigests,
    TrustedKey,
    build_payload,
    encode_signature_bundle,
    sign,
    signature_to_base64,
)
from roost.images.signature_lookup import signature_tag
from roost.proplet.adapters.images import cache as image_cache
from roost.proplet.adapters.images.cache import EvictionLock, ImageCache
from roost.proplet.adapters.images.sources import BrokerImageProvider
from roost.proplet.adapters.images.store import ImageStore, SigningKeysError, create_image_store
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError
from roost.proplet.settings import PropletSettings

from tests.support.memory_broker import MemoryTransport
from tests.support.registry import FakeRegistry, digest
from tests.support.waiting import DEADLINE_S

WASM = b"\0asm\x01\0\0\0" + b"one" * 100
SHA256 = hashlib.sha256(WASM).hexdigest()
LIMIT = 10_000
OURS = ec.generate_private_key(ec.SECP256R1())
THEIRS = ec.generate_private_key(ec.SECP256R1())
KEYS = (TrustedKey(Path("ours.pub"), OURS.public_key()),)


@pytest.fixture
def transport() -> MemoryTransport:
    """Return an empty transport."""
    return MemoryTransport()


@pytest.fixture
def make(tmp_path: Path, transport: MemoryTransport) -> Callable[..., ImageStore]:
    """Return a function that makes stores on one folder; by default they demand our signature."""

    def store(**more: Any) -> ImageStore:
        wanted = {"keys": KEYS, **more}
        source = wanted.pop("source", Registry(RegistryOptions(5.0, pause=lambda _s: None), LIMIT))
        return ImageStore(tmp_path / "images", transport, source, 5.0, LIMIT, **wanted)

    return store


def push(registry: FakeRegistry) -> str:
    """Push the image; return its reference by digest."""
    return f"oci://{registry.host}/app@sha256:{registry.push('app', 'v1', WASM)}"


def signed(reference: str, key: ec.EllipticCurvePrivateKey) -> Any:
    """Sign an image of a registry."""
    where = parse(reference)
    content = ImageDigests(SHA256, where.digest)
    return sign(key, content, build_payload(where, where.digest or ""))


def put_signature(registry: FakeRegistry, reference: str, key: ec.EllipticCurvePrivateKey) -> None:
    """Sign an image where cosign would."""
    made = signed(reference, key)
    layer = {
        "mediaType": PAYLOAD_TYPE,
        "digest": digest(made.payload),
        "size": len(made.payload),
        "annotations": {ANNOTATION: signature_to_base64(made)},
    }
    body = json.dumps({"schemaVersion": 2, "layers": [layer]}).encode()
    tag = signature_tag(parse(reference).digest or "")
    registry.answers[f"/v2/app/manifests/{tag}"] = (200, body)
    registry.answers[f"/v2/app/blobs/{digest(made.payload)}"] = (200, made.payload)


def test_image_without_a_trusted_signature_is_rejected_before_download(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    """IMAGE-030, IMAGE-031."""
    reference = push(registry)
    with pytest.raises(
        ImageRefusedError, match=r"must be signed by ours\.pub .*but has no signature"
    ):
        make().fetch(reference)
    put_signature(registry, reference, THEIRS)
    with pytest.raises(
        ImageRefusedError, match=r"none of its .*: sign it with `roost image sign --key KEY oci://"
    ):
        make().fetch(reference)
    assert not [path for path in registry.asked if digest(WASM) in path]
    put_signature(registry, reference, OURS)
    assert make().fetch(reference).path.read_bytes() == WASM


def test_a_signature_of_another_image_does_not_count(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    """IMAGE-031."""
    reference = push(registry)
    other = f"oci://{registry.host}/app@sha256:{'1' * 64}"
    put_signature(registry, other, OURS)
    moved = registry.answers[f"/v2/app/manifests/{signature_tag('1' * 64)}"]
    registry.answers[f"/v2/app/manifests/{signature_tag(parse(reference).digest or '')}"] = moved
    with pytest.raises(ImageRefusedError, match="none of its 1 signatures was made"):
        make().fetch(reference)


@pytest.mark.parametrize("annotations", [None, {}, {ANNOTATION: 5}, {ANNOTATION: "?"}])
def test_malformed_signature_annotation_is_rejected(
    make: Callable[..., ImageStore], registry: FakeRegistry, annotations: Any
) -> None:
    reference = push(registry)
    layer = {"mediaType": PAYLOAD_TYPE, "digest": digest(b"x"), "size": 1}
    body = json.dumps({"layers": [{**layer, "annotations": annotations}]}).encode()
    tag = signature_tag(parse(reference).digest or "")
    registry.answers[f"/v2/app/manifests/{tag}"] = (200, body)
    with pytest.raises(ImageRefusedError, match="a signature has no annotation"):
        make().fetch(reference)


def test_oversized_signature_error_suggests_no_setting(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    """Raising the image size limit would not affect the signature limit."""
    reference = push(registry)
    layer = {"mediaType": PAYLOAD_TYPE, "digest": digest(b"x"), "size": MAX_PAYLOAD_BYTES + 1}
    tag = signature_tag(parse(reference).digest or "")
    body = json.dumps({"layers": [layer]}).encode()
    registry.answers[f"/v2/app/manifests/{tag}"] = (200, body)
    with pytest.raises(ImageRefusedError, match=f"the limit is {MAX_PAYLOAD_BYTES}$"):
        make().fetch(reference)


def test_valid_signature_is_cached_and_rechecked_against_current_keys(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    """IMAGE-033."""
    reference = push(registry)
    put_signature(registry, reference, OURS)
    make().fetch(reference)
    asked = len(registry.asked)
    assert make().fetch(reference).sha256 == SHA256
    assert len(registry.asked) == asked
    theirs = (TrustedKey(Path("theirs.pub"), THEIRS.public_key()),)
    with pytest.raises(ImageRefusedError, match=r"theirs\.pub"):
        make(keys=theirs).fetch(reference)
    kept = make().folder / f"{parse(reference).digest}.signatures"
    kept.write_bytes(b"damaged")
    assert make().fetch(reference).sha256 == SHA256


def test_image_cached_before_keys_were_configured_needs_a_signature(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    """IMAGE-030."""
    reference = push(registry)
    make(keys=()).fetch(reference)
    with pytest.raises(ImageRefusedError, match="must be signed"):
        make().fetch(reference)


def test_blob_is_verified_by_its_signatures_topic(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    """IMAGE-032."""
    transport.offer("operator", WASM)
    reference = f"blob:operator/{SHA256}"
    topic = f"blobs/operator/{SHA256}/signatures"
    with pytest.raises(ImageRefusedError, match="must be signed"):
        make().fetch(reference)
    assert transport.fetched == [topic]
    transport.topics[topic] = encode_signature_bundle([sign(OURS, ImageDigests("0" * 64), None)])
    with pytest.raises(ImageRefusedError, match="must be signed"):
        make().fetch(reference)
    transport.topics[topic] = b"no bundle"
    with pytest.raises(ImageRefusedError, match="bundle of signatures"):
        make().fetch(reference)
    transport.topics[topic] = encode_signature_bundle([sign(OURS, ImageDigests(SHA256), None)])
    assert make().fetch(reference).sha256 == SHA256


def test_file_is_verified_by_its_detached_signature(
    make: Callable[..., ImageStore], tmp_path: Path
) -> None:
    """IMAGE-032."""
    file = tmp_path / "a.wasm"
    file.write_bytes(WASM)
    store = make(file_folders=(tmp_path,))
    with pytest.raises(ImageRefusedError, match="must be signed"):
        store.fetch(f"file:{file}")
    (tmp_path / "a.wasm.sig").write_text("?")
    with pytest.raises(ImageRefusedError, match="not a signature in base64"):
        store.fetch(f"file:{file}")
    made = signature_to_base64(sign(OURS, ImageDigests(SHA256), None))
    (tmp_path / "a.wasm.sig").write_text(f"{made}\n")
    assert store.fetch(f"file:{file}").sha256 == SHA256
    file.write_bytes(WASM + b"changed")
    with pytest.raises(ImageRefusedError, match="must be signed"):
        store.fetch(f"file:{file}")


def offer(transport: MemoryTransport, registry: FakeRegistry, reference: str) -> None:
    """Do what the manager does with an image."""
    body = registry.answers[f"/v2/app/manifests/sha256:{parse(reference).digest}"][1]
    for blob in (body, WASM):
        transport.offer("manager", blob)


def test_broker_source_verifies_signatures_without_the_registry(
    make: Callable[..., ImageStore], transport: MemoryTransport, registry: FakeRegistry
) -> None:
    """IMAGE-021."""
    reference = push(registry)
    store = make(source=BrokerImageProvider(transport, 5.0, LIMIT))
    with pytest.raises(ImageUnavailableError, match="cannot fetch it from the manager"):
        store.fetch(reference)
    offer(transport, registry, reference)
    with pytest.raises(ImageRefusedError, match="must be signed"):
        store.fetch(reference)
    topic = f"blobs/manager/{parse(reference).digest}/signatures"
    transport.topics[topic] = encode_signature_bundle([signed(reference, OURS)])
    assert store.fetch(reference).path.read_bytes() == WASM
    assert registry.asked == []
    fetched = len(transport.fetched)
    store.fetch(reference)
    assert len(transport.fetched) == fetched


def test_broker_source_requires_a_digest(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    """IMAGE-021."""
    store = make(source=BrokerImageProvider(transport, 5.0, LIMIT), keys=())
    with pytest.raises(ImageRefusedError, match="a digest is required"):
        store.fetch("oci://h/n:v1", 1.0)


def test_broker_source_rejects_oversized_manifests(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    """Manifests are read into memory (IMAGE-021, BLOB-009)."""
    store = make(source=BrokerImageProvider(transport, 5.0, LIMIT), keys=())
    sha256 = transport.offer("manager", b"x" * (MAX_MANIFEST_BYTES + 1))
    with pytest.raises(ImageUnavailableError, match=f"the limit is {MAX_MANIFEST_BYTES}"):
        store.fetch(f"oci://h/n@sha256:{sha256}", 1.0)


def test_an_image_in_use_is_not_evicted(
    tmp_path: Path, make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    """This also holds for other proplets that share the folder (IMAGE-013)."""
    programs = [WASM + bytes([n]) * 4000 for n in range(4)]
    references = [f"blob:ops/{transport.offer('ops', each)}" for each in programs]
    store = make(keys=())
    used = store.fetch(references[0])
    gone = store.fetch(references[1]).path
    assert store.fetch(references[2]).path.exists()
    assert used.path.exists()
    assert not gone.exists()
    other = ImageCache(tmp_path / "images", LIMIT)
    with other.temporary() as path:
        path.write_bytes(programs[3])
        other.put(path, hashlib.sha256(programs[3]).hexdigest())
    assert used.path.exists()
    used.lock.release()
    store.fetch(references[1])
    assert not used.path.exists()


def test_cache_lookup_retries_if_the_file_changes_before_locking(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """IMAGE-013."""
    path = tmp_path / f"{SHA256}.wasm"
    then = [lambda: path.write_bytes(WASM), lambda: None]

    class Raced(EvictionLock):
        def __init__(self, file: Path) -> None:
            super().__init__(file)
            if then:
                path.unlink()
                then.pop(0)()

    monkeypatch.setattr(image_cache, "EvictionLock", Raced)
    path.write_bytes(WASM)
    cache = ImageCache(tmp_path, LIMIT)
    assert cache.get(SHA256) is None  # replaced, then removed
    path.write_bytes(WASM)
    then[:] = [lambda: path.write_bytes(WASM)]
    found = cache.get(SHA256)
    assert found is not None
    assert path.samefile(f"/proc/self/fd/{found.lock.handle}")


def test_image_replaced_during_eviction_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lock covers only the old file, and the new file may be in use (IMAGE-013)."""
    path = tmp_path / f"{SHA256}.wasm"
    path.write_bytes(WASM)
    then = [lambda: path.write_bytes(WASM), lambda: None]

    def raced(handle: int, operation: int) -> None:
        path.unlink()
        then.pop(0)()
        flock(handle, operation)

    flock = fcntl.flock
    monkeypatch.setattr(fcntl, "flock", raced)
    assert not image_cache._evict(path)
    assert path.exists()
    assert image_cache._evict(path), "another proplet did it"


def test_wait_for_a_concurrent_fetch_times_out_at_the_task_deadline(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    """Regression: the wait had no timeout (TASK-081)."""
    reference = f"blob:ops/{transport.offer('ops', WASM)}"
    store = make(keys=())
    with (
        store._fetch_locks.acquire(reference, 1.0),
        pytest.raises(ImageUnavailableError, match="timed out while another task"),
    ):
        store.fetch(reference, 0.05)
    with store._fetch_locks.acquire("another", 1.0):
        assert store.fetch(reference, 5.0).sha256 == SHA256
    assert store.fetch(reference, 5.0).sha256 == SHA256


def test_waiting_task_wakes_when_the_concurrent_fetch_finishes(
    make: Callable[..., ImageStore], transport: MemoryTransport, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-081."""
    reference = f"blob:ops/{transport.offer('ops', WASM)}"
    store = make(keys=())
    condition = store._fetch_locks._changed
    waits, wait, found = threading.Event(), condition.wait, list[str]()

    def seen(timeout: float | None = None) -> bool:
        waits.set()
        return wait(timeout)

    monkeypatch.setattr(condition, "wait", seen)
    other = threading.Thread(
        target=lambda: found.append(store.fetch(reference, 3600.0).sha256), daemon=True
    )
    with store._fetch_locks.acquire(reference, 1.0):
        other.start()
        assert waits.wait(DEADLINE_S), "it did not wait for its turn"
    other.join(DEADLINE_S)
    assert found == [SHA256], "nobody woke it"


def waits(store: ImageStore) -> None:
    """Return when somebody waits for another one's fetch."""
    while not store._fetch_locks._changed._waiters:  # type: ignore[attr-defined]
        os.sched_yield()


@pytest.mark.parametrize(("left_s", "asked"), [(60.0, 1), (0.0, 2)])
def test_fetch_failure_is_shared_with_waiters_unless_its_deadline_had_passed(
    make: Callable[..., ImageStore], transport: MemoryTransport, left_s: float, asked: int
) -> None:
    """Regression: each task waited in turn for the same unresponsive registry (TASK-039)."""
    reference, store = f"blob:ops/{'0' * 64}", make(keys=())
    with ThreadPoolExecutor() as pool:
        with suppress(ImageUnavailableError), store._fetch_locks.acquire(reference, left_s):
            other = pool.submit(store.fetch, reference, 60.0)
            waits(store)
            store._fetch(reference, 60.0, None)
        with pytest.raises(ImageUnavailableError, match="not found on the broker"):
            other.result(DEADLINE_S)
    assert len(transport.fetched) == asked


def settings(tmp_path: Path, **more: Any) -> PropletSettings:
    """Return settings of a proplet."""
    return PropletSettings(proplet_id="p", state_dir=tmp_path / "state", **more)


def test_invalid_signing_key_prevents_startup(tmp_path: Path) -> None:
    """IMAGE-034."""
    transport: Any = SimpleNamespace()
    (tmp_path / "key.pub").write_text("nonsense")
    with pytest.raises(
        SigningKeysError, match=r"ROOST_IMAGE_KEYS: .*key\.pub is not a PEM public key"
    ):
        create_image_store(settings(tmp_path, image_keys=(tmp_path / "key.pub",)), transport)


def test_image_store_is_configured_from_settings(tmp_path: Path) -> None:
    """IMAGE-011, IMAGE-015, IMAGE-020."""
    transport: Any = SimpleNamespace()
    key = tmp_path / "key.pub"
    public = OURS.public_key()
    key.write_bytes(public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    wanted = settings(
        tmp_path, image_keys=str(key), image_source="broker", registry_auth=tmp_path / "auth"
    )
    store = create_image_store(wanted, transport)
    assert [each.file for each in store.keys] == [key]
    assert isinstance(store.registry, BrokerImageProvider)
    plain = create_image_store(
        settings(tmp_path, registry_auth=tmp_path / "auth", http_registries="a, b:5"), transport
    )
    assert isinstance(plain.registry, Registry)
    assert plain.registry.access.credentials == tmp_path / "auth"
    assert plain.registry.access.plain_hosts == {"a", "b:5"}
