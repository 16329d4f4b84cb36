"""A float32 NumPy model, and a stand-in for training whose result is known in advance.

Roost, Flower and the paho loop all use this module, so their devices do the same work.
"""

from collections.abc import Iterable, Sequence

import numpy as np

WIDTH = 1000
GRADIENT = np.linspace(-0.01, 0.01, WIDTH, dtype=np.float32)
_EMBEDDING_SHARE = 0.47
"""The share of the largest tensor, as in distilgpt2."""
_MAX_EMBEDDING_MILLIONS = 250


def tensor_rows(millions: int) -> dict[str, int]:
    """Return each tensor's number of rows: one large embedding, and layers of 1M parameters."""
    embedding = min(max(1, round(millions * _EMBEDDING_SHARE)), _MAX_EMBEDDING_MILLIONS)
    layers = {f"layer{n}": WIDTH for n in range(millions - embedding)}
    return {"embedding": embedding * WIDTH, **layers}


def initial_values(row_numbers: Sequence[int]) -> np.ndarray:
    """Return a column with the initial value of each row, numbered across all tensors.

    No two rows are equal, because Flower sends identical chunks only once.
    """
    return (1 + 1e-6 * np.array(row_numbers)).astype(np.float32)[:, None]


def make_model(millions: int) -> dict[str, np.ndarray]:
    """Return the initial model."""
    model, first = {}, 0
    for name, count in tensor_rows(millions).items():
        model[name] = initial_values(range(first, first + count)).repeat(WIDTH, axis=1)
        first += count
    return model


def train(tensors: Iterable[np.ndarray], step: float) -> None:
    """Add `step` times a fixed gradient to every row, in place."""
    for tensor in tensors:
        tensor += step * GRADIENT  # noqa: PLW2901 - in place


def check_trained(changes: np.ndarray, total_step: float, tolerance: float = 1e-5) -> None:
    """Assert that rows have changed by `total_step` times the gradient."""
    error = np.abs(changes - total_step * GRADIENT).max()
    assert error <= tolerance, f"the trained model is off by {error}"
