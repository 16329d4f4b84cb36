"""Finding the categories of a public sample that a round did not train (TABLE-020).

A category that no device has is an input that is always 0, so its weights get no gradient. Only
the published versions are compared, so the result reveals nothing more about a device.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray
from roost.coordinator.adapters.tensor_files import file_layout
from roost.coordinator.core.events import UntrainedCategories
from roost.protocol.round.formats.tensorfile import DTYPES
from roost.wire.refusal import RejectedError

_FIRST_LAYER: Final = "layers.0.weight"
_MAX_WEIGHTS: Final = 500_000
"""The number of weights to compare. Of a larger layer, only the first neurons are read."""
_ROUNDING_ERROR: Final = 1e-6
_MIN_TRAINED_CHANGE: Final = 1e-4
"""If no weight changed by this much, the round trained too little for a conclusion."""


def find_untrained_categories(base: Path, result: Path) -> tuple[UntrainedCategories, ...]:
    """Compare two versions of a model. Return nothing unless it was built from a public sample."""
    try:
        schema = json.loads(file_layout(base).metadata["schema"])
        if schema["source"] != "public":
            return ()
        changes = _input_changes(_read_first_layer(base), _read_first_layer(result))
        if np.max(changes) < _MIN_TRAINED_CHANGE:
            return ()
        columns = [(str(column["name"]), column.get("words")) for column in schema["inputs"]]
        return tuple(_untrained(columns, changes))
    except (LookupError, TypeError, ValueError, RecursionError, RejectedError):
        return ()  # Users can push JSON models, and any metadata.


def _read_first_layer(path: Path) -> NDArray[np.float64]:
    [entry] = (
        entry
        for entry in file_layout(path).entries
        if entry.name == _FIRST_LAYER and entry.dtype == DTYPES["F32"] and entry.size
    )
    neurons, inputs = entry.shape
    count = min(neurons, _MAX_WEIGHTS // inputs) * inputs
    weights = np.fromfile(path, "<f4", count, offset=entry.start)
    return weights.reshape(-1, inputs).astype(np.float64)


def _input_changes(before: NDArray[np.float64], after: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the largest change of each input's weights, apart from scaling by weight decay."""
    if len(before) > 2:  # noqa: PLR2004 - with fewer neurons, a gradient can look like scaling
        squares = (before * before).sum(axis=0)
        before = before * (before * after).sum(axis=0) / np.where(squares > 0, squares, 1)
    return np.asarray(np.abs(after - before).max(axis=0))


def _untrained(
    columns: list[tuple[str, list[str] | None]], changes: NDArray[np.float64]
) -> Iterator[UntrainedCategories]:
    start = 0
    for name, words in columns:
        if words is None:
            start += 1
            continue
        untrained = [str(w) for at, w in enumerate(words, start) if changes[at] <= _ROUNDING_ERROR]
        if untrained:
            yield UntrainedCategories(name, tuple(untrained), len(untrained) == len(words))
        start += len(words)
