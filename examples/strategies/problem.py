"""Synthetic least-squares data for four clients whose features and true weights differ."""

import numpy as np
from numpy.typing import NDArray

Floats = NDArray[np.float64]

_rng = np.random.default_rng(0)
OWNER = np.repeat(np.arange(4), 40)
X = _rng.normal(size=(160, 5)) * _rng.uniform(0.5, 1.5, (4, 5))[OWNER]
Y = (X * _rng.normal(size=(4, 5))[OWNER]).sum(axis=1) + 1


def gradient(weights: Floats, x: Floats, y: Floats) -> Floats:
    """Return the gradient of half the mean squared error."""
    return np.asarray(x.T @ (x @ weights - y) / len(x))
