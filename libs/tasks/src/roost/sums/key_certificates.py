"""Key certificates (cards), which bind a key to a device so that a broker cannot substitute one.

The site's CA certifies an intermediate key, the registrar, for a year, and the registrar signs the
cards. The enrollment process therefore does not need the CA's own key.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256
from itertools import product
from typing import TYPE_CHECKING, Final

from pydantic import BaseModel, ConfigDict
from roost.protocol.task.secure_sum.sums import Card, SummingDevice
from roost.sums.keys import LABEL, dump, is_signature_valid, load, public_key_bytes, sign

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

CERTIFICATE_LIFETIME_S: Final = 30 * 86_400
"""A card's lifetime: how long a peer that misses a revocation may still trust the key."""
RENEW_AFTER_S: Final = 7 * 86_400
_EXPIRED: Final = "its key certificate has expired"


class _StoredRegistrar(BaseModel):
    """The serialized form of the intermediate key that signs devices' key certificates."""

    model_config = ConfigDict(extra="ignore", frozen=True)

    key: str
    until: int
    certificates: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class CertificateRegistrar:
    """The intermediate key that signs devices' key certificates (cards).

    Attributes:
        key: The private key.
        until: The expiry time, in Unix seconds.
        certificates: The CA's signature over the key and expiry. During a CA rotation, this also
            includes the previous CA's signature.
    """

    key: "EllipticCurvePrivateKey"
    until: int
    certificates: tuple[str, ...]

    def encode(self) -> str:
        """Serialize the intermediate signing key. The result includes the secret private key."""
        stored = _StoredRegistrar(
            key=dump(self.key).decode(), until=self.until, certificates=self.certificates
        )
        return stored.model_dump_json()

    @staticmethod
    def decode(content: bytes) -> "CertificateRegistrar":
        """Parse an intermediate signing key that ``encode`` serialized.

        Raises:
            ValueError: If the content is malformed.
        """
        stored = _StoredRegistrar.model_validate_json(content)
        return CertificateRegistrar(load(stored.key.encode()), stored.until, stored.certificates)


@dataclass(frozen=True, slots=True)
class TrustAnchors:
    """The trusted inputs with which a device verifies other devices' key certificates.

    Attributes:
        authorities: The public keys of the trusted CAs.
        now: The current time, in Unix seconds.
    """

    authorities: tuple[bytes, ...]
    now: float


def certify_registrar(
    authorities: Iterable["EllipticCurvePrivateKey"], key: "EllipticCurvePrivateKey", until: int
) -> CertificateRegistrar:
    """Have CAs authorize an intermediate key to sign key certificates until a Unix time."""
    text = _of_registrar(public_key_bytes(key), until)
    return CertificateRegistrar(
        key, until, tuple(sign(ca_key, text).hex() for ca_key in authorities)
    )


def is_registrar_certified(registrar: CertificateRegistrar, authorities: Iterable[bytes]) -> bool:
    """Return whether one of the CAs authorized an intermediate key to sign key certificates."""
    text = _of_registrar(public_key_bytes(registrar.key), registrar.until)
    return _is_by_any(authorities, text, registrar.certificates)


def issue_certificate(registrar: CertificateRegistrar, name: str, key: str, until: float) -> Card:
    """Issue a certificate for a device's key, expiring no later than the key that signs it.

    Args:
        registrar: The signer.
        name: The device's ID.
        key: The device's public signing key, in hex.
        until: The card's expiry time, in Unix seconds.
    """
    expires_at = min(int(until), registrar.until)
    return Card(
        until=expires_at,
        signature=sign(registrar.key, _of_device(name, key, expires_at)).hex(),
        registrar=public_key_bytes(registrar.key).hex(),
        registrar_until=registrar.until,
        certificates=registrar.certificates,
    )


def needs_renewal(card: Card | None, now: float) -> bool:
    """Return whether a device's key certificate is missing or due for renewal."""
    return card is None or card.until < now + CERTIFICATE_LIFETIME_S - RENEW_AFTER_S


def find_certificate_error(
    name: str, key: str, card: Card | None, trust: TrustAnchors
) -> str | None:
    """Return why a certificate fails to prove that a key is this device's, or None if it does."""
    if card is None:
        return "it has no key certificate"
    registrar = bytes.fromhex(card.registrar)
    certified = _of_registrar(registrar, card.registrar_until)
    if not _is_by_any(trust.authorities, certified, card.certificates):
        return "its key certificate is from another site"
    signed = _of_device(name, key, card.until)
    if not is_signature_valid(registrar, signed, bytes.fromhex(card.signature)):
        return "its key certificate is for another name or key"
    if min(card.until, card.registrar_until) < trust.now:
        return _EXPIRED
    return None


def key_fingerprint(key: str, digits: int = 16) -> str:
    """Return a key's fingerprint for manual comparison: the start of its SHA-256."""
    return sha256(bytes.fromhex(key)).hexdigest()[:digits]


def find_first_certificate_error(
    devices: Iterable[SummingDevice], trust: TrustAnchors
) -> str | None:
    """Return an error, with the fix, for the first device with no valid certificate, or None."""
    for peer in devices:
        reason = find_certificate_error(peer.id, peer.sign, peer.card, trust)
        if reason == _EXPIRED:
            return (
                f"the key certificate of {peer.id} has expired; the device renews it from the "
                "server it enrolled with, provided that `roost up --listen` is running there and "
                "the clocks are correct"
            )
        if reason is not None:
            return (
                f"the keys of {peer.id} are not certified: {reason}. If you know this device, run "
                f"`roost device certify {peer.id}` on the broker's machine"
            )
    return None


def parse_ca_keys(pem: bytes) -> tuple[bytes, ...]:
    """Return the P-256 public keys in a set of PEM certificates.

    Raises:
        ValueError: If there is no certificate.
    """
    from cryptography import x509  # noqa: PLC0415 - takes memory
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat  # noqa: PLC0415

    public_keys = [cert.public_key() for cert in x509.load_pem_x509_certificates(pem)]
    return tuple(
        key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        for key in public_keys
        if isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ec.SECP256R1)
    )


def _is_by_any(authorities: Iterable[bytes], text: bytes, signatures: Iterable[str]) -> bool:
    pairs = product(authorities, map(bytes.fromhex, signatures))
    return any(is_signature_valid(authority, text, signature) for authority, signature in pairs)


def _of_registrar(key: bytes, until: int) -> bytes:
    return LABEL + b"registrar" + until.to_bytes(8, "big") + key


def _of_device(name: str, key: str, until: int) -> bytes:
    return LABEL + b"card" + until.to_bytes(8, "big") + bytes.fromhex(key) + name.encode()
