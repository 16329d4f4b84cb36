"""What cosign 3 signs by itself is signed: bundles attached to images, and beside files."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from roost.images.errors import ImageRejectedError, ImageUnavailableError
from roost.images.manifest import sha256_of
from roost.images.reference import parse
from roost.images.registry import Registry
from roost.images.registry_options import RegistryOptions
from roost.images.signature import (
    MAX_SIGNATURES,
    ImageDigests,
    Signature,
    TrustedKey,
    decode_signature_bundle,
    encode_signature_bundle,
    find_signer,
    read_detached_signatures,
)

from tests.support.registry import FakeRegistry

from .cosign3 import (
    MANIFEST,
    SCANNED,
    SIGNED,
    attach,
    blob_bundle_of,
    bundle_of,
    digest,
    referrer_manifest,
    referrers_index,
)
from .real_registry import docker_registry

WASM = b"\0asm\x01\0\0\0 a program"
OURS, THEIRS = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
KEY = TrustedKey(Path("ours.pub"), OURS.public_key())
PROGRAM = sha256_of(WASM)


@pytest.fixture
def registry() -> Iterator[FakeRegistry]:
    """Run a registry in this process."""
    found = FakeRegistry()
    yield found
    found.close()


def signatures(host: str, manifest: str) -> tuple[Signature, ...]:
    """Read what signs the image ``app``."""
    where = parse(f"oci://{host}/app@sha256:{manifest}")
    with Registry(RegistryOptions(5.0, pause=lambda _s: None), 10**6).open_repository(
        where
    ) as visit:
        return visit.signatures(manifest)


def is_signed_by_our_key(manifest: str, found: tuple[Signature, ...]) -> bool:
    """Return whether our key signed an image, also after its signatures were stored on disk."""
    content = ImageDigests(PROGRAM, manifest)
    kept = decode_signature_bundle(encode_signature_bundle(found), "")
    assert (find_signer([KEY], content, kept) is KEY) == (find_signer([KEY], content, found) is KEY)
    return find_signer([KEY], content, found) is KEY


def store_bundles(registry: FakeRegistry, *bundles: bytes, manifest: str) -> list[bytes]:
    """Store bundles and their referrer manifests."""
    holders = [referrer_manifest(bundle, manifest) for bundle in bundles]
    for bundle, holder in zip(bundles, holders, strict=True):
        registry.answers[f"/v2/app/blobs/{digest(bundle)}"] = (200, bundle)
        registry.answers[f"/v2/app/manifests/{digest(holder)}"] = (200, holder)
    return holders


def put_list(registry: FakeRegistry, manifest: str, body: bytes) -> None:
    """Let the registry list what is attached, as newer ones do."""
    registry.answers[f"/v2/app/referrers/sha256:{manifest}"] = (200, body)


@pytest.mark.system
def test_bundle_is_found_by_fallback_tag_without_the_referrers_api(tmp_path: Path) -> None:
    """IMAGE-035."""
    with docker_registry(tmp_path / "registry") as host:
        body = json.dumps({"schemaVersion": 2, "mediaType": MANIFEST, "layers": []}).encode()
        manifest = sha256_of(body)
        assert signatures(host, manifest) == ()
        attach(f"http://{host}/v2/app", manifest, bundle_of(THEIRS, manifest))
        assert not is_signed_by_our_key(manifest, signatures(host, manifest))
        theirs_and_ours = (bundle_of(key, manifest) for key in (THEIRS, OURS))
        attach(f"http://{host}/v2/app", manifest, *theirs_and_ours)
        assert len(signatures(host, manifest)) == 2
        assert is_signed_by_our_key(manifest, signatures(host, manifest))


@pytest.mark.parametrize("notes", [{}, {"annotations": {"a": "b"}}, {"artifactType": None}])
def test_bundle_is_found_through_the_referrers_api(
    registry: FakeRegistry, notes: dict[str, object]
) -> None:
    """IMAGE-035."""
    manifest = registry.push("app", "v1", WASM)
    holders = store_bundles(registry, bundle_of(OURS, manifest), manifest=manifest)
    put_list(registry, manifest, referrers_index(*holders, **notes))
    assert is_signed_by_our_key(manifest, signatures(registry.host, manifest))
    assert not is_signed_by_our_key("1" * 64, signatures(registry.host, manifest))


@pytest.mark.parametrize("what", [{"about": SCANNED}, {"kind": "application/json"}])
def test_attestation_does_not_count_as_a_signature(
    registry: FakeRegistry, what: dict[str, str]
) -> None:
    """IMAGE-035."""
    manifest = registry.push("app", "v1", WASM)
    holders = store_bundles(registry, bundle_of(OURS, manifest, **what), manifest=manifest)
    put_list(registry, manifest, referrers_index(*holders))
    found = signatures(registry.host, manifest)
    assert (len(found), is_signed_by_our_key(manifest, found)) == (1, False)


def test_signature_is_found_among_many_attestations(registry: FakeRegistry) -> None:
    """Bundles annotated with another predicate type are not fetched (IMAGE-035)."""
    manifest = registry.push("app", "v1", WASM)
    scans = [bundle_of(OURS, manifest, SCANNED) for _ in range(MAX_SIGNATURES)]
    (signed,) = store_bundles(registry, bundle_of(OURS, manifest), manifest=manifest)
    listed = json.loads(
        referrers_index(*store_bundles(registry, *scans, manifest=manifest), signed)
    )
    for entry in listed["manifests"]:
        about = SIGNED if entry["digest"] == digest(signed) else SCANNED
        entry["annotations"] = {"dev.sigstore.bundle.predicateType": about}
    put_list(registry, manifest, json.dumps(listed).encode())
    assert is_signed_by_our_key(manifest, signatures(registry.host, manifest))
    assert not [path for path in registry.asked if digest(scans[0]) in path]


@pytest.mark.parametrize(
    "bundle",
    [
        b"", b"[]", b"{}", b"[" * 10_000, b'{"dsseEnvelope":{}}', b'{"dsseEnvelope":5}',
        b'{"messageSignature":{"signature":"?"}}', b'{"messageSignature":[]}',
        b'{"dsseEnvelope":{"payload":"","payloadType":5,"signatures":[]}}',
        b"x" * 300_000,
    ],
)  # fmt: skip
def test_malformed_bundle_does_not_hide_a_valid_signature(
    registry: FakeRegistry, bundle: bytes
) -> None:
    """Anyone may attach anything to an image (IMAGE-035)."""
    manifest = registry.push("app", "v1", WASM)
    holders = store_bundles(registry, bundle, bundle_of(OURS, manifest), manifest=manifest)
    put_list(registry, manifest, referrers_index(b"what is not there", *holders))
    assert is_signed_by_our_key(manifest, signatures(registry.host, manifest))


def test_signature_copied_from_another_image_is_rejected(registry: FakeRegistry) -> None:
    """IMAGE-035."""
    manifest = registry.push("app", "v1", WASM)
    ours, other = (json.loads(bundle_of(OURS, name)) for name in (manifest, "1" * 64))
    ours["dsseEnvelope"]["signatures"] = other["dsseEnvelope"]["signatures"]
    holders = store_bundles(registry, json.dumps(ours).encode(), manifest=manifest)
    put_list(registry, manifest, referrers_index(*holders))
    assert not is_signed_by_our_key(manifest, signatures(registry.host, manifest))


@pytest.mark.parametrize("status", [200, 400, 401, 403, 405])
def test_failed_referrers_request_falls_back_to_the_tag(
    registry: FakeRegistry, status: int
) -> None:
    """Registries without the referrers API respond with various status codes (IMAGE-035)."""
    manifest = registry.push("app", "v1", WASM)
    registry.answers[f"/v2/app/referrers/sha256:{manifest}"] = (
        status,
        b"<html>a page for people</html>",
    )
    assert signatures(registry.host, manifest) == ()
    holders = store_bundles(registry, bundle_of(OURS, manifest), manifest=manifest)
    registry.answers[f"/v2/app/manifests/sha256-{manifest}"] = (200, referrers_index(*holders))
    assert is_signed_by_our_key(manifest, signatures(registry.host, manifest))


def test_busy_registry_raises_instead_of_returning_no_signatures(registry: FakeRegistry) -> None:
    """Otherwise a transient error would fail the task permanently (IMAGE-035)."""
    manifest = registry.push("app", "v1", WASM)
    registry.busy[f"/v2/app/referrers/sha256:{manifest}"] = 9
    with pytest.raises(ImageUnavailableError, match="returned HTTP 503"):
        signatures(registry.host, manifest)


def test_file_is_verified_by_its_detached_bundle(tmp_path: Path) -> None:
    """The bundle has the format of `cosign sign-blob --bundle` (IMAGE-032)."""
    program = tmp_path / "app.wasm"
    beside = tmp_path / "app.wasm.sigstore.json"
    beside.write_bytes(blob_bundle_of(OURS, WASM))
    assert find_signer([KEY], ImageDigests(PROGRAM), read_detached_signatures(program)) is KEY
    assert (
        find_signer([KEY], ImageDigests(sha256_of(b"changed")), read_detached_signatures(program))
        is None
    )
    beside.write_bytes(b"{}")
    with pytest.raises(
        ImageRejectedError, match=r"app\.wasm\.sigstore\.json is not a sigstore bundle"
    ):
        read_detached_signatures(program)
