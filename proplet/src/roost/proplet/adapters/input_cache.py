"""The disk space that the most recent large input and interrupted downloads occupy."""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.proplet.device_resources import disk_available_mb

MAX_UNUSED_S: Final = 7 * 86_400.0
_MB: Final = 1024 * 1024
_REPORT_STEP_MB: Final = 64
"""The granularity of the reported free space, which must not reveal the sizes of tasks' files."""


@dataclass(frozen=True, slots=True)
class InputCache:
    """The cached inputs, which are deleted when they expire or their space is needed (TASK-242).

    Attributes:
        folder: The folder in which the fetcher keeps its most recent download.
        partials: The folder of interrupted downloads, which the fetcher evicts itself.
    """

    folder: Path
    partials: Path

    def evict(self, unused_since: float | None = None) -> bool:
        """Delete the inputs that no task is using, and return whether there were any.

        Args:
            unused_since: A Unix time; inputs that were used since then are kept. None keeps none.
        """
        evicted = False
        for path, status in _unlinked_files(self.folder):
            # Linking a file into a task's folder, or out of it, updates its ctime.
            if unused_since is None or status.st_ctime < unused_since:
                with suppress(OSError):
                    path.unlink()
                    evicted = True
        return evicted

    def reclaimable_disk_mb(self) -> int | None:
        """Return the MiB available to tasks, counting the cache as free; None if unknown."""
        files = (*_unlinked_files(self.folder), *_unlinked_files(self.partials))
        try:
            available_mb = disk_available_mb(self.partials.parent)
        except OSError:
            return None
        total_mb = available_mb + sum(status.st_size for _, status in files) // _MB
        return total_mb - total_mb % _REPORT_STEP_MB


def _unlinked_files(folder: Path) -> Iterator[tuple[Path, os.stat_result]]:
    """Yield the files of a folder that have no other hard link, with their status."""
    with suppress(OSError):
        for path in list(folder.iterdir()):
            with suppress(OSError):
                if (status := path.stat()).st_nlink == 1:
                    yield path, status
