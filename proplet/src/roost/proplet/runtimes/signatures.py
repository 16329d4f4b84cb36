"""Signature verification for the releases and scripts that a site's server sends."""

import base64
import binascii
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

from roost.chassis.transfer.blobs import file_sha256
from roost.images.signature import (
    ImageDigests,
    Signature,
    TrustedKey,
    find_signer,
    load_certified_keys,
    load_keys,
)
from roost.proplet.errors import ImageRefusedError

Result = TypeVar("Result")


class UnknownSignerError(ImageRefusedError):
    """A file is signed, but not by a trusted key."""


def verify_with_current_ca(
    verify: Callable[[], Result], refresh_ca: Callable[[], object]
) -> Result:
    """Run a verification; if the signer is unknown, check for a new CA and retry (BROKER-047)."""
    try:
        return verify()
    except UnknownSignerError:
        refresh_ca()
    return verify()


def trusted_keys(files: Sequence[Path] | None, authority: Path | None) -> tuple[TrustedKey, ...]:
    """Return the keys that may sign on behalf of the site.

    Args:
        files: The public keys that the device owner configured, or None to rely on the site's CA.
        authority: The file with the CA certificates that this device trusts.

    Raises:
        InvalidKeyError: If a key cannot be read.
    """
    if files is not None:
        return load_keys(files)
    return () if authority is None else load_certified_keys(authority)


def require_signature(what: str, file: Path, signature: Path, keys: Sequence[TrustedKey]) -> None:
    """Require a file to be signed by one of ``keys``.

    Args:
        what: A description of the file, for error messages.
        file: The signed file.
        signature: The file that holds the base64-encoded signature.
        keys: The trusted keys.

    Raises:
        ImageRefusedError: If the signature is missing or is not from a trusted key.
    """
    try:
        signed = Signature(base64.b64decode(signature.read_bytes(), validate=True))
    except (FileNotFoundError, binascii.Error):
        raise ImageRefusedError(
            f"{what} has no signature; send it from the broker's machine, which signs it, or sign "
            "it first with `roost image sign --key KEY FILE`"
        ) from None
    if find_signer(keys, ImageDigests(file_sha256(file)), [signed]) is None:
        names = " or ".join(dict.fromkeys(str(key.file) for key in keys)) or "none"
        raise UnknownSignerError(
            f"{what} is not signed by a key that this device's owner trusts; trusted keys: {names} "
            "(ROOST_SITE_KEYS)"
        )
