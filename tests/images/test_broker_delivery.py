"""The manager asks registries, and offers images at the broker."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from roost.chassis.errors import BrokerUnavailableError
from roost.chassis.transfer.fetcher import RetainedFetcher
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.images.signature import PAYLOAD_TYPE, decode_signature_bundle
from roost.images.signature_lookup import signature_tag
from roost.manager.adapters import image_cache
from roost.manager.adapters.image_cache import ImageCache
from roost.manager.core.effects import OfferImage, ResolveImage, WithdrawImage
from roost.manager.core.events import ImageNotOffered, ImageOffered, ImageResolved, ImageUnresolved
from roost.protocol.task.report import FailureReason
from roost.wire.blob import Signatures

from tests.support.memory_broker import MemoryBroker
from tests.support.registry import FakeRegistry, digest

WASM = b"\0asm\x01\0\0\0" + b"offered" * 100_000
AT = 5.0


@pytest.fixture
def broker() -> MemoryBroker:
    """Return a broker's memory."""
    return MemoryBroker()


@pytest.fixture
def make(
    tmp_path: Path, broker: MemoryBroker, monkeypatch: pytest.MonkeyPatch
) -> Callable[..., ImageCache]:
    """Return a function that makes a manager's images on one folder."""
    monkeypatch.setattr(image_cache, "_PROBE_TIMEOUT_S", 0.05)

    def images(max_bytes: int = 10**7) -> ImageCache:
        session = broker.session()
        session.start()
        access = RegistryOptions(5.0, pause=lambda _s: None)
        return ImageCache(
            tmp_path / "images",
            Registry(access, max_bytes),
            session,
            RetainedFetcher(session),
            lambda: AT,
        )

    return images


def held(broker: MemoryBroker) -> set[str]:
    """Return the topics that the broker keeps something on."""
    return set(broker.retained)


def topics_of(*bodies: bytes) -> set[str]:
    """Return the topics of these blobs."""
    chunk = 262_144
    return {
        f"blobs/manager/{digest(body).removeprefix('sha256:')}/{part}"
        for body in bodies
        for part in ("manifest", *range(-(-len(body) // chunk)))
    }


def test_resolving_a_tag_appends_the_digest(
    make: Callable[..., ImageCache], registry: FakeRegistry
) -> None:
    """IMAGE-001."""
    pin = registry.push("app", "v1", WASM)
    reference = f"oci://{registry.host}/app:v1"
    (found,) = make().resolve(ResolveImage("j", reference, "lane"))
    assert found == ImageResolved(AT, "j", f"{reference}@sha256:{pin}")
    assert registry.asked == ["/v2/app/manifests/v1"]


@pytest.mark.parametrize(
    ("image", "reason", "said"),
    [
        ("app:v2", FailureReason.IMAGE_UNAVAILABLE, "no such image .* specify the image by digest"),
        ("text:v1", FailureReason.IMAGE_REFUSED, "got text/plain$"),
        ("APP", FailureReason.IMAGE_REFUSED, "not an image reference"),
    ],
)
def test_unresolvable_tag_reports_reason_and_fix(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str, reason: str, said: str
) -> None:
    """IMAGE-002."""
    registry.push(
        "text", "v1", WASM, lambda manifest: manifest["layers"][0].update(mediaType="text/plain")
    )
    (found,) = make().resolve(ResolveImage("j", f"oci://{registry.host}/{image}", "lane"))
    assert isinstance(found, ImageUnresolved)
    assert found.reason == reason
    assert re.search(said, found.message)


def test_http_503_is_retried_three_times(
    make: Callable[..., ImageCache], registry: FakeRegistry
) -> None:
    """IMAGE-002."""
    registry.push("app", "v1", WASM)
    registry.busy["/v2/app/manifests/v1"] = 3
    (found,) = make().resolve(ResolveImage("j", f"oci://{registry.host}/app:v1", "lane"))
    assert isinstance(found, ImageResolved)
    registry.busy["/v2/app/manifests/v1"] = 4
    (found,) = make().resolve(ResolveImage("j", f"oci://{registry.host}/app:v1", "lane"))
    assert isinstance(found, ImageUnresolved)
    assert "returned HTTP 503" in found.message


@pytest.fixture
def image(registry: FakeRegistry) -> str:
    """Return the reference of an image, signed by somebody."""
    pin = registry.push("app", "v1", WASM)
    sign(registry, pin, b"by somebody")
    return f"oci://{registry.host}/app:v1@sha256:{pin}"


def sign(registry: FakeRegistry, pin: str, payload: bytes) -> None:
    """Store a signature where cosign does; nobody here verifies it."""
    notes = {"dev.cosignproject.cosign/signature": "c2lnbmVk"}
    layer = {"mediaType": PAYLOAD_TYPE, "digest": digest(payload), "size": len(payload)}
    body = json.dumps({"layers": [{**layer, "annotations": notes}]}).encode()
    registry.answers[f"/v2/app/manifests/{signature_tag(pin)}"] = (200, body)
    registry.answers[f"/v2/app/blobs/{digest(payload)}"] = (200, payload)


def test_offer_publishes_manifest_module_and_signatures(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """IMAGE-020."""
    pin = image.rpartition(":")[2]
    (found,) = make().offer(OfferImage(image))
    program = digest(WASM).removeprefix("sha256:")
    assert found == ImageOffered(AT, image, (pin, program))
    manifest = registry.answers[f"/v2/app/manifests/sha256:{pin}"][1]
    signatures = f"blobs/manager/{pin}/signatures"
    assert held(broker) == topics_of(WASM, manifest) | {signatures}
    bundle = broker.retained[signatures].payload
    assert decode_signature_bundle(bundle, "")[0].payload == b"by somebody"
    assert Signatures.decode(bundle).signatures[0].signature == "c2lnbmVk"


def test_repeated_offer_republishes_only_signatures_and_lost_blobs(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """IMAGE-022."""
    make().offer(OfferImage(image))
    pin = image.rpartition(":")[2]
    before = held(broker)
    broker.published.clear()
    sign(registry, pin, b"by another one")
    make().offer(OfferImage(image))
    assert [message.topic for message in broker.published] == [f"blobs/manager/{pin}/signatures"]
    assert decode_signature_bundle(broker.published[0].payload, "")[0].payload == b"by another one"
    broker.forget()
    make().offer(OfferImage(image))
    assert held(broker) == before
    assert len([path for path in registry.asked if digest(WASM) in path]) == 1


def test_cached_image_is_offered_without_the_registry_unless_corrupt(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """IMAGE-022."""
    make().offer(OfferImage(image))
    before = held(broker)
    broker.forget()
    registry.close()
    (found,) = make().offer(OfferImage(image))
    assert isinstance(found, ImageOffered)
    assert held(broker) == before
    (program,) = make().folder.glob("*.wasm")
    program.write_bytes(b"damaged")
    (lost,) = make().offer(OfferImage(image))
    assert isinstance(lost, ImageNotOffered)
    assert lost.reason is FailureReason.IMAGE_UNAVAILABLE
    assert "cannot copy" in lost.message


def test_oversized_image_is_not_downloaded_or_offered(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str
) -> None:
    """IMAGE-023."""
    (found,) = make(max_bytes=100).offer(OfferImage(image))
    assert isinstance(found, ImageNotOffered)
    assert found.reason is FailureReason.IMAGE_REFUSED
    assert "the limit is 100" in found.message
    assert list(make().folder.iterdir()) == []
    assert registry.asked == [f"/v2/app/manifests/sha256:{image.rpartition(':')[2]}"]


def test_unusable_cache_directory_fails_the_offer(
    make: Callable[..., ImageCache], image: str, tmp_path: Path
) -> None:
    """Otherwise tasks would wait for the image until their deadline."""
    (tmp_path / "images").touch()
    (found,) = make().offer(OfferImage(image))
    assert isinstance(found, ImageNotOffered)
    assert found.reason == FailureReason.IMAGE_UNAVAILABLE
    assert "Not a directory" in found.message


def test_offer_raises_broker_unavailable_when_disconnected(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str
) -> None:
    """The runner retries effects that raise this error indefinitely."""
    assert registry.asked == []
    images = make()
    images.session.drop()  # type: ignore[attr-defined]
    with pytest.raises(BrokerUnavailableError):
        images.offer(OfferImage(image))


def test_withdrawal_removes_listed_blobs_from_broker_and_disk_idempotently(
    make: Callable[..., ImageCache], broker: MemoryBroker, image: str
) -> None:
    """IMAGE-022."""
    (found,) = make().offer(OfferImage(image))
    assert isinstance(found, ImageOffered)
    manifest, program = found.blobs
    make().withdraw(WithdrawImage(image, (manifest,)))
    assert held(broker) == topics_of(WASM)
    assert [file.name for file in make().folder.iterdir()] == [f"{program}.wasm"]
    for _ in range(2):
        make().withdraw(WithdrawImage(image, found.blobs))
    assert held(broker) == set()
    assert list(make().folder.iterdir()) == []


def test_cleanup_removes_partial_downloads_and_keeps_images(
    make: Callable[..., ImageCache], image: str
) -> None:
    make().offer(OfferImage(image))
    left = make().folder / "fetch-1"
    left.mkdir()
    (left / "part").write_bytes(b"half")
    make().remove_partial_downloads()
    assert not left.exists()
    assert len(list(make().folder.glob("*.wasm"))) == 1
