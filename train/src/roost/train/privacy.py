"""DP-SGD parameters, their privacy cost, and cryptographically secure sampling and noise."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.errors import UsageError
from roost.train.weights.tensors import Array

DP_SGD = "dp_sgd"
"""The hyperparameter's name, which also marks a submitted result as private."""
PRIVATE_LOADER_SNIPPET = "loader = fl.private(model, optimizer, loader)"
_BOUNDS = {"noise": (0.01, 1e6), "rate": (0, 1), "steps": (0, 1e6), "clip": (0, 1000),
           "count_noise": (0.01, 1e6)}  # fmt: skip
_OPTIONAL_FIELDS = {"delta", "epsilon", "input"}
_BITS = 53


@dataclass(frozen=True)
class DpSgdSettings:
    """The DP-SGD settings of a round, parsed from the ``dp_sgd`` hyperparameter.

    Attributes:
        noise: The noise multiplier: the standard deviation on a step's sum, divided by ``clip``.
        rate: The probability that a row is sampled for a step.
        steps: The maximum number of steps.
        clip: The norm to which each row's gradient is clipped.
        count_noise: The standard deviation of the noise on the row count.
    """

    noise: float
    rate: float
    steps: int
    clip: float
    count_noise: float

    @classmethod
    def of(cls, told: object) -> DpSgdSettings:
        """Parse and validate the ``dp_sgd`` hyperparameter.

        Raises:
            UsageError: If it has an unknown field, or a missing or invalid value.
        """
        if not isinstance(told, Mapping):
            raise UsageError(
                f"the hyperparameter {DP_SGD} must be an object; use --epsilon to set it"
            )
        if unknown := sorted(told.keys() - _BOUNDS.keys() - _OPTIONAL_FIELDS):
            raise UsageError(f"unknown setting {DP_SGD}.{unknown[0]}; upgrade roost.train")
        for name, (low, high) in _BOUNDS.items():
            value: Any = told.get(name)
            is_steps = name == "steps"
            in_range = type(value) in (int, float) and low <= value <= high
            if not in_range or (value % 1 if is_steps else value == 0):
                kind = "an integer from 0" if is_steps else f"a number above {low:g}"
                raise UsageError(
                    f"{DP_SGD}.{name} must be {kind} up to {high:g}; use --epsilon to set it"
                )
        return cls(**{**{name: told[name] for name in _BOUNDS}, "steps": int(told["steps"])})

    def noisy_count(self, rows: int) -> int:
        """Return a noisy row count. Each call spends more privacy."""
        return max(1, round(rows + self.count_noise * float(secure_normal(1)[0])))

    def sample_rows(self, rows: int) -> list[int]:
        """Return the row indices for one step, by Poisson sampling."""
        drawn: list[int] = np.flatnonzero(_uniform(rows) <= self.rate).tolist()
        return drawn


def write_cost(outputs: Path, privacy: DpSgdSettings | None) -> None:
    """Write the task's privacy cost for the device; zero if ``privacy`` is None."""
    parts = []
    if privacy is not None:
        parts.append({"noise": privacy.noise, "rate": privacy.rate, "steps": privacy.steps})
        parts.append({"noise": privacy.count_noise, "rate": 1, "steps": 1})
    (outputs / "cost").write_text(json.dumps({"gaussian": parts}), encoding="utf-8")


def not_private_message(what: str) -> str:
    """Return the error message for something that cannot take part in a private round."""
    return (
        f"this round uses differential privacy, but {what}. Add `{PRIVATE_LOADER_SNIPPET}` to a "
        "PyTorch script; NumPy, scikit-learn, JAX and Keras are not supported"
    )


def secure_normal(count: int) -> Array:
    """Return standard normal samples from the system's generator (Box-Muller transform).

    PyTorch's generator uses only 32 bits of its seed, which can be brute-forced.
    """
    pairs = (count + 1) // 2
    radius, angle = np.sqrt(-2 * np.log(_uniform(pairs))), 2 * np.pi * _uniform(pairs)
    return np.concatenate((radius * np.cos(angle), radius * np.sin(angle)))[:count]


def _uniform(count: int) -> Array:
    """Return uniform samples in (0, 1] from the system's secure generator."""
    integers = np.frombuffer(os.urandom(8 * count), np.uint64) >> np.uint64(64 - _BITS)
    return np.asarray((integers + 1.0) / 2**_BITS)
