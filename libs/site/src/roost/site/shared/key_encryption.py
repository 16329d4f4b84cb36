"""Encryption of a site's signing keys in PostgreSQL, with a passphrase that only servers have.

An encrypted file is a header, a scrypt salt, a nonce, and AES-256-GCM ciphertext bound to its path.
"""

import io
import secrets
from functools import lru_cache
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from roost.client.errors import UsageError
from roost.site.shared.database import SETTINGS, SiteDatabase
from roost.site.shared.membership import PASSPHRASE_VARIABLE

_KEY_FILES: Final = frozenset({"ca-key.pem", "authority/ca-key.pem", "invites/registrar"})
_CHECK_FILE: Final = "passphrase-check"
"""An empty encrypted file, which verifies a passphrase even before the site has any key."""
_HEADER: Final = b"roost-encrypted-1\n"
_SALT_BYTES, _NONCE_BYTES = 16, 12
_MIN_PASSPHRASE_CHARS: Final = 16


def apply_passphrase(database: SiteDatabase) -> None:
    """Verify a joining server's passphrase, or encrypt the keys if it is the first to have one.

    Raises:
        UsageError: If the passphrase is missing, wrong or too short.
    """
    passphrase = database.member.passphrase
    if _verify_passphrase(database) or not passphrase:
        return
    if len(passphrase) < _MIN_PASSPHRASE_CHARS:
        raise UsageError(
            f"{PASSPHRASE_VARIABLE} must have at least {_MIN_PASSPHRASE_CHARS} characters, got "
            f"{len(passphrase)}: generate one with `openssl rand -base64 32`"
        )
    database.mark_encrypted()
    database.write(SETTINGS, _CHECK_FILE, "", io.BytesIO(_encrypt(passphrase, _CHECK_FILE, b"")))
    for path, stamp in database.stamps(SETTINGS).items():
        if path in _KEY_FILES:
            write_setting(database, path, stamp, read_setting(database, path))


def read_setting(database: SiteDatabase, path: str) -> bytes:
    """Return the content of one of the site's files, decrypted if necessary.

    Raises:
        UsageError: If it is encrypted, and this machine lacks the right passphrase.
    """
    stored = b"".join(database.read(SETTINGS, path))
    if not stored.startswith(_HEADER):
        return stored
    source, passphrase = io.BytesIO(stored.removeprefix(_HEADER)), database.member.passphrase
    cipher = _cipher(passphrase or "", source.read(_SALT_BYTES))
    try:
        return cipher.decrypt(source.read(_NONCE_BYTES), source.read(), path.encode())
    except (InvalidTag, ValueError):
        raise UsageError(
            f"cannot decrypt the site's keys in PostgreSQL: {PASSPHRASE_VARIABLE} is "
            f"{'wrong' if passphrase else 'not set'}. Set it to the site's passphrase, and restart "
            "`roost up` on this server"
        ) from None


def write_setting(database: SiteDatabase, path: str, stamp: str, content: bytes) -> None:
    """Store one of the site's files, encrypted if it is a key and the site has a passphrase.

    Raises:
        UsageError: If it must be encrypted, and this machine lacks the right passphrase.
    """
    if path in _KEY_FILES and _verify_passphrase(database):
        content = _encrypt(database.member.passphrase or "", path, content)
    database.write(SETTINGS, path, stamp, io.BytesIO(content))


def _verify_passphrase(database: SiteDatabase) -> bool:
    """Return whether the site has a passphrase, or raise `UsageError` if this machine lacks it."""
    if is_encrypted := _CHECK_FILE in database.stamps(SETTINGS):
        read_setting(database, _CHECK_FILE)
    return is_encrypted


def _encrypt(passphrase: str, path: str, content: bytes) -> bytes:
    salt, nonce = secrets.token_bytes(_SALT_BYTES), secrets.token_bytes(_NONCE_BYTES)
    return _HEADER + salt + nonce + _cipher(passphrase, salt).encrypt(nonce, content, path.encode())


@lru_cache(maxsize=8)  # Each write of a key verifies the passphrase, and scrypt is slow by design.
def _cipher(passphrase: str, salt: bytes) -> AESGCM:
    secret = passphrase.encode(errors="surrogateescape")
    return AESGCM(Scrypt(salt, length=32, n=2**15, r=8, p=1).derive(secret))
