"""The clock of a simulation's services, which stands still while the run is interrupted."""

import os
import threading
from pathlib import Path
from time import monotonic
from typing import Final

_SAVE_INTERVAL_S: Final = 0.5


class RunClock:
    """A clock in Unix seconds that resumes from a file's modification time.

    Attributes:
        is_training: Whether tasks are running. A resumed run repeats them, so their time is not
            saved, or the round could time out with fewer updates.
    """

    def __init__(self, file: Path) -> None:
        if not file.exists():
            file.touch()
        self._file, self._saved = file, file.stat().st_mtime
        self._offset = self._saved - monotonic()
        self._lock = threading.Lock()
        self.is_training = False

    def __call__(self) -> float:
        """Return the current time."""
        now = self._offset + monotonic()
        if now + _SAVE_INTERVAL_S > self._saved and not self.is_training:
            with self._lock:
                self._saved = now + 2 * _SAVE_INTERVAL_S
                os.utime(self._file, (self._saved, self._saved))
        return now
