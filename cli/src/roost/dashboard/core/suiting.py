"""How to learn from a table, for somebody who has not said."""

from collections.abc import Sequence
from typing import Any, Final

_ROUNDS: Final = 15
_STEPS: Final = 100
"""So many a device makes in a round, or more."""
_MOST_EPOCHS: Final = 20
_BATCHES: Final = (8, 256)
_HELD_OUT_FROM: Final = 200
"""Of a device with fewer rows the training guest holds none out unless it is told to."""
_TOO_FEW: Final = 10


def experiment_for(name: str, devices: Sequence[str], rows: int) -> dict[str, Any]:
    """Return an order that learns from small and large tables, and measures how well.

    Args:
        name: Of the data.
        devices: Who has it.
        rows: How many the device with the fewest has.
    """
    batch = min(max(_BATCHES[0], rows // _STEPS), _BATCHES[1])
    epochs = min(-(-_STEPS * batch // rows), _MOST_EPOCHS)
    hyperparams = {"epochs": epochs, "lr": 0.01, "batch_size": batch, "momentum": 0.5}
    if _TOO_FEW <= rows < _HELD_OUT_FROM:
        hyperparams["holdout"] = 0.2
    order = {"data": name, "participants": list(devices), "rounds": _ROUNDS}
    return {**order, "hyperparams": hyperparams}
