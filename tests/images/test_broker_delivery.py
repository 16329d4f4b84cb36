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


def test_a_tag_is_looked_up(make: Callable[..., ImageCache], registry: FakeRegistry) -> None:
    """The tag stays in the reference, for people (IMAGE-001)."""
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
def test_a_tag_that_cannot_be_looked_up(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str, reason: str, said: str
) -> None:
    """Why, and what to do (IMAGE-002)."""
    registry.push(
        "text", "v1", WASM, lambda manifest: manifest["layers"][0].update(mediaType="text/plain")
    )
    (found,) = make().resolve(ResolveImage("j", f"oci://{registry.host}/{image}", "lane"))
    assert isinstance(found, ImageUnresolved)
    assert found.reason == reason
    assert re.search(said, found.message)


def test_what_may_pass_is_tried_again(
    make: Callable[..., ImageCache], registry: FakeRegistry
) -> None:
    """A registry that is starting answers 503 for a while (IMAGE-002)."""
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


def test_an_image_is_offered_with_all_that_belongs_to_it(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """Manifest and program as blobs, signatures beside the manifest (IMAGE-020)."""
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


def test_an_offer_that_stands_is_not_published_again(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """But for the signatures of now; what the broker forgot is (IMAGE-022)."""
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


def test_without_its_registry_an_image_is_offered_as_it_was(
    make: Callable[..., ImageCache], registry: FakeRegistry, broker: MemoryBroker, image: str
) -> None:
    """What is here whole needs no registry; what is damaged does (IMAGE-022)."""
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


def test_an_image_that_is_none_is_not_offered(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str
) -> None:
    """Too large, for example; the message says so (IMAGE-023)."""
    (found,) = make(max_bytes=100).offer(OfferImage(image))
    assert isinstance(found, ImageNotOffered)
    assert found.reason is FailureReason.IMAGE_REFUSED
    assert "the limit is 100" in found.message
    assert list(make().folder.iterdir()) == []
    assert registry.asked == [f"/v2/app/manifests/sha256:{image.rpartition(':')[2]}"]


def test_a_folder_that_cannot_be_used_is_told(
    make: Callable[..., ImageCache], image: str, tmp_path: Path
) -> None:
    """Else tasks wait for the image until their deadline, and so does each that wants it later."""
    (tmp_path / "images").touch()
    (found,) = make().offer(OfferImage(image))
    assert isinstance(found, ImageNotOffered)
    assert found.reason == FailureReason.IMAGE_UNAVAILABLE
    assert "Not a directory" in found.message


def test_without_a_broker_the_offer_waits(
    make: Callable[..., ImageCache], registry: FakeRegistry, image: str
) -> None:
    """The runner tries such an effect again, however long; a broker that refuses ends it."""
    assert registry.asked == []
    images = make()
    images.session.drop()  # type: ignore[attr-defined]
    with pytest.raises(BrokerUnavailableError):
        images.offer(OfferImage(image))


def test_blobs_are_withdrawn_here_and_there(
    make: Callable[..., ImageCache], broker: MemoryBroker, image: str
) -> None:
    """Twice does no harm; what is shared stays (IMAGE-022)."""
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


def test_what_a_killed_fetch_left_is_swept(make: Callable[..., ImageCache], image: str) -> None:
    """At the next start; images stay."""
    make().offer(OfferImage(image))
    left = make().folder / "fetch-1"
    left.mkdir()
    (left / "part").write_bytes(b"half")
    make().remove_partial_downloads()
    assert not left.exists()
    assert len(list(make().folder.glob("*.wasm"))) == 1
