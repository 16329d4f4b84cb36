"""Parsing short decimal numbers with NumPy, in half the time that ``float`` takes.

Without its point, a decimal is an integer to be divided by a power of ten. If both are exact in
float64, their quotient equals the result of ``float`` bit for bit (Clinger 1990).
"""

from __future__ import annotations

from array import array
from typing import Final

import numpy as np

_LONGEST: Final = 15
"""The maximum length of a number, which keeps it below 2**53 and its power of ten exact."""
_POWERS: Final = np.array([float(10**places) for places in range(_LONGEST)])


def read_decimals(text: str, width: int) -> list[array[float]] | None:
    """Parse lines such as ``-1.25,3`` into columns; return None if they contain anything else."""
    data = text.encode() + b"\n"
    if data.translate(None, b"0123456789.-,\n") or b".-" in data:
        return None
    characters = np.frombuffer(data, np.uint8)
    marks = np.flatnonzero((characters < ord("0")) & (characters != ord("-")))
    is_point = characters[marks] == ord(".")
    last = np.flatnonzero(~is_point)
    ends = marks[last]
    sizes = np.diff(ends, prepend=-1) - 1
    if np.max(sizes) > _LONGEST or (is_point[1:] & is_point[:-1]).any():
        return None
    try:
        lines = text.replace(".", "").split("\n")
        integers = np.loadtxt(lines, np.int64, delimiter=",", ndmin=2) if all(lines) else None
    except ValueError:
        return None
    if integers is None or integers.shape[1] != width:
        return None
    places = np.where(is_point[last - 1], ends - marks[last - 1] - 1, 0)
    values = integers.ravel() / _POWERS[places]
    values[(values == 0) & (characters[ends - sizes] == ord("-"))] = -0.0
    return [array("d", values[index::width].tobytes()) for index in range(width)]
