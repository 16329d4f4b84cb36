"""What a private round asks for, what that costs, and chance that nobody can draw again."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from roost.train.errors import Misused
from roost.train.files import Array

NAME = "dp_sgd"
"""The hyperparameter, and the mark on what is handed in."""
LINE = "loader = fl.private(model, optimizer, loader)"
_BOUNDS = {"noise": (0.01, 1e6), "rate": (0, 1), "steps": (0, 1e6), "clip": (0, 1000),
           "count_noise": (0.01, 1e6)}  # fmt: skip
_OTHERS = {"delta", "epsilon", "input"}
_BITS = 53


@dataclass(frozen=True)
class Privacy:
    """The hyperparameter ``dp_sgd``.

    Attributes:
        noise: Standard deviation of the noise on a step's sum, over ``clip``.
        rate: The chance of each row to be in a step.
        steps: How many there are at most.
        clip: The length that each row's gradient is cut to.
        count_noise: Standard deviation of the noise on the number of rows.
    """

    noise: float
    rate: float
    steps: int
    clip: float
    count_noise: float

    @classmethod
    def of(cls, told: object) -> Privacy:
        """Read it.

        Raises:
            Misused: it asks for what this library does not know.
        """
        if not isinstance(told, Mapping):
            raise Misused(f"the hyperparameter {NAME} is not an object: order with --epsilon")
        if unknown := sorted(told.keys() - _BOUNDS.keys() - _OTHERS):
            raise Misused(f"this roost.train does not know {NAME}.{unknown[0]}: update it")
        for name, (least, most) in _BOUNDS.items():
            value: Any = told.get(name)
            is_steps = name == "steps"
            fits = type(value) in (int, float) and least <= value <= most
            if not fits or (value % 1 if is_steps else value == 0):
                kind = "a whole number from 0" if is_steps else f"a number above {least:g}"
                raise Misused(f"{NAME}.{name} must be {kind} up to {most:g}: order with --epsilon")
        return cls(**{**{name: told[name] for name in _BOUNDS}, "steps": int(told["steps"])})

    def count(self, rows: int) -> int:
        """Return what may be said of a number of rows; each call tells more."""
        return max(1, round(rows + self.count_noise * float(normal(1)[0])))

    def draw(self, rows: int) -> list[int]:
        """Return the numbers of the rows of one step."""
        drawn: list[int] = np.flatnonzero(_uniform(rows) <= self.rate).tolist()
        return drawn


def write_cost(outputs: Path, privacy: Privacy | None) -> None:
    """Tell the device what the task costs; without ``privacy``, that it is nothing."""
    parts = []
    if privacy is not None:
        parts.append({"noise": privacy.noise, "rate": privacy.rate, "steps": privacy.steps})
        parts.append({"noise": privacy.count_noise, "rate": 1, "steps": 1})
    (outputs / "cost").write_text(json.dumps({"gaussian": parts}), encoding="utf-8")


def not_private(what: str) -> str:
    """Say that something cannot take part in a private round."""
    return (
        f"this round is private, and {what}. A PyTorch script becomes private with one line, "
        f"`{LINE}`; with NumPy, scikit-learn, JAX and Keras that is not possible here"
    )


def normal(count: int) -> Array:
    """Return numbers of the standard normal distribution (Box and Muller).

    PyTorch's generator takes 32 bits of a seed, which can be tried one by one.
    """
    pairs = (count + 1) // 2
    length, angle = np.sqrt(-2 * np.log(_uniform(pairs))), 2 * np.pi * _uniform(pairs)
    return np.concatenate((length * np.cos(angle), length * np.sin(angle)))[:count]


def _uniform(count: int) -> Array:
    """Return numbers above 0 and up to 1 from the system's generator."""
    whole = np.frombuffer(os.urandom(8 * count), np.uint64) >> np.uint64(64 - _BITS)
    return np.asarray((whole + 1.0) / 2**_BITS)
