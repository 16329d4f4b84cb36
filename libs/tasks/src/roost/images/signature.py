"""Image signatures compatible with cosign key pairs: ECDSA over P-256 with SHA-256.

A registry image's signature covers a small payload that names the manifest's digest: a "simple
signing" JSON document with cosign 2, or a statement in a bundle with cosign 3 (``sigstore.py``).
A file's signature covers its bytes, as with ``cosign sign-blob``.
"""

import base64
import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from roost.images.errors import ImageRejectedError
from roost.images.manifest import parse_json
from roost.images.reference import ImageReference
from roost.images.sigstore import MAX_BUNDLE_BYTES, read_sigstore, statement_signs_manifest
from roost.wire.json import InvalidJsonError, read_json

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import (
        EllipticCurvePrivateKey,
        EllipticCurvePublicKey,
    )

PAYLOAD_TYPE: Final = "application/vnd.dev.cosign.simplesigning.v1+json"
ANNOTATION: Final = "dev.cosignproject.cosign/signature"
KIND: Final = "cosign container image signature"
MAX_PAYLOAD_BYTES: Final = 65_536
MAX_SIGNATURES: Final = 16
KEYS_SETTING: Final = "ROOST_IMAGE_KEYS"


class InvalidKeyError(ValueError):
    """A key file cannot be used. The message gives the cause and the fix."""


@dataclass(frozen=True, slots=True)
class Signature:
    """An image signature that has not been verified yet.

    Attributes:
        signature: The DER-encoded ECDSA signature.
        payload: The signed payload, which names a manifest, or None if the program is signed.
    """

    signature: bytes
    payload: bytes | None = None


@dataclass(frozen=True, slots=True)
class ImageDigests:
    """The digests that a signature must cover.

    Attributes:
        sha256: The program's digest.
        manifest: The manifest's digest, for a registry image.
    """

    sha256: str
    manifest: str | None = None


@dataclass(frozen=True, slots=True)
class TrustedKey:
    """A public key that is trusted to sign images.

    Attributes:
        file: The file it was loaded from, for error messages.
        key: The public key.
    """

    file: Path
    key: "EllipticCurvePublicKey"

    def verifies(self, content: ImageDigests, signature: Signature) -> bool:
        """Return whether this key made the signature for this content."""
        from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - 20 MB, rarely needed
        from cryptography.hazmat.primitives.asymmetric import ec, utils  # noqa: PLC0415
        from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415

        try:
            if signature.payload is None:
                scheme = ec.ECDSA(utils.Prehashed(SHA256()))
                self.key.verify(signature.signature, bytes.fromhex(content.sha256), scheme)
                return True
            self.key.verify(signature.signature, signature.payload, ec.ECDSA(SHA256()))
        except InvalidSignature:
            return False
        return is_payload_for_manifest(signature.payload, content.manifest)


def is_payload_for_manifest(payload: bytes, manifest: str | None) -> bool:
    """Return whether a payload is an image signature payload that names this manifest."""
    if manifest is not None and statement_signs_manifest(payload, manifest):
        return True
    try:
        critical = read_json(payload)["critical"]
        claim = critical["image"]["docker-manifest-digest"], critical["type"]
    except (InvalidJsonError, KeyError, TypeError):
        return False
    return manifest is not None and claim == (f"sha256:{manifest}", KIND)


def find_signer(
    keys: Sequence[TrustedKey], content: ImageDigests, found: Iterable[Signature]
) -> TrustedKey | None:
    """Return the first trusted key that made one of an image's signatures, or None."""
    signatures = list(found)[:MAX_SIGNATURES]
    return next((k for k in keys if any(k.verifies(content, sig) for sig in signatures)), None)


def require_signature(
    keys: Sequence[TrustedKey],
    content: ImageDigests,
    signatures: Sequence[Signature],
    reference: str,
) -> None:
    """Raise an error unless one of the trusted keys signed the image.

    Raises:
        ImageRejectedError: If none did. The message names the keys and the command to sign with.
    """
    if find_signer(keys, content, signatures) is not None:
        return
    key_files = " or ".join(str(key.file) for key in keys)
    problem = "has no signature"
    if signatures:
        problem = f"none of its {len(signatures)} signatures was made with that key for this image"
    raise ImageRejectedError(
        f"{reference} must be signed by {key_files} ({KEYS_SETTING}), but {problem}: "
        f"sign it with `roost image sign --key KEY {reference}`"
    )


def load_keys(files: Iterable[Path]) -> tuple[TrustedKey, ...]:
    """Load PEM public keys, such as ``cosign.pub``.

    Raises:
        InvalidKeyError: If a file is unreadable or is not a P-256 public key.
    """
    return tuple(parse_key(_content(file), file) for file in files)


def parse_key(pem: bytes, file: Path) -> TrustedKey:
    """Parse a PEM public key that was read from `file`. See ``load_keys``."""
    return TrustedKey(file, _public(pem, file))


def load_certified_keys(file: Path) -> tuple[TrustedKey, ...]:
    """Load the elliptic curve public keys from a file of PEM certificates.

    Raises:
        InvalidKeyError: If the certificates cannot be read.
    """
    from cryptography import x509  # noqa: PLC0415 - 20 MB, rarely needed
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415

    try:
        keys = [cert.public_key() for cert in x509.load_pem_x509_certificates(_content(file))]
    except ValueError as error:
        raise InvalidKeyError(f"{file} contains no PEM certificates: {error}") from None
    return tuple(
        TrustedKey(file, key) for key in keys if isinstance(key, ec.EllipticCurvePublicKey)
    )


def _content(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError as error:
        raise InvalidKeyError(f"{file}: {error.strerror}") from error


def _public(pem: bytes, file: Path) -> "EllipticCurvePublicKey":
    from cryptography.exceptions import UnsupportedAlgorithm  # noqa: PLC0415
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415
    from cryptography.hazmat.primitives.serialization import load_pem_public_key  # noqa: PLC0415

    try:
        key = load_pem_public_key(pem)
    except (ValueError, UnsupportedAlgorithm):
        hint = "; this is a private key" if b"PRIVATE KEY" in pem else ""
        raise InvalidKeyError(f"{file} is not a PEM public key such as cosign.pub{hint}") from None
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise InvalidKeyError(
            f"{file} is not an ECDSA P-256 key, the type that `cosign` and Roost use"
        )
    return key


def build_payload(reference: ImageReference, manifest: str) -> bytes:
    """Return the payload to sign for a registry image, formatted exactly as cosign does."""
    critical: dict[str, Any] = {
        "identity": {"docker-reference": f"{reference.host}/{reference.name}"},
        "image": {"docker-manifest-digest": f"sha256:{manifest}"},
        "type": KIND,
    }
    text = json.dumps({"critical": critical, "optional": None}, separators=(",", ":"))
    return text.encode()


def sign(key: "EllipticCurvePrivateKey", content: ImageDigests, payload: bytes | None) -> Signature:
    """Sign an image: its cosign payload if one is given, otherwise the program's own digest."""
    from cryptography.hazmat.primitives.asymmetric import ec, utils  # noqa: PLC0415
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415

    if payload is not None:
        return Signature(key.sign(payload, ec.ECDSA(SHA256())), payload)
    digest = bytes.fromhex(content.sha256)
    return Signature(key.sign(digest, ec.ECDSA(utils.Prehashed(SHA256()))))


def signature_to_base64(signature: Signature) -> str:
    """Return a signature in base64, as ``cosign sign-blob`` writes it."""
    return base64.b64encode(signature.signature).decode("ascii")


def signature_path(program: Path) -> Path:
    """Return the path of a file's signature, for ``cosign sign-blob --output-signature``."""
    return program.with_name(f"{program.name}.sig")


def read_detached_signatures(program: Path) -> tuple[Signature, ...]:
    """Return the signatures beside a file: those in ``FILE.sig`` and ``FILE.sigstore.json``.

    Raises:
        ImageRejectedError: If either file exists but is unreadable or malformed.
    """
    bundle = program.with_name(f"{program.name}.sigstore.json")
    return (
        *_read(signature_path(program), "signature in base64", _from_base64),
        *_read(bundle, "sigstore bundle", _from_sigstore),
    )


def _read(
    file: Path, what: str, read: Callable[[bytes], tuple[Signature, ...]]
) -> tuple[Signature, ...]:
    try:
        with file.open("rb") as opened:
            return read(opened.read(MAX_BUNDLE_BYTES))
    except FileNotFoundError:
        return ()
    except (OSError, ValueError) as error:
        raise ImageRejectedError(f"{file} is not a {what} ({error})") from None


def _from_base64(body: bytes) -> tuple[Signature, ...]:
    return (Signature(base64.b64decode(body.strip(), validate=True)),)


def _from_sigstore(body: bytes) -> tuple[Signature, ...]:
    return tuple(Signature(*entry) for entry in read_sigstore(body))


def encode_signature_bundle(signatures: Iterable[Signature]) -> bytes:
    """Serialize signatures as one JSON object, to send alongside a blob or to store on disk."""
    entries = [
        {"signature": signature_to_base64(sig)}
        | ({"payload": _text(sig.payload)} if sig.payload is not None else {})
        for sig in signatures
    ]
    return json.dumps({"v": 1, "signatures": entries}).encode()


def decode_signature_bundle(body: bytes, where: str) -> tuple[Signature, ...]:
    """Parse the output of ``encode_signature_bundle``.

    Raises:
        ImageRejectedError: If the bundle is malformed or too large.
    """
    if len(body) > MAX_SIGNATURES * 2 * MAX_PAYLOAD_BYTES:
        raise ImageRejectedError(f"{where}: the signature bundle is too large")
    entries = parse_json(body, where, "bundle of signatures").get("signatures")
    try:
        return tuple(_from_text(entry) for entry in list(entries or ())[:MAX_SIGNATURES])
    except (AttributeError, TypeError, KeyError, ValueError) as error:
        raise ImageRejectedError(
            f"{where}: this is not a bundle of signatures ({error!r:.100})"
        ) from None


def _text(content: bytes) -> str:
    return base64.b64encode(content).decode("ascii")


def _from_text(entry: Any) -> Signature:
    payload = entry.get("payload")
    return Signature(
        base64.b64decode(entry["signature"], validate=True),
        None if payload is None else base64.b64decode(payload, validate=True),
    )
