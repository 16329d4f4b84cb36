"""The limits on stored model versions and on their copies in the broker."""

from dataclasses import dataclass
from typing import Final

RETAIN_ALL_MAX_BYTES: Final = 64 * 1024**2 + 1024**2
"""The largest file that is always retained on an upgraded site: 64 MiB of tensors and a header."""


@dataclass(frozen=True, slots=True)
class RetentionLimits:
    """The limits on stored versions and on retained chunks.

    Attributes:
        versions: The number of newest versions to store per model.
        disk_bytes: The size that one model's versions may have together.
        broker_bytes: The size that the newest blobs may have together in the broker.
        retain_all: Whether the broker retains every version up to 64 MiB. None keeps the last
            choice, which starts as True only if an earlier release stored models.
    """

    versions: int = 50
    disk_bytes: int = 10 * 10**9
    broker_bytes: int = 100 * 10**6
    retain_all: bool | None = None
