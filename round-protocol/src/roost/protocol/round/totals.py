"""Updates that leave their devices only inside a private sum (rules UPDATE-015 ff.).

A device writes float32 numbers, each multiplied by its share: its samples by the cap on them. Ten
say what it measured, the others by how much it changed each parameter. The sum of several such
files has the same form, and divided by the sum of shares it is the weighted mean. A device that
trained with noise writes one number more at the end, so that no other file can be added to its own.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

import numpy as np
import numpy.typing as npt
from roost.protocol.round.messages import MAX_SAMPLES, Evaluation
from roost.protocol.round.refusals import BAD_UPDATE
from roost.protocol.round.tensorfile import DIFFERENCES, Entry, make_header
from roost.wire.refusal import Refused

HEAD: Final = 10
"""Share; share and value of loss and accuracy; the same of the base model, on samples held out."""
USUAL_CAP: Final = 65_536
"""Of the samples of one device, where the order names none."""
_MEASURED: Final = (("loss", 16.0), ("accuracy", 1.0))
"""What is measured, and by what devices divide it, since no number may be beyond 1."""
_BASE_AT: Final = HEAD // 2


def cap_of(max_samples: int) -> int:
    """Return how many samples of one device count."""
    return USUAL_CAP if max_samples == MAX_SAMPLES else max_samples


@dataclass(frozen=True, slots=True)
class Total:
    """What many devices learned, together.

    Attributes:
        share: Sum of their shares.
        base_share: Sum of the shares that they hold out.
        parameters: How many there are.
        metrics: Means of what they measured while they trained.
        evaluation: How good they find the base model.
    """

    share: float
    base_share: float
    parameters: int
    metrics: dict[str, float] = field(default_factory=dict)
    evaluation: Evaluation = field(default_factory=dict)


def read_total(payload: bytes | memoryview) -> Total:
    """Read a total as far as its parameters.

    Raises:
        Refused: bad_update.
    """
    if len(payload) < 4 * HEAD or len(payload) % 4:
        raise Refused(BAD_UPDATE, f"a total has {HEAD} numbers and the parameters, of 4 bytes each")
    head = np.frombuffer(payload, "<f4", HEAD).astype(np.float64)
    if not np.isfinite(head).all():
        raise Refused(BAD_UPDATE, "a total of numbers that are not finite")
    return Total(
        float(head[0]),
        float(head[_BASE_AT]),
        len(payload) // 4 - HEAD,
        dict(_means(head[:_BASE_AT])),
        dict(_means(head[_BASE_AT:])),
    )


def _means(told: npt.NDArray[np.float64]) -> Iterable[tuple[str, float]]:
    """Yield what was measured, of those who told it."""
    for place, (name, scale) in enumerate(_MEASURED):
        share, value = told[1 + 2 * place : 3 + 2 * place]
        if share > 0:
            yield name, float(value / share * scale)


def as_differences(payload: bytes | memoryview, share: float, base: Iterable[Entry]) -> bytes:
    """Return a total as an update whose tensors are differences from the base model.

    Args:
        payload: The total.
        share: The sum of shares in it.
        base: The base model's tensors, in the order of their names.
    """
    entries = [(each.name, "<f4", each.shape) for each in base]
    header, _ = make_header(entries, {DIFFERENCES: "true"})
    count = sum(math.prod(shape) for _, _, shape in entries)
    sums = np.frombuffer(payload, "<f4", count, offset=4 * HEAD)
    means = np.divide(sums, share, out=np.empty_like(sums), dtype=np.float64, casting="same_kind")
    return b"".join((header, means.data))
