"""Initialization and inference for linear models and MLPs stored as NumPy arrays.

Weights follow PyTorch's convention, `weight` (outputs, inputs) and `y = x @ weight.T + bias`, with
ReLU between the layers of an MLP. The linear form is `w` and `b`: (outputs, inputs) and (outputs,),
or for a single output (inputs,) and a number.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

MAX_WIDTH = 100_000
"""The maximum number of neurons per layer in a model that a command creates."""

Floats = NDArray[np.floating[Any]]


def init_mlp(layers: Sequence[int], seed: int) -> dict[str, NDArray[np.float32]]:
    """Create an MLP with Glorot-uniform weights and zero biases (Glorot and Bengio 2010).

    Args:
        layers: At least two layer sizes, from input to output.
        seed: The seed for the weights. The same arguments produce identical bytes.

    Returns:
        `layers.N.weight` float32 (out, in) and `layers.N.bias` float32 (out,), with N from 0.
    """
    rng = np.random.default_rng(seed)
    tensors: dict[str, NDArray[np.float32]] = {}
    for n, (inputs, outputs) in enumerate(pairwise(layers)):
        bound = np.sqrt(6.0 / (inputs + outputs))
        weight = rng.uniform(-bound, bound, (outputs, inputs))
        tensors[f"layers.{n}.weight"] = weight.astype(np.float32)
        tensors[f"layers.{n}.bias"] = np.zeros(outputs, dtype=np.float32)
    return tensors


def init_linear(inputs: int, outputs: int) -> dict[str, NDArray[np.float64]]:
    """Create a softmax or logistic regression model, zero-initialized as the problem is convex.

    Returns:
        `w` (outputs, inputs) and `b` (outputs,); for one output `w` (inputs,) and `b` ().
    """
    shape = (inputs,) if outputs == 1 else (outputs, inputs)
    return {"w": np.zeros(shape), "b": np.zeros(shape[:-1])}


def compute_scores(tensors: Mapping[str, Floats], x: NDArray[np.float32]) -> Floats:
    """Return the output of a model's last layer for each row of `x`.

    Args:
        tensors: An MLP's `layers.N.weight` and `.bias`, or a linear model's `w` and `b`.
        x: The features, of shape (n, inputs).

    Returns:
        The scores, of shape (n, outputs).

    Raises:
        KeyError: If the tensors belong to neither architecture.
    """
    if "w" in tensors:
        return np.asarray(x @ np.atleast_2d(tensors["w"]).T + tensors["b"])
    scores: Floats = x
    depth = len(tensors) // 2
    for n in range(depth):
        scores = scores @ tensors[f"layers.{n}.weight"].T + tensors[f"layers.{n}.bias"]
        if n < depth - 1:
            scores = np.maximum(scores, 0)
    return scores


def classify(tensors: Mapping[str, Floats], x: NDArray[np.float32]) -> NDArray[np.int64]:
    """Return the predicted class for each row of `x`.

    Args:
        tensors: An MLP's `layers.N.weight` and `.bias`, or a linear model's `w` and `b`.
        x: The features, of shape (n, inputs).

    Returns:
        The index of the largest output, of shape (n,). For a single output, 1 if it is positive.

    Raises:
        KeyError: If the tensors belong to neither architecture.
    """
    scores = compute_scores(tensors, x)
    if scores.shape[1] == 1:
        return (scores[:, 0] > 0).astype(np.int64)
    classes: NDArray[np.int64] = scores.argmax(axis=1)
    return classes


def accuracy(tensors: Mapping[str, Floats], x: NDArray[np.float32], y: NDArray[np.int64]) -> float:
    """Return the fraction of rows in `x` whose predicted class equals `y`."""
    return float((classify(tensors, x) == y).mean())
