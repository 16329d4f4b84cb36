"""The image references by which requests name the built-in guests.

A request lists the guest of this release and then that of the previous release, because the terms
of a device that is one release behind name that guest by its digest. The manager gives each device
the first image that it allows (TASK-113).
"""

from functools import cache
from pathlib import Path
from typing import Final

from roost.client_wasm import guest_digest, guest_path, stats_guest_digest, stats_guest_path

# Peer: 0.6.0
PREVIOUS_TRAINING_DIGEST: Final = "f70c2c60f085bdcf0e1956f9058032d0a65a9e45d3748d15a8c0067c8393fe12"
# Peer: 0.6.0
PREVIOUS_STATISTICS_DIGEST: Final = (
    "dc81da842b918ecb25e3b9b975907801f71f6361a79a38425f5d1da8e6ccfd62"
)
_REFERENCE: Final = "blob:operator/{}"
_RELEASED: Final = Path(__file__).with_name("released")


@cache
def training_images() -> tuple[str, ...]:
    """Return the references of the training guests of this release and the previous one."""
    return _references(guest_digest(), PREVIOUS_TRAINING_DIGEST)


@cache
def statistics_images() -> tuple[str, ...]:
    """Return the references of the statistics guests of this release and the previous one."""
    return _references(stats_guest_digest(), PREVIOUS_STATISTICS_DIGEST)


def guest_files() -> dict[str, Path]:
    """Return the file of every guest that this release ships, by its digest."""
    return {
        PREVIOUS_TRAINING_DIGEST: _RELEASED / f"fl-client-{PREVIOUS_TRAINING_DIGEST[:12]}.wasm",
        PREVIOUS_STATISTICS_DIGEST: _RELEASED / f"stats-{PREVIOUS_STATISTICS_DIGEST[:12]}.wasm",
        guest_digest(): guest_path(),
        stats_guest_digest(): stats_guest_path(),
    }


def _references(*digests: str) -> tuple[str, ...]:
    return tuple(map(_REFERENCE.format, dict.fromkeys(digests)))
