"""Output suppression for private rounds, where a printed loss would leak un-noised data."""

import json
import os
import sys
from collections.abc import Mapping
from typing import Any

_OUT, _ERROR = 1, 2


class OutputSuppressor:
    """A switch for the stdout and stderr of this process, its C libraries and its children."""

    def __init__(self) -> None:
        self._real: dict[int, int] = {}

    def begin(self) -> None:
        """Redirect stdout and stderr to the null device."""
        with open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - a name of the system's
            for stream in {_OUT, _ERROR} - self._real.keys():
                self._real[stream] = os.dup(stream)
                os.dup2(nowhere.fileno(), stream)

    def end(self) -> None:
        """Restore stdout and stderr, for a round without differential privacy."""
        self._restore(_OUT)
        self._restore(_ERROR)

    def restore_stderr(self) -> None:
        """Restore stderr, to report why the task failed."""
        self._restore(_ERROR)

    def report(self, event: Mapping[str, Any]) -> None:
        """Write a progress event to the real stdout. It must reveal nothing about the data."""
        if _OUT in self._real:
            self.report_always(event)

    def report_always(self, event: Mapping[str, Any]) -> None:
        """Write a progress event like `report`, even if output is not being suppressed."""
        os.write(self._real.get(_OUT, _OUT), json.dumps(event).encode() + b"\n")

    def _restore(self, stream: int) -> None:
        if stream in self._real:
            sys.stdout.flush()
            sys.stderr.flush()
            real = self._real.pop(stream)
            os.dup2(real, stream)
            os.close(real)


OUTPUT_SUPPRESSOR = OutputSuppressor()
