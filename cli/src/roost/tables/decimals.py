"""Numbers with few digits, read by NumPy in half the time that ``float`` takes.

Without its point a number is a whole one, to be divided by a power of ten. If float64 holds both
exactly, their quotient is what ``float`` gives, to the last bit (Clinger 1990).
"""

from __future__ import annotations

from array import array
from typing import Final

import numpy as np

#: Of a number, at most: so it is below 2**53, and its power of ten is exact.
_LONGEST: Final = 15
_POWERS: Final = np.array([float(10**places) for places in range(_LONGEST)])


def read_decimals(text: str, width: int) -> list[array[float]] | None:
    """Return the columns of lines such as ``-1.25,3``; None if they hold anything else."""
    data = text.encode() + b"\n"
    if data.translate(None, b"0123456789.-,\n") or b".-" in data:
        return None
    signs = np.frombuffer(data, np.uint8)
    marks = np.flatnonzero((signs < ord("0")) & (signs != ord("-")))
    is_point = signs[marks] == ord(".")
    last = np.flatnonzero(~is_point)
    ends = marks[last]
    sizes = np.diff(ends, prepend=-1) - 1
    if sizes.max() > _LONGEST or (is_point[1:] & is_point[:-1]).any():
        return None
    try:
        lines = text.replace(".", "").split("\n")
        whole = np.loadtxt(lines, np.int64, delimiter=",", ndmin=2) if all(lines) else None
    except ValueError:
        return None
    if whole is None or whole.shape[1] != width:
        return None
    places = np.where(is_point[last - 1], ends - marks[last - 1] - 1, 0)
    values = whole.ravel() / _POWERS[places]
    values[(values == 0) & (signs[ends - sizes] == ord("-"))] = -0.0
    return [array("d", values[at::width].tobytes()) for at in range(width)]
