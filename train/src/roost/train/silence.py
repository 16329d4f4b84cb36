"""In a private round nothing that a script prints gets out: a loss tells of rows without noise."""

import json
import os
import sys
from collections.abc import Mapping
from typing import Any

_OUT, _ERROR = 1, 2


class Silence:
    """Standard output and standard error of this process, its libraries in C and its children."""

    def __init__(self) -> None:
        self._real: dict[int, int] = {}

    def begin(self) -> None:
        """Let both lead nowhere."""
        with open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - a name of the system's
            for stream in {_OUT, _ERROR} - self._real.keys():
                self._real[stream] = os.dup(stream)
                os.dup2(nowhere.fileno(), stream)

    def end(self) -> None:
        """Let both be heard again, for a round that is not private."""
        self._restore(_OUT)
        self._restore(_ERROR)

    def end_for_errors(self) -> None:
        """Let standard error be heard again, to say why the task fails."""
        self._restore(_ERROR)

    def report(self, event: Mapping[str, Any]) -> None:
        """Report progress that tells nothing of the data."""
        if _OUT in self._real:
            os.write(self._real[_OUT], json.dumps(event).encode() + b"\n")

    def _restore(self, stream: int) -> None:
        if stream in self._real:
            sys.stdout.flush()
            sys.stderr.flush()
            real = self._real.pop(stream)
            os.dup2(real, stream)
            os.close(real)


SILENCE = Silence()
