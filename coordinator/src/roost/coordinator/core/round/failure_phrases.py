"""Diagnoses that the coordinator infers from the text of a device's message.

Devices, guests and `roost.train` write these phrases, which have no reason code.
"""

import re
from typing import Final

_SIGNAL: Final = "it was ended by SIG"
_DIVERGED: Final = re.compile("holds NaN or infinity|training diverged")


def mentions_signal(message: str) -> bool:
    """Return whether a task's message reports that a signal terminated its program."""
    return message.startswith(_SIGNAL)


def mentions_divergence(message: str) -> bool:
    """Return whether a task's error reports non-finite parameters, which has no code yet."""
    return _DIVERGED.search(message) is not None
