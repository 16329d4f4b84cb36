"""A device's keys, one for signing and one for key agreement, and the primitives that use them.

There are two keys, both P-256, because browsers support that curve and bind each key to one use.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from roost.protocol.task.secure_sum.sums import DeviceKeys, SumPlan

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
    from cryptography.hazmat.primitives.ciphers import CipherContext

LABEL: Final = b"roost-sum/1 "
NONCE_BYTES: Final = 12
_HALF: Final = 32
_MAX_CACHED_SECRETS: Final = 256


@dataclass(frozen=True, slots=True)
class PrivateKeys:
    """A device's private signing and key agreement keys."""

    sign: "EllipticCurvePrivateKey"
    agree: "EllipticCurvePrivateKey"
    _secrets: dict[str, bytes] = field(default_factory=dict, compare=False, repr=False)

    def secret_with(self, other: str) -> bytes:
        """Return the ECDH secret shared with a key in hex. It does not depend on the sum.

        Raises:
            ValueError: If the other key is not a valid P-256 point.
        """
        if (secret := self._secrets.get(other)) is None:
            if len(self._secrets) >= _MAX_CACHED_SECRETS:
                self._secrets.clear()
            secret = self._secrets[other] = shared_secret(self.agree, bytes.fromhex(other))
        return secret


def generate() -> PrivateKeys:
    """Generate a device's keys."""
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415 - takes memory

    sign, agree = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    return PrivateKeys(sign, agree)


def public_device_keys(own: PrivateKeys) -> DeviceKeys:
    """Return a device's public keys, with the agreement key signed by the signing key."""
    agree = public_key_bytes(own.agree)
    signature = sign(own.sign, agreement_key_statement(agree)).hex()
    return DeviceKeys(
        sign=public_key_bytes(own.sign).hex(),
        agree=agree.hex(),
        signature=signature,
        plan_version=SumPlan.VERSION,
    )


def dump(key: "EllipticCurvePrivateKey") -> bytes:
    """Serialize a private key as unencrypted PKCS #8 PEM."""
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat  # noqa: PLC0415 - as above

    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def load(content: bytes) -> "EllipticCurvePrivateKey":
    """Parse a PEM private key.

    Raises:
        ValueError: If the content is not a private key.
        TypeError: If the key is not an elliptic curve key on P-256.
    """
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.serialization import load_pem_private_key  # noqa: PLC0415 - as above

    key = load_pem_private_key(content, None)
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, ec.SECP256R1):
        raise TypeError("the private key must be an elliptic curve key on P-256")
    return key


def public_key_bytes(key: "EllipticCurvePrivateKey") -> bytes:
    """Return a public key in the browsers' raw format: a 65-byte uncompressed point."""
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat  # noqa: PLC0415 - takes memory

    return key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


def agreement_key_statement(agree: bytes) -> bytes:
    """Return the message that a device signs to certify its own agreement key."""
    return LABEL + b"agree" + agree


def shared_secret(key: "EllipticCurvePrivateKey", other: bytes) -> bytes:
    """Return the ECDH shared secret of two devices.

    Raises:
        ValueError: If the other key is not a valid P-256 point.
    """
    from cryptography.hazmat.primitives.asymmetric import ec  # noqa: PLC0415 - as above

    return key.exchange(
        ec.ECDH(), ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), other)
    )


def derive_key(secret: bytes, plan: bytes, purpose: str, size: int) -> bytes:
    """Derive a key for one purpose in a secure sum: HKDF-SHA-256 salted with the plan's digest."""
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF  # noqa: PLC0415 - as above

    return HKDF(SHA256(), size, salt=plan, info=LABEL + purpose.encode()).derive(secret)


def seal(key: bytes, nonce: bytes, text: bytes) -> bytes:
    """Encrypt with AES-GCM, and return a box: the nonce followed by the ciphertext."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # noqa: PLC0415 - as above

    return nonce + AESGCM(key).encrypt(nonce, text, None)


def unseal(key: bytes, box: bytes) -> bytes:
    """Decrypt the AES-GCM nonce and ciphertext that `seal` returned.

    Raises:
        ValueError: If it was encrypted with another key or modified.
    """
    from cryptography.exceptions import InvalidTag  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # noqa: PLC0415 - as above

    try:
        return AESGCM(key).decrypt(box[:NONCE_BYTES], box[NONCE_BYTES:], None)
    except InvalidTag:
        raise ValueError("cannot decrypt a share: wrong key or modified data") from None


def sign(key: "EllipticCurvePrivateKey", text: bytes) -> bytes:
    """Sign with ECDSA and SHA-256, returning r and s concatenated, as browsers do."""
    from cryptography.hazmat.primitives.asymmetric import ec, utils  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415 - as above

    r, s = utils.decode_dss_signature(key.sign(text, ec.ECDSA(SHA256())))
    return r.to_bytes(_HALF, "big") + s.to_bytes(_HALF, "big")


def is_signature_valid(key: bytes, text: bytes, signature: bytes) -> bool:
    """Return whether a signature is valid for this key and text."""
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.asymmetric import ec, utils  # noqa: PLC0415 - as above
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415 - as above

    r, s = signature[:_HALF], signature[_HALF:]
    encoded = utils.encode_dss_signature(int.from_bytes(r, "big"), int.from_bytes(s, "big"))
    try:
        public_key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), key)
        public_key.verify(encoded, text, ec.ECDSA(SHA256()))
    except (InvalidSignature, ValueError):
        return False
    return True


def keystream(key: bytes) -> "CipherContext":
    """Return a ChaCha20 encryptor (nonce 0, counter 0). Encrypting zeros yields the keystream."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms  # noqa: PLC0415

    return Cipher(algorithms.ChaCha20(key, bytes(16)), mode=None).encryptor()


def keystream_bytes(key: bytes, size: int) -> bytes:
    """Return the first `size` bytes of a key's keystream."""
    return keystream(key).update(bytes(size))
