"""The memory that the training guest needs for a graph model (rule GUEST-085)."""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from roost.modeling.local_guest import run_local_guest
from roost.protocol.round.formats.model import Model

_TAB_OVERHEAD_BYTES: Final = 200_000_000
_NEGLIGIBLE_BYTES: Final = 20_000_000


@dataclass(frozen=True, slots=True)
class TrainingMemory:
    """A device's memory for training a model, without its dataset.

    Attributes:
        model_bytes: The model's tensors.
        working_bytes: The activations of one batch, the gradients and the optimizer's state.
        feature_bytes: The frozen backbone's output for one sample, which devices cache. It is 0 if
            every round recomputes the whole model.
    """

    model_bytes: int
    working_bytes: int
    feature_bytes: int

    @property
    def total_mb(self) -> int:
        """The model and the working memory together, in MiB."""
        return math.ceil((self.model_bytes + self.working_bytes) / 2**20)


def estimate_tab_bytes(model_bytes: int, working_bytes: int = 0) -> int | None:
    """Return the memory that training adds to a phone's browser tab, or None for a small model.

    The Worker and the guest each hold the model. The overhead is from `make bench ARGS=phones`.
    """
    needed = 2 * model_bytes + working_bytes
    return None if needed < _NEGLIGIBLE_BYTES else round(needed + _TAB_OVERHEAD_BYTES, -7)


def estimate_training_memory(
    model: Model, hyperparams: Mapping[str, Any] | None = None
) -> TrainingMemory:
    """Ask the guest how much memory it needs to train a graph model. Nothing is trained.

    Args:
        model: The graph model.
        hyperparams: The batch size and the optimizer, or None for the guest's defaults.

    Raises:
        UsageError: If Wasmtime is not installed, or the graph is invalid for the batch size.
    """
    files = run_local_guest(model, {}, ["memory"], hyperparams or {})
    return TrainingMemory(**json.loads(files["memory.json"]))
