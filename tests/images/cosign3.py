"""Creates signatures in the default format of cosign 3, following its documentation.

Written with nothing of Roost's, so that a mistake there is not made here as well.
"""

import base64
import hashlib
import json
from typing import Any, Final

import httpx
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

BUNDLE: Final = "application/vnd.dev.sigstore.bundle.v0.3+json"
MANIFEST: Final = "application/vnd.oci.image.manifest.v1+json"
INDEX: Final = "application/vnd.oci.image.index.v1+json"
STATEMENT: Final = "application/vnd.in-toto+json"
SIGNED: Final = "https://sigstore.dev/cosign/sign/v1"
SCANNED: Final = "https://cosign.sigstore.dev/attestation/vuln/v1"


def digest(body: bytes) -> str:
    """Return a digest as registries write it."""
    return f"sha256:{hashlib.sha256(body).hexdigest()}"


def base64_of(body: bytes) -> str:
    """Return bytes as JSON holds them."""
    return base64.b64encode(body).decode()


def bundle_of(
    key: ec.EllipticCurvePrivateKey, manifest: str, about: str = SIGNED, kind: str = STATEMENT
) -> bytes:
    """Sign, or attest something of, the image with this manifest: ``cosign sign --key``."""
    statement = {
        "_type": "https://in-toto.io/Statement/v1",
        "subject": [{"digest": {"sha256": manifest}, "annotations": {}}],
        "predicateType": about,
        "predicate": {},
    }
    payload = json.dumps(statement).encode()
    signed = f"DSSEv1 {len(kind)} {kind} {len(payload)} ".encode() + payload
    envelope = {
        "payload": base64_of(payload),
        "payloadType": kind,
        "signatures": [{"sig": base64_of(key.sign(signed, ec.ECDSA(hashes.SHA256())))}],
    }
    return _bundle(dsseEnvelope=envelope)


def blob_bundle_of(key: ec.EllipticCurvePrivateKey, content: bytes) -> bytes:
    """Sign a file: ``cosign sign-blob --key --bundle``."""
    said = {"algorithm": "SHA2_256", "digest": base64_of(hashlib.sha256(content).digest())}
    signature = base64_of(key.sign(content, ec.ECDSA(hashes.SHA256())))
    return _bundle(messageSignature={"messageDigest": said, "signature": signature})


def _bundle(**content: Any) -> bytes:
    material = {"publicKey": {"hint": "a hash of the key"}, "tlogEntries": []}
    return json.dumps({"mediaType": BUNDLE, "verificationMaterial": material, **content}).encode()


def referrer_manifest(bundle: bytes, manifest: str, about: str = SIGNED) -> bytes:
    """Return the manifest that attaches a bundle to an image."""
    notes = {"dev.sigstore.bundle.content": "dsse-envelope"}
    notes["dev.sigstore.bundle.predicateType"] = about
    empty = {"mediaType": "application/vnd.oci.empty.v1+json", "digest": digest(b"{}"), "size": 2}
    layer = {"mediaType": BUNDLE, "digest": digest(bundle), "size": len(bundle)}
    subject = {"mediaType": MANIFEST, "digest": f"sha256:{manifest}", "size": 500}
    held: dict[str, Any] = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "artifactType": BUNDLE,
        "config": empty,
    }
    return json.dumps(
        {**held, "layers": [layer], "subject": subject, "annotations": notes}
    ).encode()


def referrers_index(*holders: bytes, **more: Any) -> bytes:
    """Return the index of an image's referrers."""
    entry = {"mediaType": MANIFEST, "artifactType": BUNDLE, **more}
    entries = [{**entry, "digest": digest(each), "size": len(each)} for each in holders]
    return json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).encode()


def attach(repository: str, manifest: str, *bundles: bytes) -> None:
    """Push bundles to a registry that cannot list them itself: under the fallback's tag.

    Args:
        repository: Its address, such as ``http://127.0.0.1:5000/v2/app``.
        manifest: Digest of the image's manifest.
        bundles: The bundles to attach.
    """
    holders = [referrer_manifest(bundle, manifest) for bundle in bundles]
    with httpx.Client() as client:
        for blob in (b"{}", *bundles):
            place = client.post(f"{repository}/blobs/uploads/").headers["Location"]
            upload = httpx.URL(place).copy_add_param("digest", digest(blob))
            done = client.put(upload, content=blob)
            assert done.status_code == 201, done.text
        for name, kind, body in (
            *((digest(each), MANIFEST, each) for each in holders),
            (f"sha256-{manifest}", INDEX, referrers_index(*holders)),
        ):
            url = f"{repository}/manifests/{name}"
            done = client.put(url, content=body, headers={"Content-Type": kind})
            assert done.status_code == 201, done.text
