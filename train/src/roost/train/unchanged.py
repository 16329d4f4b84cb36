"""Finds out what a round's training left as it was, and says what the cause may be."""

from collections.abc import Collection

import numpy as np
from roost.train.files import Array, Tensors

_SHOWN = 3
#: Names of parameters, and why training may have left them as they were.
Faults = tuple[list[str], str]
#: A cause of an unchanged model that applies to every library.
RESUMED = (
    "If the script resumed from its own checkpoint and had nothing left to train, remove that: "
    "the round supplies the parameters"
)
#: Why a model may be as it was although its script trained.
ANOTHER = (
    "train the model passed to the round, in every round. "
    f"{RESUMED}. Otherwise look for a second model: `fl.round(Net())` and `fit(Net())` create two"
)


def unchanged(base: Tensors, new: Tensors) -> list[str]:
    """Return the names of the tensors that are as the round brought them."""
    return [name for name, array in new.items() if _is_same(base[name], array)]


def _is_same(base: Array, new: Array) -> bool:
    """Compare numbers, of which the script's model may hold fewer digits than the round's."""
    with np.errstate(over="ignore"):
        typed = base.astype(new.dtype, copy=False)
    return np.array_equal(typed, new) or np.array_equal(_as_bf16(typed), new)


def _as_bf16(array: Array) -> Array:
    """Return 32-bit numbers, rounded to those that BF16 has; others as they are."""
    if array.dtype != np.float32:
        return array
    bits = np.ascontiguousarray(array).view(np.uint32)
    rounded = (bits + 0x7FFF + ((bits >> 16) & 1)) & 0xFFFF0000
    return rounded.astype(np.uint32).view(np.float32)


def in_words(names: Collection[str]) -> str:
    """Name the first of several tensors."""
    more = len(names) - _SHOWN
    return ", ".join(map(repr, [*names][:_SHOWN])) + (f" and {more} more" if more > 0 else "")
