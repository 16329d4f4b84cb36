"""Device-local tensors, such as running means, that persist from one round to the next."""

import os
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path

import numpy as np
from roost.train.dtypes import BF16, widen
from roost.train.errors import NonFiniteError
from roost.train.model_files import open_model, write_model
from roost.train.tensors import AnyTensors, Array, Tensor, as_tensor, as_views, to_arrays

_DEFAULT = "~/.local/state/roost/kept"


def local_tensors_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder for device-local tensors: ``ROOST_KEPT``, or the default."""
    return Path(environ.get("ROOST_KEPT") or _DEFAULT).expanduser()


class LocalTensors:
    """The tensors of one model that stay on one device.

    Args:
        patterns: Shell-style patterns of their names.
        file: Where they are stored between runs of the script.
    """

    def __init__(self, patterns: tuple[str, ...], file: Path) -> None:
        self._patterns = patterns
        self._file = file

    def has(self, name: str) -> bool:
        """Return whether a tensor stays on the device."""
        return any(fnmatchcase(name, pattern) for pattern in self._patterns)

    def read(self, own: AnyTensors) -> dict[str, Array]:
        """Read the tensors that ``open`` returns into memory."""
        return to_arrays(self.open(own))

    def open(self, own: AnyTensors) -> dict[str, Tensor]:
        """Return the stored tensors that still match the script's model in name and shape."""
        if not self._patterns or not self._file.exists():
            return {}
        return {
            name: array
            for name, array in open_model(self._file).items()
            if name in own and own[name].shape == array.shape
        }

    def check(self, own: AnyTensors) -> None:
        """Check the local tensors for NaN, which would persist through all later rounds.

        Raises:
            NonFiniteError: If one contains NaN. Infinity is allowed, since masks use it.
        """
        for name, array in own.items():
            blocks = as_tensor(array).blocks() if self.has(name) else ()
            if any(np.isnan(widen(block)).any() for block in blocks):
                raise NonFiniteError(
                    f"after training {name!r} contains NaN, which `keep` would store permanently, "
                    "so no update is submitted; lower the learning rate, or check the data for NaN"
                )

    def write(self, own: AnyTensors) -> None:
        """Store the local tensors for the next round.

        BF16 is stored as float32, so that an earlier release can read the file after a rollback.
        """
        local = {
            name: tensor.astype(np.dtype(np.float32)) if tensor.dtype == BF16 else tensor
            for name, tensor in as_views(own).items()
            if self.has(name)
        }
        if local:
            os.makedirs(self._file.parent, exist_ok=True)  # noqa: PTH103 - one call, no race
            write_model(self._file, local)
