"""The WebAssembly training guest and its NumPy reference implementation.

The guest, `fl-client.wasm`, is a WASI preview 1 command whose contract is described in
docs/reference/training-guest.md. `roost.client_wasm.reference` computes the same updates in NumPy,
for tests and for verifying a round.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

__all__ = ["GuestDamagedError", "guest_digest", "guest_path", "released_guests"]


class GuestDamagedError(Exception):
    """The installed guest does not match its recorded digest; reinstall the package."""


def guest_path() -> Path:
    """Return the path of the guest, a `wasm32-wasi` module of under 300 KB."""
    return Path(__file__).with_name("fl-client.wasm")


def released_guests() -> tuple[Path, ...]:
    """Return the guests of earlier releases, which requests and data policies may pin by digest."""
    return tuple(sorted(Path(__file__).with_name("released").glob("*.wasm")))


def guest_digest() -> str:
    """Verify the guest and return its SHA-256 digest as 64 hexadecimal digits.

    Raises:
        GuestDamagedError: If the file does not match the recorded digest.
    """
    path = guest_path()
    recorded = path.with_name(path.name + ".sha256").read_text(encoding="ascii").split()[0]
    actual = hashlib.sha256(path.read_bytes()).hexdigest()
    if actual != recorded:
        message = f"{path} has digest {actual}, not {recorded}; install roost-client-wasm again"
        raise GuestDamagedError(message)
    return recorded
