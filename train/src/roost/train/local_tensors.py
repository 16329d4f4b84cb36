"""Device-local tensors, such as running means, that persist from one round to the next."""

import os
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path

import numpy as np
from roost.train.dtypes import BF16, widen
from roost.train.errors import NonFiniteError
from roost.train.model_files import open_model, read_metadata, write_model
from roost.train.tasks import experiment_of
from roost.train.tensors import AnyTensors, Array, Tensor, Views, as_tensor, as_views, to_arrays

_DEFAULT = "~/.local/state/roost/kept"
_EXPERIMENT = "experiment"


def local_tensors_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder for device-local tensors: ``ROOST_KEPT``, or the default."""
    return Path(environ.get("ROOST_KEPT") or _DEFAULT).expanduser()


class LocalTensors:
    """The tensors of one model that stay on one device.

    Args:
        patterns: Shell-style patterns of their names.
        file: Where they are stored between runs of the script.
        round_id: The id of this round.
        is_first_version: Whether the round's model is version 0. Tensors from another experiment
            are then ignored, because they belong to a deleted model or an abandoned run.
    """

    def __init__(
        self,
        patterns: tuple[str, ...],
        file: Path,
        round_id: str = "",
        *,
        is_first_version: bool = False,
    ) -> None:
        self._experiment = experiment_of(round_id)
        self._is_first_version = is_first_version
        self._patterns = patterns
        self._file = file

    def has(self, name: str) -> bool:
        """Return whether a tensor stays on the device."""
        return any(fnmatchcase(name, pattern) for pattern in self._patterns)

    def read(self, own: AnyTensors) -> dict[str, Array]:
        """Read the tensors that ``open`` returns into memory."""
        return to_arrays(self.open(own))

    def open(self, own: AnyTensors, defaults: Views | None = None) -> dict[str, Tensor]:
        """Return the stored tensors that still match the script's model in name and shape.

        Args:
            own: The script's tensors.
            defaults: The values of local tensors that are not stored.
        """
        return {
            name: tensor
            for name, tensor in {**(defaults or {}), **self._open_stored()}.items()
            if name in own and own[name].shape == tensor.shape
        }

    def _open_stored(self) -> Views:
        if not self._patterns or not self._file.exists():
            return {}
        stored_by = read_metadata(self._file).get(_EXPERIMENT)  # earlier releases omitted it
        if self._is_first_version and stored_by and stored_by != self._experiment:
            return {}
        return open_model(self._file)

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
            write_model(self._file, local, {_EXPERIMENT: self._experiment})
