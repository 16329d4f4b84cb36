"""Detection of training that ignores the round's model and repeats the same result."""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from roost.train.weights.dtypes import widen
from roost.train.weights.tensors import AnyTensors, as_tensor

_SAMPLED_VALUES = 1000


class RepeatDetector:
    """A record of this device's last update.

    Args:
        file: Where its digest is stored.
        base: The URI of this round's base model. Training the same version again, as after a
            failed round, is expected to give the same result.
    """

    def __init__(self, file: Path, base: str) -> None:
        self._file = file
        self._base = base

    def record_and_compare(self, new: AnyTensors) -> bool:
        """Record a training result, and return whether it repeats the previous round's.

        A repeat counts only if the two rounds started from different base models.
        """
        digest = hashlib.sha256()
        for name in sorted(new):
            tensor = as_tensor(new[name])
            step = max(1, tensor.size // _SAMPLED_VALUES)
            for start, stop in tensor.ranges():
                digest.update(widen(tensor.read(start, stop)[-start % step :: step]).tobytes())
        current = digest.hexdigest()
        # Skip the check if the program cannot write files.
        with suppress(OSError, ValueError):
            last_base, _, last = (
                self._file.read_text(encoding="utf-8").partition(" ")
                if self._file.exists()
                else ("", "", "")
            )
            os.makedirs(self._file.parent, exist_ok=True)  # noqa: PTH103 - one call, no race
            self._file.write_text(f"{self._base} {current}", encoding="utf-8")
            return last == current and last_base != self._base
        return False
