"""Recognition of objects that can save and restore their own state."""

import numpy as np

STATE_METHODS = (
    ("state_dict", "load_state_dict"),
    ("get_state", "set_state"),
    ("getstate", "setstate"),
)
"""The getter and setter names of PyTorch optimizers and schedulers, and of random generators."""


def is_stateful(value: object) -> bool:
    """Return whether an object has methods for its state, as optimizers and generators do."""
    return isinstance(value, np.random.Generator) or any(
        hasattr(value, get) and hasattr(value, put) for get, put in STATE_METHODS
    )
