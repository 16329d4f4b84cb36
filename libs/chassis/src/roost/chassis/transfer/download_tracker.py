"""The record of a service's cancelled and interrupted downloads."""

from collections import deque
from collections.abc import Callable

from roost.chassis.transfer.partial_files import PartialFiles
from roost.wire.blob import Manifest


class DownloadTracker:
    """A thread-safe tracker of downloads that are cancelled in groups, such as a sum's inputs."""

    def __init__(self, partials: PartialFiles, history: int) -> None:
        """Remember the last ``history`` cancellations, and as many interruptions."""
        self._partials = partials
        self._cancelled: deque[str] = deque(maxlen=history)
        self._interrupted: deque[tuple[str, Manifest]] = deque(maxlen=history)

    def cancel(self, group: str) -> None:
        """Mark a group's running and future downloads as cancelled."""
        self._cancelled.append(group)

    def is_cancelled(self, group: str) -> bool:
        """Return whether a group's downloads must stop."""
        return group in self._cancelled

    def record_interruption(self, group: str, manifest: Manifest) -> None:
        """Retain a download's partial file for resumption, unless its group is cancelled."""
        if not self.is_cancelled(group):
            self._interrupted.append((group, manifest))
        if self.is_cancelled(group):  # Check again: another thread may have just cancelled it.
            self._partials.discard(manifest)

    def discard_partial_files(self, is_obsolete: Callable[[str], bool]) -> None:
        """Delete the interrupted downloads of each group for which the callback returns True."""
        for group, manifest in self._interrupted.copy():
            if is_obsolete(group):
                self._partials.discard(manifest)
