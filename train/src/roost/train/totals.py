"""What a device hands in to a private sum: numbers that only together mean something."""

from collections.abc import Mapping
from pathlib import Path

import numpy as np
from roost.train.files import Array, Tensors

_NOT_NAMED = 1_000_000_000
_USUAL_CAP = 65_536
_MEASURED = (("loss", 16.0), ("accuracy", 1.0))
"""What is told of a training, and by what it is divided to be below 1."""


def share_of(samples: float, environ: Mapping[str, str]) -> float:
    """Return how much a device counts: its samples, by the cap that the round has on them."""
    wanted = int(environ.get("MAX_SAMPLES") or _NOT_NAMED)
    return min(1.0, samples / (_USUAL_CAP if wanted >= _NOT_NAMED else wanted))


def write_total(
    file: Path,
    shares: tuple[float, float],
    metrics: Mapping[str, float],
    measured: Mapping[str, float],
    base: Tensors,
    new: Tensors,
    *,
    is_private: bool = False,
) -> None:
    """Write what training measured, and by how much it changed each parameter.

    Args:
        file: Where to.
        shares: How much the device counts with what it trains on, and with what it holds out.
        metrics: Numbers by name.
        measured: The same of the base model.
        base: The round's model.
        new: The numbers after training; none where the device only measures.
        is_private: Whether all of it has its noise, which one more number at the end says.
    """
    head: list[float] = []
    for share, told in zip(shares, (metrics, measured), strict=True):
        head.append(share)
        for name, most in _MEASURED:
            value = told.get(name, -1.0)
            is_told = 0 <= value <= most
            head += [share, share * value / most] if is_told else [0.0, 0.0]
    changes = (_change(base[name], new[name]) * shares[0] for name in sorted(new))
    numbers = [np.array(head), *(each.ravel() for each in changes), np.zeros(int(is_private))]
    np.concatenate(numbers).astype("<f4").tofile(file)


def _change(before: Array, now: Array) -> Array:
    return np.subtract(now, before, dtype=np.float64)
