"""Diagnoses that the coordinator infers from the text of a device's message.

The phrases are those of released devices, guests and `roost.train`. Never reword them.
"""

import re
from typing import Final

_SIGNAL: Final = "it was ended by SIG"
_DIVERGED: Final = re.compile("holds NaN or infinity|training diverged")
_NO_BF16: Final = "data type 'bfloat16' not understood"


def mentions_signal(message: str) -> bool:
    """Return whether a task's message reports that a signal terminated its program."""
    return message.startswith(_SIGNAL)


def mentions_divergence(message: str) -> bool:
    """Return whether a task's error reports non-finite parameters, which has no code yet."""
    return _DIVERGED.search(message) is not None


# Compatibility: 0.2.0
def add_upgrade_hint(message: str) -> str:
    """Add the fix to the error that an earlier release of `roost.train` gives for a BF16 model."""
    if _NO_BF16 not in message:
        return message
    return f"{message}; to train a BF16 model, upgrade Roost in the script's environment"
