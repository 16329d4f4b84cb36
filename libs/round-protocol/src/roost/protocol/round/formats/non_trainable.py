"""Identifies a model's non-trainable tensors (rule UPDATE-014).

Devices either estimate these tensors from data, like the running variances of batch normalization,
or leave them unchanged. Extrapolating their last changes could make a variance negative.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from roost.protocol.round.formats.tensorfile import MAX_TENSORS
from roost.wire.json import InvalidJsonError, read_json

NON_TRAINABLE: Final = "non_trainable"
"""Metadata key of an update or model. Its value is a JSON list of tensor names."""
FROZEN: Final = "frozen_tensors"
"""Metadata key of a model that lists the tensors which training never changes, in the same form."""
_RUNNING_STAT_NAMES: Final = frozenset(
    {"running_mean", "running_var", "moving_mean", "moving_variance", "batch_stats"}
)


def declared_non_trainable(metadata: Mapping[str, str]) -> frozenset[str] | None:
    """Return the non-trainable names in the metadata, or None if they are absent or malformed."""
    return _decode_names(metadata.get(NON_TRAINABLE))


def declared_frozen(metadata: Mapping[str, str]) -> frozenset[str]:
    """Return the names of a model's frozen tensors; none if the list is absent or malformed."""
    return _decode_names(metadata.get(FROZEN)) or frozenset()


def _decode_names(text: str | None) -> frozenset[str] | None:
    if text is None:
        return None
    try:
        names = read_json(text)
    except InvalidJsonError:
        return None
    if not isinstance(names, list) or len(names) > MAX_TENSORS:
        return None
    return frozenset(name for name in names if isinstance(name, str))


def encode_names(names: Iterable[str]) -> str:
    """Encode tensor names as the value of the ``NON_TRAINABLE`` or ``FROZEN`` metadata key."""
    return json.dumps(sorted(names), separators=(",", ":"))


# Stored: 0.1.0, for updates that list no names.
def find_non_trainable(
    tensors: Collection[str], updates: Iterable[frozenset[str] | None], base: Mapping[str, str]
) -> frozenset[str]:
    """Return the names of a model's non-trainable tensors.

    The updates take precedence, but those from earlier Roost versions list no names. The first
    fallback is the base model, whose first version may have been created by devices. The second is
    the names that PyTorch, Keras and Flax use for batch normalization statistics.

    Args:
        tensors: Names of all the model's tensors.
        updates: The non-trainable names from each update, or None where it has no such list.
        base: The base model's metadata.
    """
    declared = [names for names in updates if names is not None]
    known = frozenset[str]().union(*declared) if declared else declared_non_trainable(base)
    if known is None:
        return frozenset(name for name in tensors if _is_running_stat(name))
    return known.intersection(tensors)


def _is_running_stat(name: str) -> bool:
    return not _RUNNING_STAT_NAMES.isdisjoint(re.split("[./:]", name))
