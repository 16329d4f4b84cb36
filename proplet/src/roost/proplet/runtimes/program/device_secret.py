"""The device's secret, from which each program gets separate secrets (PROG-016)."""

import hmac
import secrets
import threading
from pathlib import Path
from typing import Final

from roost.chassis.files import write_atomic
from roost.proplet.errors import PropletError

SECRET_FILE_NAME: Final = "device-secret"  # noqa: S105 - a file's name
PUBLIC_SEEDS_VARIABLE: Final = "ROOST_PUBLIC_SEEDS"
"""The process variable with which the owner allows seeds that the server can compute."""
_SECRET_BYTES: Final = 32
_CREATING: Final = threading.Lock()


def load_secret(file: Path, initial: bytes | None = None) -> bytes:
    """Return the secret in a file, first storing `initial` or a random one if there is none.

    Raises:
        OSError: If the file cannot be read or created.
    """
    with _CREATING:
        if not file.exists():
            file.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(file, initial or secrets.token_bytes(_SECRET_BYTES), mode=0o600)
    return file.read_bytes()


def derive_secrets(file: Path, account: str, identity: str) -> dict[str, str]:
    """Return the variables with a program's secrets, which reveal no other program's.

    Args:
        file: The device's secret.
        account: The name that all versions of the program share.
        identity: The name of this version.

    Raises:
        PropletError: If the file is damaged.
    """
    if len(secret := load_secret(file)) < _SECRET_BYTES:
        raise PropletError(f"{file} is damaged; restore it, or delete it to get a new secret")
    owners = {"ROOST_PROGRAM_SECRET": account, "ROOST_VERSION_SECRET": identity}
    return {
        variable: hmac.digest(secret, f"{variable} {owner}".encode(), "sha256").hex()
        for variable, owner in owners.items()
    }
