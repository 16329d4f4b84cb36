"""Tracking of this site's changes that the global model includes, so none is lost or resent."""

import math
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np
from roost.chassis.files import open_atomic
from roost.checkpoints.disk_arrays import allocate_like, iter_blocks
from roost.checkpoints.model_file import map_model, write_model
from roost.protocol.round.formats.floats import Array, max_magnitude, round_to, to_floats
from roost.protocol.round.formats.model import Model, ModelFormat, Tensors
from roost.protocol.round.formats.non_trainable import declared_non_trainable, find_non_trainable
from roost.protocol.round.messages import ModelVersion
from roost.wire.ids import derive_id

UPSTREAM_ROUND_PREFIX: Final = "above"
"""The id prefix of a local round that runs for an upstream round."""
UPSTREAM_VERSION_PREFIX: Final = "from-above"
"""The publish id prefix of a local version that came from upstream."""
_MADE_BY: Final = "publish_id"
_ROUND: Final = "round"


@dataclass(frozen=True)
class UpstreamUpdateTracker:
    """A file that records this site's parameters already included in the upstream model.

    They are those of the last model received, or of the last update if it was aggregated. A
    submitted update is stored next to them until its fate is known.
    """

    file: Path

    def store(self, model: Model, publish_id: str) -> None:
        """Store this site's parameters that the upstream model already includes.

        Args:
            model: The model received from upstream, or a local one that upstream aggregated.
            publish_id: The publish id of the corresponding local version.
        """
        self._write(self.file, model, {_MADE_BY: publish_id})

    @property
    def _submitted_file(self) -> Path:
        return self.file.with_suffix(".handed-in")

    def store_pending_update(self, model: Model, publish_id: str, round_id: str) -> None:
        """Store a submitted update's parameters until it is known whether it was aggregated.

        Args:
            model: The locally trained model.
            publish_id: The publish id of the corresponding local version.
            round_id: The upstream round that the update is for.
        """
        self._write(self._submitted_file, model, {_MADE_BY: publish_id, _ROUND: round_id})

    @staticmethod
    def _write(file: Path, model: Model, metadata: dict[str, str]) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        with open_atomic(file) as out:
            write_model(out, Model(ModelFormat.SAFETENSORS, model.tensors, metadata))

    @property
    def pending_round(self) -> str | None:
        """The upstream round of a submitted update whose fate is still unknown, or None."""
        if not self._submitted_file.exists():
            return None
        return str(map_model(self._submitted_file).metadata[_ROUND])

    def resolve(self, *, counted: bool) -> None:
        """Record whether upstream aggregated the pending update; if not, its changes are resent."""
        if counted:
            self._submitted_file.replace(self.file)
        else:
            self._submitted_file.unlink()

    def may_descend_from_stored(self, version: ModelVersion) -> bool:
        """Return whether a local model version may derive from the tracked parameters.

        A round for upstream that finishes after the next one has started produces a version based
        on an older model. Its difference must not be mistaken for new local progress.
        """
        if not version.publish_id.startswith(f"{UPSTREAM_ROUND_PREFIX}:") or not self.file.exists():
            return True
        made_by = map_model(self.file).metadata.get(_MADE_BY)
        if made_by in (None, version.publish_id):
            return True
        origin, _, round_id = str(made_by).partition(":")
        return origin == UPSTREAM_VERSION_PREFIX and version.publish_id.startswith(
            derive_id(UPSTREAM_ROUND_PREFIX, round_id, "")
        )

    def matches(self, model: Model) -> bool:
        """Return whether a model's parameters equal those stored in the tracking file."""
        if not self.file.exists():
            return False
        stored = map_model(self.file).tensors
        return stored.keys() == model.tensors.keys() and all(
            _is_equal(stored[name], array) for name, array in model.tensors.items()
        )

    def add_local_progress(self, base: Model, newest: Model) -> Tensors:
        """Return the upstream model's tensors plus the local progress that they do not include.

        Non-trainable tensors come from upstream: adding a delta could make a variance negative.

        Args:
            base: The model received from upstream.
            newest: This site's current model.
        """
        if not self.file.exists():
            return base.tensors
        last = map_model(self.file).tensors
        same_shapes = all(
            {name: array.shape for name, array in tensors.items()}
            == {name: array.shape for name, array in base.tensors.items()}
            for tensors in (last, newest.tensors)
        )
        if not same_shapes:
            return base.tensors
        fixed = find_non_trainable(
            base.tensors, [declared_non_trainable(newest.metadata)], base.metadata
        )
        trainable = {name: array for name, array in base.tensors.items() if name not in fixed}
        merged = allocate_like(trainable, self.file.parent)
        for name, array in trainable.items():
            for total, old, new, known in iter_blocks(
                merged[name], array, newest.tensors[name], last[name]
            ):
                delta = to_floats(new).astype(np.float64) - to_floats(known)
                total[:] = round_to(to_floats(old) + delta, array.dtype.str)
        finite = all(math.isfinite(max_magnitude(array)) for array in merged.values())
        return {**base.tensors, **merged} if finite else base.tensors


def _is_equal(first: Array, second: Array) -> bool:
    return first.shape == second.shape and all(
        np.array_equal(to_floats(a), to_floats(b)) for a, b in iter_blocks(first, second)
    )
