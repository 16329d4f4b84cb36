"""Sigstore bundles, the format in which cosign 3 stores signatures.

Sources: sigstore's protobuf ``Bundle`` as JSON, the DSSE protocol 1.0, in-toto's ``Statement`` and
cosign's "Bundle Specification". An image's bundle holds an envelope around a statement that names
the manifest's digest. A file's bundle holds a signature over the file's bytes.
"""

import base64
from typing import Any, Final

from roost.wire.json import read_json

BUNDLE_TYPE: Final = "application/vnd.dev.sigstore.bundle"
"""The prefix of bundle media types, which is followed by a version."""
STATEMENT_TYPE: Final = "application/vnd.in-toto+json"
SIGNATURE_PREDICATE: Final = "https://sigstore.dev/cosign/sign/v1"
"""The predicate type of an image signature. Other types are attestations, such as scan results."""
MAX_BUNDLE_BYTES: Final = 262_144
_PREFIX: Final = b"DSSEv1 "


def read_sigstore(body: bytes) -> tuple[tuple[bytes, bytes | None], ...]:
    """Return each unverified signature in a bundle, with the bytes it signs.

    The signed bytes are None for a signature over a file's content. Certificates and transparency
    log entries are ignored, because trust is based on keys alone.

    Raises:
        ValueError: If the body is not a sigstore bundle.
    """
    try:
        bundle = read_json(body)
        if "messageSignature" in bundle:
            return ((_decode(bundle["messageSignature"]["signature"]), None),)
        envelope = bundle["dsseEnvelope"]
        signed = dsse_signing_bytes(envelope["payloadType"], _decode(envelope["payload"]))
        return tuple((_decode(entry["sig"]), signed) for entry in envelope["signatures"])
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"invalid sigstore bundle: {error!r:.100}") from None


def _decode(text: Any) -> bytes:
    return base64.b64decode(text, validate=True)


def dsse_signing_bytes(kind: str, payload: bytes) -> bytes:
    """Return the bytes that an envelope's signature covers (DSSE's "PAE")."""
    name = kind.encode()
    return b"DSSEv1 %d %b %d %b" % (len(name), name, len(payload), payload)


def statement_signs_manifest(signed: bytes, manifest: str) -> bool:
    """Return whether a signed Sigstore statement is a signature of the given image manifest."""
    if not signed.startswith(_PREFIX):
        return False
    payload = signed[signed.find(b"{") :]
    if signed != dsse_signing_bytes(STATEMENT_TYPE, payload):
        return False
    try:
        statement = read_json(payload)
        return statement["predicateType"] == SIGNATURE_PREDICATE and any(
            subject["digest"].get("sha256") == manifest for subject in statement["subject"]
        )
    except (ValueError, KeyError, TypeError, AttributeError):
        return False
