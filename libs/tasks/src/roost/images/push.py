"""Pushing programs and signatures to an OCI registry (Distribution Specification 1.1)."""

import json
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urljoin

from roost.images.errors import ImageNotFoundError, ImageUnavailableError
from roost.images.manifest import (
    MANIFEST_TYPE,
    descriptor,
    layers_of,
    parse_json,
    sha256_of,
    write_manifest,
)
from roost.images.reference import ImageReference
from roost.images.registry import RepositorySession
from roost.images.registry_client import RegistryClient
from roost.images.signature import ANNOTATION, PAYLOAD_TYPE, Signature, signature_to_base64
from roost.images.signature_lookup import signature_tag

if TYPE_CHECKING:
    import httpx

ACTIONS: Final = "pull,push"
_SIGNATURE_CONFIG: Final = "application/vnd.oci.image.config.v1+json"
_CREATED: Final = 201
_ACCEPTED: Final = 202
_OK: Final = 200


def push_image(talk: RegistryClient, wasm: bytes) -> ImageReference:
    """Push a program under the tag of the client's reference, and return a reference by digest.

    Raises:
        ImageUnavailableError: If the registry is unreachable or rejects the push.
    """
    manifest, config = write_manifest(wasm)
    for blob in (config, wasm):
        _push_blob(talk, blob)
    _put_manifest(talk, talk.reference.tag_or_digest, manifest)
    return ImageReference(talk.reference.host, talk.reference.name, None, sha256_of(manifest))


def push_signature(talk: RegistryClient, sha256: str, signature: Signature) -> None:
    """Add a signature to an image in a registry, at the location where cosign looks for it.

    Args:
        talk: The registry client.
        sha256: The manifest's digest.
        signature: A signature whose payload names the manifest.

    Raises:
        ImageUnavailableError: If the registry is unreachable or rejects the push.
    """
    payload = signature.payload or b""
    _push_blob(talk, payload)
    layers = _existing_signatures(talk, signature_tag(sha256))
    layers.append(descriptor(PAYLOAD_TYPE, payload, **{ANNOTATION: signature_to_base64(signature)}))
    config = json.dumps(
        {
            "architecture": "",
            "created": "0001-01-01T00:00:00Z",
            "os": "",
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]},
            "config": {},
        }
    ).encode()
    _push_blob(talk, config)
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": descriptor(_SIGNATURE_CONFIG, config),
        "layers": layers,
    }
    _put_manifest(talk, signature_tag(sha256), json.dumps(manifest).encode())


def _existing_signatures(talk: RegistryClient, tag: str) -> list[dict[str, Any]]:
    try:
        body = RepositorySession(talk, 0).fetch_raw_manifest(tag)
    except ImageNotFoundError:
        return []
    return layers_of(parse_json(body, tag, "signature"), tag)


def _push_blob(talk: RegistryClient, blob: bytes) -> None:
    digest = f"sha256:{sha256_of(blob)}"
    with talk.request("HEAD", f"{talk.base}/blobs/{digest}") as response:
        if response.status_code == _OK:
            return
    uploads_url = f"{talk.base}/blobs/uploads/"
    with talk.request("POST", uploads_url) as response:
        _expect(talk, response, _ACCEPTED, f"POST {uploads_url}")
        upload = urljoin(str(response.url), response.headers.get("Location", ""))
    upload += f"{'&' if '?' in upload else '?'}digest={digest.replace(':', '%3A')}"
    headers = {"Content-Type": "application/octet-stream"}
    with talk.request("PUT", upload, headers, blob) as response:
        _expect(talk, response, _CREATED, f"PUT {upload.partition('?')[0]}")


def _put_manifest(talk: RegistryClient, wanted: str, manifest: bytes) -> None:
    url = f"{talk.base}/manifests/{wanted}"
    with talk.request("PUT", url, {"Content-Type": MANIFEST_TYPE}, manifest) as response:
        _expect(talk, response, _CREATED, f"PUT {url}")


def _expect(talk: RegistryClient, answer: "httpx.Response", status: int, what: str) -> None:
    if answer.status_code == status:
        return
    if answer.status_code in (401, 403):
        talk.raise_for_status(answer, what)
    detail = talk.read(answer, what, 65_536)[:200].decode(errors="replace")
    raise ImageUnavailableError(
        f"the registry {talk.reference.host} returned HTTP {answer.status_code} for {what}: "
        f"{detail}"
    )
