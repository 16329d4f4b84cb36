"""Whether overlays would keep all of a script's writes to its folders private."""

import os
import sys
from collections.abc import Iterable
from itertools import islice
from pathlib import Path
from typing import Final

from roost.proplet.runtimes.program.overlay_filesystem import OverlayMounts
from roost.simulation.isolation.copy_plan import walk

_MAX_ENTRIES: Final = 5000


def uncovered_mounts(overlays: OverlayMounts) -> list[str]:
    """Return the mount points inside overlays, which are written directly."""
    if sys.platform == "linux" and overlays.mounts:
        from roost.proplet.worker.overlays import mounted_in  # noqa: PLC0415 - Linux only

        return mounted_in([mount[0] for mount in overlays.mounts])
    return []


def are_covered(folders: Iterable[Path], overlays: OverlayMounts) -> bool:
    """Return whether overlays lie over all of these folders."""
    holes = list(map(Path, (*uncovered_mounts(overlays), *overlays.passthrough)))
    return all(
        any(folder.is_relative_to(mount[0]) for mount in overlays.mounts)
        and not any(map(folder.is_relative_to, holes))
        for folder in folders
    )


def find_obstacle(folders: Iterable[Path], overlays: OverlayMounts) -> Path | None:
    """Return a path at which the overlays of these folders would fail, or None.

    That is a mount point, or a writable path whose owner or group a user namespace cannot map.
    """
    for folder in folders:
        for point in map(Path, uncovered_mounts(overlays)):
            if point.is_relative_to(folder):
                return point
        if sys.platform == "linux" and os.geteuid():
            own = os.geteuid(), os.getegid()
            top = next(mount[0] for mount in overlays.mounts if folder.is_relative_to(mount[0]))
            for path in (folder, *folder.parents)[: len(folder.relative_to(top).parts)]:
                if (path.stat().st_uid, path.stat().st_gid) != own:
                    return path
            for path, status in islice(walk(folder, skips_tools=True), _MAX_ENTRIES):
                if (status.st_uid, status.st_gid) != own and os.access(path, os.W_OK):
                    return path
    return None
