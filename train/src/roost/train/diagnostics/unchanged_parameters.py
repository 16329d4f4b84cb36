"""Detection of parameters that training left unchanged, and hints at the cause."""

import zlib
from collections.abc import Collection

import numpy as np
from roost.train.weights.dtypes import BF16
from roost.train.weights.tensors import AnyTensors, Tensor, Views, are_equal, as_tensor

_PROBE_SIZE = 1024
_MAX_NAMES_SHOWN = 3
_CHECKSUM_HEAD_BYTES = 4096
UnchangedDiagnosis = tuple[list[str], str]
"""Names of unchanged parameters, and the likely cause."""
RESUMED_HINT = (
    "If the script resumed from its own checkpoint and had nothing left to train, remove that: "
    "the round supplies the parameters"
)
"""A cause of an unchanged model that applies to every library."""
OTHER_MODEL_HINT = (
    "train the model passed to the round, in every round. "
    f"{RESUMED_HINT}. Otherwise look for a second model: "
    "`fl.round(Net())` and `fit(Net())` create two"
)
"""The default hint for a model that is unchanged although the script trained."""
BF16_HINT = (
    "Or the steps are too small for bfloat16, which drops changes below about 0.3% of a value. "
    "That is normal for normalization weights; for others, raise the learning rate or use float32"
)
"""A further cause of unchanged bfloat16 parameters."""
ROUNDED_AWAY_MESSAGE = (
    "this round's whole change was lost in rounding: the global model is bfloat16, which drops "
    "changes below about 0.3% of a value. Train longer in each round, raise the learning rate, or "
    "start a new model in float32"
)


def find_unchanged(base: AnyTensors, new: AnyTensors) -> list[str]:
    """Return the names of the tensors that still equal the base model's."""
    return [name for name in new if _is_same(as_tensor(base[name]), as_tensor(new[name]))]


def _is_same(base: Tensor, new: Tensor) -> bool:
    """Compare tensors, allowing for a script's model with lower precision than the round's."""
    typed = base.astype(new.dtype)
    if base.shape == new.shape and new.size and new.dtype == np.float32:
        # Trained values differ early, and have bits that bfloat16 lacks.
        before, after = (tensor.read(0, min(new.size, _PROBE_SIZE)) for tensor in (typed, new))
        if (before != after).any() and after.view(np.uint16)[::2].any():
            return False
    # A float32 array may hold values that passed through bfloat16.
    return are_equal(typed, new) or (new.dtype == np.float32 and are_equal(typed.astype(BF16), new))


def is_rounded_away(base: Views, changed: Views) -> bool:
    """Return whether there are changed tensors, and rounding to a BF16 base undoes all changes."""
    return bool(changed) and all(
        base[name].dtype == BF16 and are_equal(base[name], tensor.astype(BF16))
        for name, tensor in changed.items()
    )


def quick_checksum(tensor: Tensor) -> int:
    """Return a checksum that detects accidental changes, at the speed of reading memory.

    It covers the sum of each block's 64-bit words, and the exact bytes at both ends of the block.
    """
    checksum = 0
    for block in tensor.blocks():
        content = block.view(np.uint8)
        whole_words = content.size - content.size % 8
        total = content[:whole_words].view(np.uint64).sum()
        for part in (total, content[:_CHECKSUM_HEAD_BYTES], content[whole_words:]):
            checksum = zlib.crc32(part.tobytes(), checksum)
    return checksum


def format_names(names: Collection[str]) -> str:
    """Format the first few tensor names for a message."""
    more = len(names) - _MAX_NAMES_SHOWN
    return ", ".join(map(repr, [*names][:_MAX_NAMES_SHOWN])) + (
        f" and {more} more" if more > 0 else ""
    )
