"""Finding an image's signatures where cosign stores them in the registry.

cosign 2 stores them in a manifest tagged ``sha256-….sig``. cosign 3 attaches one sigstore bundle
per signature, which the registry lists (OCI Distribution 1.1, "Listing Referrers"). On registries
without that API, the list is tagged ``sha256-…``. This module does not verify signatures.
"""

import base64
import binascii
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, Final, Protocol

from roost.images.errors import ImageNotFoundError, ImageRejectedError
from roost.images.manifest import (
    INDEX_TYPE,
    MAX_MANIFEST_BYTES,
    Layer,
    layers_of,
    parse_json,
    read_layer,
    sha256_of,
)
from roost.images.registry_client import RegistryClient
from roost.images.signature import (
    ANNOTATION,
    MAX_PAYLOAD_BYTES,
    MAX_SIGNATURES,
    PAYLOAD_TYPE,
    Signature,
)
from roost.images.sigstore import BUNDLE_TYPE, MAX_BUNDLE_BYTES, SIGNATURE_PREDICATE, read_sigstore

_ATTACHMENT_TAG: Final = re.compile(r"sha256-[0-9a-f]{64}(\.\w+)?")
_PREDICATE_ANNOTATION: Final = "dev.sigstore.bundle.predicateType"
_MAX_BUNDLES: Final = 50
_OK: Final = 200


class Repository(Protocol):
    """The operations on a repository that a signature lookup needs."""

    @property
    def client(self) -> RegistryClient:
        """The HTTP client for the repository."""

    def fetch_raw_manifest(self, wanted: str) -> bytes:
        """Return the raw manifest for a tag or digest."""

    def blob(self, layer: Layer) -> bytes:
        """Fetch and verify a small blob."""


def signature_tag(sha256: str) -> str:
    """Return the tag under which cosign 2 stores a manifest's signatures."""
    return f"sha256-{sha256}.sig"


def is_cosign_attachment_tag(tag: str) -> bool:
    """Return whether a tag is one that cosign creates for an image's attachments."""
    return _ATTACHMENT_TAG.fullmatch(tag) is not None


def find_signatures(visit: Repository, sha256: str) -> tuple[Signature, ...]:
    """Return the unverified signatures attached to a manifest.

    Args:
        visit: A session with the image's repository.
        sha256: The manifest's digest.

    Raises:
        ImageUnavailableError: If the registry does not respond.
        ImageRejectedError: If the signature tag holds something other than signatures.
    """
    tagged = _tagged(visit, sha256)
    return (*tagged, *islice(_bundled(visit, sha256), MAX_SIGNATURES - len(tagged)))


def _tagged(visit: Repository, sha256: str) -> tuple[Signature, ...]:
    tag = signature_tag(sha256)
    url = f"{visit.client.base}/manifests/{tag}"
    try:
        body = visit.fetch_raw_manifest(tag)
    except ImageNotFoundError:
        return ()
    layers = layers_of(parse_json(body, url, "signature"), url)
    signing = [layer for layer in layers if layer["mediaType"] == PAYLOAD_TYPE]
    return tuple(_simple(visit, layer, url) for layer in signing[:MAX_SIGNATURES])


def _simple(visit: Repository, descriptor: dict[str, Any], url: str) -> Signature:
    layer = read_layer(descriptor, url, MAX_PAYLOAD_BYTES)
    annotations = descriptor.get("annotations")
    text = annotations.get(ANNOTATION) if isinstance(annotations, dict) else None
    try:
        signature = base64.b64decode(text if isinstance(text, str) else "?", validate=True)
    except (binascii.Error, ValueError):
        raise ImageRejectedError(f"{url}: a signature has no annotation {ANNOTATION}") from None
    return Signature(signature, visit.blob(layer))


def _bundled(visit: Repository, sha256: str) -> Iterator[Signature]:
    """Yield the signatures in all Sigstore bundles attached to an image manifest.

    Anyone can attach anything to an image, so unreadable attachments are skipped.
    """
    for entry in islice(filter(_may_be_signature, _referrers(visit, sha256)), _MAX_BUNDLES):
        try:
            yield from _of_bundle(visit, str(entry.get("digest")))
        except (ImageRejectedError, ImageNotFoundError, ValueError):
            continue


def _of_bundle(visit: Repository, digest: str) -> Iterator[Signature]:
    url = f"{visit.client.base}/manifests/{digest}"
    body = visit.fetch_raw_manifest(digest)
    if digest != f"sha256:{sha256_of(body)}":
        raise ImageRejectedError(f"{url}: the content does not match its digest")
    for layer in layers_of(parse_json(body, url, "manifest"), url)[:1]:
        if layer["mediaType"].startswith(BUNDLE_TYPE):
            bundle = visit.blob(read_layer(layer, url, MAX_BUNDLE_BYTES))
            for signature, signed in read_sigstore(bundle):
                if len(signed or b"") <= MAX_PAYLOAD_BYTES:
                    yield Signature(signature, signed)


def _may_be_signature(entry: Any) -> bool:
    """Return whether an image attachment may be a signature, as registries may omit its type."""
    if not isinstance(entry, dict):
        return False
    kind, annotations = entry.get("artifactType"), entry.get("annotations")
    predicate_type = (
        annotations.get(_PREDICATE_ANNOTATION) if isinstance(annotations, dict) else None
    )
    return str(kind or BUNDLE_TYPE).startswith(BUNDLE_TYPE) and predicate_type in (
        None,
        SIGNATURE_PREDICATE,
    )


def _referrers(visit: Repository, sha256: str) -> list[Any]:
    """List the descriptors of a manifest's attachments."""
    talk, bodies = visit.client, dict[str, bytes]()
    # Registries without the referrers API fail in many ways, some by redirecting to a web page.
    with suppress(ImageRejectedError):
        first_url = f"{talk.base}/referrers/sha256:{sha256}"
        for url, response in talk.pages(first_url, {"Accept": INDEX_TYPE}):
            content_type = response.headers.get("Content-Type", "")
            if response.status_code != _OK or not content_type.startswith(INDEX_TYPE):
                break
            bodies[url] = talk.read(response, url, MAX_MANIFEST_BYTES)
            if sum(map(len, bodies.values())) > MAX_MANIFEST_BYTES:
                break
    if not bodies:
        try:
            url = f"{talk.base}/manifests/sha256-{sha256}"
            bodies[url] = visit.fetch_raw_manifest(f"sha256-{sha256}")
        except ImageNotFoundError:
            return []
    return [entry for url, body in bodies.items() for entry in _entries(body, url)]


def _entries(body: bytes, url: str) -> list[Any]:
    manifests = parse_json(body, url, "list of referrers").get("manifests")
    return manifests if isinstance(manifests, list) else []
