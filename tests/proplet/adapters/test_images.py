"""Images come from three kinds of places, and are what their digest says."""

import hashlib
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from roost.images.cancellation import CancelToken
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.proplet.adapters.images.store import ImageStore
from roost.proplet.errors import ImageRefusedError, ImageUnavailableError

from tests.support.memory_broker import MemoryTransport
from tests.support.registry import FakeRegistry, digest
from tests.support.waiting import DEADLINE_S

WASM = b"\0asm\x01\0\0\0" + b"one" * 100
OTHER = b"\0asm\x01\0\0\0" + b"two" * 100


@pytest.fixture
def transport() -> MemoryTransport:
    """Return an empty transport."""
    return MemoryTransport()


@pytest.fixture
def make(tmp_path: Path, transport: MemoryTransport) -> Callable[..., ImageStore]:
    """Return a function that makes stores on one folder."""

    def store(max_bytes: int = 10_000, **more: Any) -> ImageStore:
        return ImageStore(
            tmp_path / "images",
            transport,
            Registry(RegistryOptions(5.0, pause=lambda _s: None), max_bytes),
            5.0,
            max_bytes,
            **more,
        )

    return store


@pytest.fixture
def store(make: Callable[..., ImageStore]) -> ImageStore:
    """Return a store."""
    return make()


def stored(store: ImageStore) -> set[str]:
    """Return the names of all files in a store."""
    return {path.name for path in store.folder.iterdir()}


def test_a_blob_is_fetched_once(store: ImageStore, transport: MemoryTransport) -> None:
    """GUEST-003."""
    sha256 = transport.offer("ops", WASM)
    first = store.fetch(f"blob:ops/{sha256}")
    assert first.path.read_bytes() == WASM
    assert first.sha256 == sha256
    assert store.fetch(f"blob:ops/{sha256}") == first
    assert len(transport.fetched) == 1
    assert stored(store) == {f"{sha256}.wasm"}


def test_a_missing_blob_is_unavailable(store: ImageStore) -> None:
    with pytest.raises(
        ImageUnavailableError, match=r"publish the image again with .*for blob ops/"
    ):
        store.fetch(f"blob:ops/{'0' * 64}")
    assert stored(store) == set()


@pytest.mark.parametrize("reference", ["blob:ops", "blob:ops/123", "blob:"])
def test_malformed_blob_reference_error_shows_the_expected_format(
    store: ImageStore, reference: str
) -> None:
    with pytest.raises(ImageRefusedError, match="blob:OWNER/SHA256"):
        store.fetch(reference)


def test_a_damaged_image_on_disk_is_fetched_again(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    sha256 = transport.offer("ops", WASM)
    image = make().fetch(f"blob:ops/{sha256}")
    image.path.write_bytes(OTHER)
    assert make().fetch(f"blob:ops/{sha256}").path.read_bytes() == WASM
    assert len(transport.fetched) == 2


def test_least_recently_used_image_is_evicted(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    store = make(max_bytes=700)
    digests = [transport.offer("ops", WASM + bytes([n])) for n in range(3)]
    for age, sha256 in enumerate(digests[:2]):
        os.utime(store.fetch(f"blob:ops/{sha256}").path, (age, age))
    store.fetch(f"blob:ops/{digests[0]}")
    store.fetch(f"blob:ops/{digests[2]}")
    assert stored(store) == {f"{digests[0]}.wasm", f"{digests[2]}.wasm"}


def test_image_larger_than_the_cache_is_rejected(
    make: Callable[..., ImageStore], transport: MemoryTransport
) -> None:
    sha256 = transport.offer("ops", WASM)
    with pytest.raises(ImageRefusedError, match="ROOST_IMAGES_MAX_MB"):
        make(max_bytes=len(WASM) - 1).fetch(f"blob:ops/{sha256}")
    assert make(max_bytes=len(WASM)).fetch(f"blob:ops/{sha256}").path.exists()


def test_file_in_an_allowed_folder_is_cached_by_digest(
    make: Callable[..., ImageStore], tmp_path: Path
) -> None:
    """GUEST-004."""
    (tmp_path / "ok/sub").mkdir(parents=True)
    (tmp_path / "ok/sub/a.wasm").write_bytes(WASM)
    store = make(file_folders=(tmp_path / "other", tmp_path / "ok"))
    for reference in (f"file:{tmp_path}/ok/sub/a.wasm", f"file://{tmp_path}/ok/sub/a.wasm"):
        image = store.fetch(reference)
        assert image.sha256 == hashlib.sha256(WASM).hexdigest()
        assert image.path.read_bytes() == WASM
        assert image.path.parent == store.folder


def test_changed_file_gets_a_new_digest(make: Callable[..., ImageStore], tmp_path: Path) -> None:
    """The file is reread at each start to support development."""
    (tmp_path / "a.wasm").write_bytes(WASM)
    store = make(file_folders=(tmp_path,))
    first = store.fetch(f"file:{tmp_path}/a.wasm")
    (tmp_path / "a.wasm").write_bytes(OTHER)
    assert store.fetch(f"file:{tmp_path}/a.wasm").sha256 != first.sha256


def test_files_outside_allowed_folders_are_rejected(
    make: Callable[..., ImageStore], tmp_path: Path
) -> None:
    """This includes escapes through `..` and symbolic links (GUEST-004)."""
    (tmp_path / "ok").mkdir()
    (tmp_path / "secret").write_bytes(WASM)
    (tmp_path / "ok/link").symlink_to(tmp_path / "secret")
    store = make(file_folders=(tmp_path / "ok",))
    for name in ("secret", "ok/../secret", "ok/link", "okay"):
        with pytest.raises(ImageRefusedError, match="ROOST_FILE_IMAGES"):
            store.fetch(f"file:{tmp_path}/{name}")
    with pytest.raises(ImageRefusedError, match="directories: none"):
        make().fetch(f"file:{tmp_path}/ok/x")
    with pytest.raises(ImageUnavailableError, match="No such file"):
        store.fetch(f"file:{tmp_path}/ok/missing")
    store = make(file_folders=(tmp_path / os.fsdecode(b"\xff"),))
    with pytest.raises(ImageRefusedError, match="ROOST_FILE_IMAGES") as refused:
        store.fetch(f"file:{tmp_path}/ok/x")
    assert str(refused.value).isascii()  # a report must be text, and the name of a folder need not


def test_tag_is_resolved_on_each_fetch_and_the_layer_is_cached(
    store: ImageStore, registry: FakeRegistry
) -> None:
    """GUEST-002."""
    registry.push("app", "v1", WASM)
    reference = f"oci://{registry.host}/app:v1"
    assert store.fetch(reference).path.read_bytes() == WASM
    store.fetch(reference)
    assert [path.split("/")[3] for path in registry.asked] == ["manifests", "blobs", "manifests"]
    registry.push("app", "v1", OTHER)
    assert store.fetch(reference).path.read_bytes() == OTHER


def test_cached_pinned_image_needs_no_registry_request(
    make: Callable[..., ImageStore], registry: FakeRegistry
) -> None:
    pin = registry.push("app", "v1", WASM)
    reference = f"oci://{registry.host}/app@sha256:{pin}"
    assert make().fetch(reference).path.read_bytes() == WASM
    asked = len(registry.asked)
    image = make().fetch(reference)
    assert len(registry.asked) == asked
    image.path.unlink()
    assert make().fetch(reference).path.read_bytes() == WASM
    assert len(registry.asked) == asked + 1
    manifest = image.path.with_name(f"{pin}.manifest")
    manifest.write_bytes(b"damaged")
    assert make().fetch(reference).path.read_bytes() == WASM
    assert len(registry.asked) == asked + 2
    assert hashlib.sha256(manifest.read_bytes()).hexdigest() == pin


@pytest.mark.parametrize("slow", ["manifests", "blobs"])
def test_slow_pull_stops_at_the_task_deadline(
    make: Callable[..., ImageStore], registry: FakeRegistry, slow: str
) -> None:
    """Regression: the pull waited for the full registry timeout (TASK-081)."""
    registry.push("app", "v1", WASM)
    path = next(path for path in registry.answers if slow in path)
    registry.stall.add(path)
    with pytest.raises(
        ImageUnavailableError, match="deadline passed before the image was downloaded"
    ):
        make().fetch(f"oci://{registry.host}/app:v1", 1.0)
    with pytest.raises(ImageUnavailableError, match="set a longer deadline"):
        make().fetch(f"oci://{registry.host}/app:v1", 0.0)


@pytest.mark.parametrize("how", ["silent", "stall"])
@pytest.mark.parametrize("slow", ["manifests", "blobs"])
def test_cancelled_pull_stops_immediately(
    tmp_path: Path, transport: MemoryTransport, registry: FakeRegistry, slow: str, how: str
) -> None:
    """Regression: a download continued for hours after its task was cancelled (TASK-079)."""
    registry.push("app", "v1", WASM)
    path = next(path for path in registry.answers if slow in path)
    getattr(registry, how).add(path)
    pulls = Registry(RegistryOptions(3600.0), 10**10)
    store, interrupt = ImageStore(tmp_path, transport, pulls, 3600.0, 10**10), CancelToken()
    reference = f"oci://{registry.host}/app:v1"
    with ThreadPoolExecutor() as pool:
        pull = pool.submit(store.fetch, reference, 3600.0, interrupt)
        while path not in registry.asked:
            os.sched_yield()
        interrupt.cancel()
        with pytest.raises(ImageUnavailableError):
            pull.result(DEADLINE_S)
    getattr(registry, how).clear()
    assert store.fetch(reference).path.read_bytes() == WASM


def test_manifest_with_the_wrong_digest_is_rejected(
    store: ImageStore, registry: FakeRegistry
) -> None:
    """GUEST-002."""
    pin = registry.push("app", "v1", WASM)
    registry.push("app", f"sha256:{pin}", OTHER)
    with pytest.raises(ImageRefusedError, match="the registry sent a manifest with the digest"):
        store.fetch(f"oci://{registry.host}/app@sha256:{pin}")
    assert stored(store) == set()


@pytest.mark.parametrize("body", [OTHER, WASM + b"x", WASM[:-1], b""])
def test_layer_with_the_wrong_digest_or_size_is_rejected(
    store: ImageStore, registry: FakeRegistry, body: bytes
) -> None:
    """GUEST-002."""
    registry.push("app", "v1", WASM)
    registry.answers[f"/v2/app/blobs/{digest(WASM)}"] = (200, body)
    with pytest.raises(ImageRefusedError, match="does not match its digest and size"):
        store.fetch(f"oci://{registry.host}/app:v1")
    assert stored(store) == set()


def _layers(*types: str) -> Callable[[dict[str, Any]], None]:
    def change(manifest: dict[str, Any]) -> None:
        layer = manifest["layers"][0]
        manifest["layers"] = [{**layer, "mediaType": type_} for type_ in types]

    return change


def _layer(**fields: Any) -> Callable[[dict[str, Any]], None]:
    return lambda manifest: manifest["layers"][0].update(fields)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        (_layers(), "got none"),
        (_layers("application/vnd.oci.image.layer.v1.tar+gzip"), "tar"),
        (_layers("application/wasm", "application/wasm"), "application/wasm, application/wasm"),
        (_layer(digest="sha512:00"), "not a SHA-256"),
        (_layer(digest=5), "not a SHA-256"),
        (_layer(digest="sha256:../../secret"), "not a SHA-256"),
        (_layer(size=10_001), "the limit is 10000"),
        (_layer(size=-1), "not a number of bytes"),
        (_layer(size="12"), "not a number of bytes"),
        (_layer(size=True), "not a number of bytes"),
        (lambda manifest: manifest.pop("layers"), "not an image manifest"),
        (lambda manifest: manifest.update(layers=[7]), "not an image manifest"),
        (lambda manifest: manifest.update(manifests=[]), "index of several images"),
    ],
)
def test_invalid_manifest_is_rejected_with_the_reason(
    store: ImageStore, registry: FakeRegistry, change: Any, said: str
) -> None:
    """GUEST-002."""
    registry.push("app", "v1", WASM, change)
    with pytest.raises(ImageRefusedError, match=said):
        store.fetch(f"oci://{registry.host}/app:v1")


@pytest.mark.parametrize("body", [b"<html>", b"[]", b"", b"[" * 5000, b"x" * 1_048_577])
def test_unparsable_or_oversized_manifest_is_rejected(
    store: ImageStore, registry: FakeRegistry, body: bytes
) -> None:
    registry.answers["/v2/app/manifests/v1"] = (200, body)
    with pytest.raises(ImageRefusedError):
        store.fetch(f"oci://{registry.host}/app:v1")


@pytest.mark.parametrize(
    ("status", "said"), [(404, "no such image"), (401, "login"), (403, "login"), (500, "500")]
)
def test_registry_http_error_makes_the_image_unavailable(
    store: ImageStore, registry: FakeRegistry, status: int, said: str
) -> None:
    registry.answers["/v2/app/manifests/v1"] = (status, b"")
    with pytest.raises(ImageUnavailableError, match=said):
        store.fetch(f"oci://{registry.host}/app:v1")


def test_failed_download_is_resumed_by_the_next_fetch(
    store: ImageStore, registry: FakeRegistry
) -> None:
    """IMAGE-012."""
    registry.push("app", "v1", WASM)
    path = f"/v2/app/blobs/{digest(WASM)}"
    registry.cuts[path] = [100, 0, 0, 0]
    with pytest.raises(ImageUnavailableError, match="is the registry"):
        store.fetch(f"oci://{registry.host}/app:v1")
    sha256 = hashlib.sha256(WASM).hexdigest()
    assert stored(store) == {f"{sha256}.part"}
    assert store.fetch(f"oci://{registry.host}/app:v1").path.read_bytes() == WASM
    assert registry.ranges[-1] == "bytes=100-"
    assert stored(store) == {f"{sha256}.wasm"}


def test_corrupt_partial_download_is_fetched_from_the_start(
    store: ImageStore, registry: FakeRegistry
) -> None:
    """IMAGE-012."""
    registry.push("app", "v1", WASM)
    store.folder.mkdir(parents=True)
    (store.folder / f"{hashlib.sha256(WASM).hexdigest()}.part").write_bytes(b"not the beginning")
    assert store.fetch(f"oci://{registry.host}/app:v1").path.read_bytes() == WASM


def test_unreachable_registry_error_names_the_host(
    store: ImageStore, registry: FakeRegistry
) -> None:
    registry.close()
    with pytest.raises(ImageUnavailableError, match=f"is the registry {registry.host} up"):
        store.fetch(f"oci://{registry.host}/app:v1")


def test_manifest_cache_is_bounded_and_keeps_the_newest(
    store: ImageStore, registry: FakeRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    """IMAGE-013."""
    monkeypatch.setattr("roost.proplet.adapters.images.cache._MAX_METADATA_FILES", 1)
    for n in range(4):
        pin = registry.push("app", "v1", WASM + bytes([n]))
        store.fetch(f"oci://{registry.host}/app@sha256:{pin}")
    assert [name for name in stored(store) if name.endswith(".manifest")] == [f"{pin}.manifest"]


def test_sweep_removes_abandoned_downloads_and_keeps_images(
    store: ImageStore, transport: MemoryTransport
) -> None:
    sha256 = transport.offer("ops", WASM)
    image = store.fetch(f"blob:ops/{sha256}")
    os.utime(image.path, (1, 1))
    (store.folder / "fetch-old").mkdir()
    (store.folder / "fetch-young").mkdir()
    os.utime(store.folder / "fetch-old", (1, 1))
    store.sweep(shared=True)
    assert stored(store) == {image.path.name, "fetch-young"}
    store.sweep(shared=False)
    assert stored(store) == {image.path.name}


def test_fake_registry_uses_only_daemon_threads() -> None:
    """A test that fails before it closes its registry must not hang the whole run."""
    before = set(threading.enumerate())
    fake = FakeRegistry()
    try:
        assert all(thread.daemon for thread in set(threading.enumerate()) - before)
    finally:
        fake.close()
