"""The built-in WebAssembly guests for training and statistics.

The training guest, `fl-client.wasm`, is a WASI preview 1 command whose contract is described in
docs/reference/training-guest.md. `roost.client_wasm.reference` computes the same updates in NumPy,
for tests and for verifying a round. The statistics guest, `stats.wasm`, follows
specs/statistics.md.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

__all__ = [
    "ANALYSES",
    "AUC",
    "STATISTICS",
    "TRAINING",
    "TREES_PURPOSE",
    "GuestDamagedError",
    "guest_digest",
    "guest_path",
    "stats_guest_digest",
    "stats_guest_path",
]

ANALYSES = ("describe", "quantiles", "histogram", "crosstab", "corr", "glm", "km", "cox", "roc")
"""The analyses that a device owner can allow the statistics guest to run."""

# The purposes in purposes.toml, for which a dataset's owner admits the guests.
TRAINING = "training"
STATISTICS = "statistics"
TREES_PURPOSE = "trees"
AUC = "auc"


class GuestDamagedError(Exception):
    """The installed guest does not match its recorded digest; reinstall the package."""


def guest_path() -> Path:
    """Return the path of the guest, a `wasm32-wasi` module of about 300 KB."""
    return Path(__file__).with_name("fl-client.wasm")


def guest_digest() -> str:
    """Verify the guest and return its SHA-256 digest as 64 hexadecimal digits.

    Raises:
        GuestDamagedError: If the file does not match the recorded digest.
    """
    return _verified_digest(guest_path())


def stats_guest_path() -> Path:
    """Return the path of the statistics guest, a `wasm32-wasi` module."""
    return Path(__file__).with_name("stats.wasm")


def stats_guest_digest() -> str:
    """Verify the statistics guest and return its SHA-256 digest as 64 hexadecimal digits.

    Raises:
        GuestDamagedError: If the file does not match the recorded digest.
    """
    return _verified_digest(stats_guest_path())


def _verified_digest(path: Path) -> str:
    recorded = path.with_name(path.name + ".sha256").read_text(encoding="ascii").split()[0]
    actual = hashlib.sha256(path.read_bytes()).hexdigest()
    if actual != recorded:
        message = f"{path} has digest {actual}, not {recorded}; reinstall Roost from its repository"
        raise GuestDamagedError(message)
    return recorded
