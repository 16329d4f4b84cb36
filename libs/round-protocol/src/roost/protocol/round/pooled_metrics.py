"""Counts and arrays that are summed over devices, and the scores derived from them (UPDATE-030)."""

import base64
import math
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self, TypeAlias

import numpy as np
import numpy.typing as npt

TOTALS: Final = "roost.totals"
"""The key of the pooled metrics in an evaluation."""
TOTAL: Final = "total"
AUC: Final = "auc"
MAX_POOLED_METRICS: Final = 64
MAX_POOLED_VALUES: Final = 65_536
_MAX_NAME_CHARS: Final = 40
_MAX_DIMENSIONS: Final = 3
_MAX_ESTIMATED_SHARE: Final = 0.04
_ESTIMATED_SHARE_OF_ONE: Final = 0.005

Floats: TypeAlias = npt.NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class PooledValues:
    """The values behind one pooled metric, from one device or summed over several.

    Attributes:
        kind: The score to derive. It is empty if the values are unusable.
        shape: The shape of the values.
        data: The values as little-endian float64, compressed with zlib, in Base64.
        devices: The number of devices in the sum.
    """

    kind: str = ""
    shape: tuple[int, ...] = ()
    data: str = ""
    devices: int = 1

    @classmethod
    def of(cls, kind: str, values: Floats, devices: int = 1) -> Self:
        """Encode an array. The result is unusable if its shape does not suit `kind`."""
        if not _suits(kind, values.shape):
            return cls()
        data = base64.b64encode(zlib.compress(values.astype("<f8").tobytes())).decode()
        return cls(kind, values.shape, data, devices)

    def to_array(self) -> Floats:
        """Decode the values."""
        size = 8 * math.prod(self.shape)
        content = zlib.decompressobj().decompress(base64.b64decode(self.data), size)
        return np.frombuffer(content, "<f8").reshape(self.shape)


def _suits(kind: str, shape: tuple[int, ...]) -> bool:
    if kind == AUC:
        return shape[:-1] == (2, 3)
    return kind == TOTAL or (kind in _DERIVATIONS and (2,) in (shape, shape[:-1]))


def is_valid_shape(shape: Sequence[object], room: int) -> bool:
    """Return whether a shape is well formed and has at most `room` values."""
    sizes = [size for size in shape if type(size) is int and size > 0]
    return len(sizes) == len(shape) <= _MAX_DIMENSIONS and math.prod(sizes) <= room


def parse_pooled(evaluation: object) -> dict[str, PooledValues]:
    """Parse an evaluation's pooled metrics. One that is malformed or too large is unusable."""
    content = evaluation.get(TOTALS) if isinstance(evaluation, dict) else None
    pooled: dict[str, PooledValues] = {}
    room = MAX_POOLED_VALUES
    for name, fields in list(content.items() if isinstance(content, dict) else ())[
        :MAX_POOLED_METRICS
    ]:
        if isinstance(name, str) and name.isprintable() and len(name) <= _MAX_NAME_CHARS:
            pooled[name] = _parse_values(fields, room)
            room -= math.prod(pooled[name].shape)
    return pooled


def _parse_values(fields: object, room: int) -> PooledValues:
    match fields:
        case {"kind": str(kind), "shape": list(shape), "data": str(data)} if is_valid_shape(
            shape, room
        ):
            try:
                return PooledValues.of(kind, PooledValues(kind, tuple(shape), data).to_array())
            except (ValueError, zlib.error):
                return PooledValues()
    return PooledValues()


def add_pooled(parts: Sequence[PooledValues]) -> Floats | None:
    """Return the sum of one metric's values; None if they are unusable or differ in form."""
    if not parts[0].kind or len({(part.kind, part.shape) for part in parts}) > 1:
        return None
    total = np.zeros(parts[0].shape)
    with np.errstate(all="ignore"):
        for part in parts:
            total += part.to_array()
    return total


def derive_scores(name: str, kind: str, total: Floats) -> dict[str, float]:
    """Return the scores that follow from a total, by name. An undefined score is not finite."""
    if not np.isfinite(total).all():
        return {name: math.nan}
    with np.errstate(all="ignore"):
        scores = np.asarray(_DERIVATIONS[kind](total))
    if not scores.ndim:
        return {name: float(scores)}
    return {f"{name}_{index}": score for index, score in enumerate(scores.tolist())}


def effective_samples(pooled: Mapping[str, PooledValues], score: str) -> float | None:
    """Return the number of samples on which an accuracy would be as uncertain as a pooled score.

    That depends on the rarest class, not on all samples. Returns None for other kinds of score.
    """
    name, _, index = (score, "", "") if score in pooled else score.rpartition("_")
    values = pooled.get(name, PooledValues())
    if values.kind not in ("ratio", "macro", AUC):
        return None
    total = values.to_array()
    counts = total[:, 0].sum(axis=1) if values.kind == AUC else total[1].reshape(-1)
    if index.isdecimal():
        counts = counts[int(index) : int(index) + 1]
    counts = counts[counts > 0]
    # F1 counts each sample up to twice, and so does this formula for the two classes of an AUC.
    return float(len(counts) ** 2 / (1 / counts).sum() / 2) if len(counts) else None


def _macro_average(total: Floats) -> Floats:
    above, below = total.reshape(2, -1)
    return np.asarray((above / below)[below != 0].sum() / np.count_nonzero(below))


def _auc(total: Floats) -> Floats:
    """Return the probability that a positive sample outranks a negative one.

    Within a bin, each class is taken to be normally distributed, which is exact for ties and for
    single samples.
    """
    negatives, positives = total[:, 0]
    pairs, gap, deviation = _shared_bins(total)
    distances = np.where(gap == 0, 0.0, gap / deviation)
    wins = np.array([math.erfc(-distance / math.sqrt(2)) / 2 for distance in distances])
    ordered = positives @ (np.cumsum(negatives) - negatives) + pairs @ wins
    return np.asarray(ordered / (positives.sum() * negatives.sum()))


def _shared_bins(total: Floats) -> tuple[Floats, Floats, Floats]:
    """Return the pairs in each bin with both classes, and their gaps' mean and deviation."""
    counts, sums, squares = total[:, :, (total[:, 0] > 0).all(axis=0)].swapaxes(0, 1)
    means = sums / counts
    variances = np.maximum(squares / counts - means**2, 0)
    return counts.prod(axis=0), means[1] - means[0], np.sqrt(variances.sum(axis=0))


def is_auc_uncertain(histogram: Floats) -> bool:
    """Return whether so many pairs of samples share a bin that the AUC may be off by 0.002."""
    with np.errstate(all="ignore"):
        pairs, _, deviation = _shared_bins(histogram)
        counts = histogram[:, 0].sum(axis=1)
        # The errors of many samples partly cancel.
        limit = min(_MAX_ESTIMATED_SHARE, _ESTIMATED_SHARE_OF_ONE * np.sqrt(np.min(counts)))
        return bool(pairs[deviation > 0].sum() > limit * counts.prod())


_DERIVATIONS: Final[Mapping[str, Callable[[Floats], Floats]]] = {
    "ratio": lambda total: total[0] / total[1],
    "root": lambda total: np.sqrt(total[0] / total[1]),
    "macro": _macro_average,
    AUC: _auc,
}
