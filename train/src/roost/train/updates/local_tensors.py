"""Device-local tensors, such as running means, that persist from one round to the next."""

import os
from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from fnmatch import fnmatchcase
from pathlib import Path

import numpy as np
from roost.train.diagnostics.pattern_typos import find_intended_names
from roost.train.errors import NonFiniteError, UsageError
from roost.train.output.progress_output import warn
from roost.train.tasks import experiment_of
from roost.train.weights.ancestry import Ancestry
from roost.train.weights.dtypes import widen
from roost.train.weights.model_files import open_model, read_metadata, write_model
from roost.train.weights.tensors import (
    AnyTensors,
    Array,
    Tensor,
    Views,
    as_tensor,
    as_views,
    to_arrays,
)

SECRET_FILE = ".secret"  # noqa: S105 - a file's name
"""The file with the program's secret, in the folder for device-local tensors."""
_DEFAULT = "~/.local/state/roost/kept"
_EXPERIMENT = "experiment"
_CONTINUES = "continues"
_MAX_OTHER_LINEAGES = 2


def local_tensors_folder(environ: Mapping[str, str]) -> Path:
    """Return the folder for device-local tensors: ``ROOST_KEPT``, or the default."""
    return Path(environ.get("ROOST_KEPT") or _DEFAULT).expanduser()


class LocalTensors:
    """The tensors of one model that stay on one device.

    A device learns only from a later base model whether its update counted. It therefore retains
    the state from before its last update too, in a folder beside the file.

    Args:
        patterns: Shell-style patterns of their names.
        file: Where they are stored between runs of the script.
        round_id: The id of this round.
        is_first_version: Whether the round's model is version 0. Tensors from another experiment
            are then ignored, because they belong to a deleted model or an abandoned run.
        ancestry: The training history of the round's model; None uses the last state written.
        device: The id of this device.
    """

    def __init__(
        self,
        patterns: tuple[str, ...],
        file: Path,
        round_id: str = "",
        *,
        is_first_version: bool = False,
        ancestry: Ancestry | None = None,
        device: str = "",
    ) -> None:
        self._ancestry, self._device = ancestry, device
        self._stamp = ancestry.stamp(round_id) if ancestry else {}
        self._earlier = file.with_suffix(".earlier")
        self._experiment = experiment_of(round_id)
        self._is_first_version = is_first_version
        self._patterns = patterns
        self._file = file

    def has(self, name: str) -> bool:
        """Return whether a tensor stays on the device."""
        return any(fnmatchcase(name, pattern) for pattern in self._patterns)

    def check_patterns(self, names: Sequence[str]) -> None:
        """Warn about each pattern that matches none of the model's tensor names.

        Raises:
            UsageError: If it is a near miss, since the tensors that it was meant for would be sent.
        """
        for pattern in self._patterns:
            if any(fnmatchcase(name, pattern) for name in names):
                continue
            problem = (
                f"keep pattern {pattern!r} matches no tensor of the model, so it keeps nothing on "
                "the device"
            )
            if intended := find_intended_names(pattern, names):
                closest = ", ".join(map(repr, get_close_matches(pattern, intended, cutoff=0)))
                raise UsageError(
                    f"{problem}; correct or remove it. The closest names are {closest}"
                )
            warn(problem)

    def read(self, own: AnyTensors) -> dict[str, Array]:
        """Read the tensors that ``open`` returns into memory."""
        return to_arrays(self.open(own))

    def open(self, own: AnyTensors, defaults: Views | None = None) -> dict[str, Tensor]:
        """Return the stored tensors that still match the script's model in name and shape.

        Args:
            own: The script's tensors.
            defaults: The values of local tensors that are not stored.
        """
        stored = self.open_stored() if self._patterns else {}
        return {
            name: tensor
            for name, tensor in {**(defaults or {}), **stored}.items()
            if name in own and own[name].shape == tensor.shape
        }

    def open_stored(self) -> Views:
        """Return everything that was stored with the last counted update."""
        states = self._states()
        file = self._select(states)
        if file is None:
            return {}
        if not self._is_counted(states[file]):
            warn(
                "the model was rolled back further than this device's `keep` tensors can be: they "
                f"are from round {states[file]['round_id']}. Use --fresh to reset them"
            )
        return open_model(file)

    def _states(self) -> dict[Path, dict[str, str]]:
        """Return the metadata of each stored state, newest first."""
        earlier = (file for file in self._earlier.glob("*") if file.name.isdecimal())
        files = self._file, *sorted(earlier, key=lambda file: -int(file.name))
        return {file: read_metadata(file) for file in files if file.exists()}

    def _is_counted(self, metadata: Mapping[str, str]) -> bool:
        ancestry, stored_by = self._ancestry, metadata.get(_EXPERIMENT)
        if ancestry is not None and "round_number" in metadata:
            return ancestry.includes(metadata, self._device)
        # Earlier releases recorded only the experiment, or nothing.
        # Stored: 0.2.0
        root = experiment_of(ancestry.root) if ancestry else ""
        is_restarted = self._is_first_version or (bool(root) and root == self._experiment)
        return not (is_restarted and stored_by and stored_by != self._experiment)

    def _select(self, states: Mapping[Path, Mapping[str, str]]) -> Path | None:
        """Return the state of the last counted update, or the closest one after a rollback."""
        counted = [file for file, metadata in states.items() if self._is_counted(metadata)]
        if counted:
            return counted[0]
        related = [
            file
            for file, metadata in states.items()
            if self._ancestry and self._ancestry.shares_lineage(metadata)
        ]
        return related[-1] if related and _CONTINUES in states[related[-1]] else None

    def _archive(self) -> bool:
        """Make room for a new state, and return whether it continues a stored one."""
        states = self._states()
        used, root = self._select(states), self._stamp.get("root")
        others = dict.fromkeys(m["root"] for m in states.values() if m.get("root", root) != root)
        retained_roots = list(others)[:_MAX_OTHER_LINEAGES]
        number = 1 + max((int(file.name) for file in states if file != self._file), default=0)
        for file, metadata in states.items():
            if file != used and metadata.get("root") not in retained_roots:
                file.unlink()
            elif file == self._file:
                self._earlier.mkdir(exist_ok=True)
                file.replace(self._earlier / str(number))
        return used is not None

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

    def write(self, own: AnyTensors, objects: Views | None = None) -> None:
        """Store the local tensors, and the encoded state of the script's objects."""
        views = {name: tensor for name, tensor in as_views(own).items() if self.has(name)}
        local = {**views, **(objects or {})}
        if local:
            os.makedirs(self._file.parent, exist_ok=True)  # noqa: PTH103 - one call, no race
            metadata = {_EXPERIMENT: self._experiment, **self._stamp}
            if self._archive():
                metadata[_CONTINUES] = "true"
            write_model(self._file, local, metadata)
