"""The disk space of `roost try`: its limits while running, a warning, and the final cleanup."""

import shutil
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from roost.site.state_dir import StateDir
from roost.wire.blob import INLINE_LIMIT
from roost.wire.notes import Note
from roost.wire.quantities import format_count, format_size

MAX_HISTORY_BYTES: Final = 100 * 10**6
"""A run whose versions fit in this size keeps them all, with its updates and strategy states."""
SERVICE_SETTINGS: Final[Mapping[str, str]] = {
    "ROOST_KEEP_GB": str(MAX_HISTORY_BYTES / 10**9),
    "ROOST_KEEP_MB": str(MAX_HISTORY_BYTES // 10**6),
    "ROOST_RETAINED_MB": "0",  # Every reader is on this machine, and links the files.
    "ROOST_STRATEGY_SEED": "simulation",  # A strategy's random numbers repeat.
}
"""The default settings of a simulation's services."""

_SERVER_COPIES: Final = 7
"""Version 0, the best, the newest three, and two that are being aggregated or published."""
_COPIES_PER_DEVICE: Final = 2
"""The updates of the current round and of the previous one."""
_MODEL_COPIES: Final = (
    *("blobs/*", "model-server/models/*", "model-server/incoming/*"),
    *("coordinator/models/**/*", "coordinator/spool/**/*", "tasks/**/*"),
)


def disk_space_warning(site: StateDir, model_bytes: int, devices: int) -> Note | None:
    """Return a warning if a simulation may fill the disk, or None.

    Args:
        site: The simulation's state folder, which already holds version 0.
        model_bytes: The size of the model.
        devices: The number of devices that train in each round.
    """
    needed = model_bytes * (_SERVER_COPIES - 1 + _COPIES_PER_DEVICE * devices)
    free = shutil.disk_usage(site.root).free
    if needed <= free:
        return None
    return Note.warning(
        f"training a model of {format_size(model_bytes)} on "
        f"{format_count(devices, 'device')} may need {format_size(needed)} of disk space, but "
        f"{site.root} has {format_size(free)} free; use fewer --devices, or put --state on another "
        "disk"
    )


def remove_model_copies(site: StateDir) -> None:
    """Delete the large versions, updates and caches of a simulation whose model was deleted.

    Its services must have stopped. Logs, curves and the files that the script wrote stay.
    """
    for pattern in _MODEL_COPIES:
        for file in site.root.glob(pattern):
            with suppress(OSError):
                if file.is_file() and file.stat().st_size > INLINE_LIMIT:
                    file.unlink()
