"""Select a few dissimilar rows, on which a dependence between rows is most likely to show."""

from __future__ import annotations

import secrets
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import cycle, islice
from typing import Any

import numpy as np

Load = Callable[[Iterable[Sequence[int]], Callable[[Any], Any]], Iterable[Any]]
"""Load batches of row indices from the script's dataset, with the given collate function."""
_MAX_ROWS, _MAX_BYTES, _CHUNK = 4096, 32 << 20, 32
_MAX_FIELDS = 16
_OPAQUE_BYTES = 1 << 18
"""The assumed size of an object that is not an array, such as an image."""


class ProbeRows:
    """Dissimilar training rows, used to test that per-sample gradients are independent.

    They have extreme lengths, padding and labels. Each is loaded, and so augmented, once.

    Args:
        load: Loads rows.
        collate: The loader's collate function.
        rows: The indices of all training rows.
        count: How many to select; rows repeat if there are fewer.
    """

    def __init__(
        self, load: Load, collate: Callable[[Any], Any], rows: Sequence[int], count: int
    ) -> None:
        self._load, self._collate, self.count = load, collate, count
        indices = secrets.SystemRandom().sample(rows, min(len(rows), _MAX_ROWS))
        chunks = [indices[start : start + _CHUNK] for start in range(0, len(indices), _CHUNK)]
        samples: list[Any] = []
        features: defaultdict[object, dict[int, float]] = defaultdict(dict)
        size = 0
        for chunk, loaded in zip(chunks, load(chunks, _unchanged), strict=True):
            if not isinstance(loaded, list) or len(loaded) != len(chunk):
                break  # the dataset's `__getitems__` collates whole batches
            for sample in loaded:
                for field, array in enumerate(islice(_arrays(sample), _MAX_FIELDS)):
                    size += _OPAQUE_BYTES if array is None else array.nbytes
                    for kind, value in () if array is None else _features(array):
                        features[kind, field][len(samples)] = value
                samples.append(sample)
            if size > _MAX_BYTES:
                break
        extremes = [row for key in sorted(features, key=str) for row in _extremes(features[key])]
        order = dict.fromkeys([*extremes, *range(len(samples) or len(indices))])
        selected = list(islice(cycle(order), count))
        self._indices = [indices[row] for row in selected]
        self._samples = [samples[row] for row in selected] if samples else None

    def batch(self, positions: Sequence[int]) -> Any:
        """Build a test batch from the probe rows at the given indices, which may repeat."""
        if self._samples is None:
            return next(iter(self._load([[self._indices[i] for i in positions]], self._collate)))
        # Collate functions may modify the containers that they are given.
        copy = sys.modules["torch"].utils._pytree.tree_map  # noqa: SLF001 - it has no public name
        return self._collate([copy(_unchanged, self._samples[i]) for i in positions])


def _unchanged(value: Any) -> Any:
    return value


def _arrays(sample: Any) -> Iterator[Any]:
    """Yield each field of a sample as an array of numbers or characters; None for other objects."""
    if isinstance(sample, Mapping):
        sample = list(sample.values())
    if isinstance(sample, sys.modules["torch"].Tensor):
        yield sample.detach().to_dense().real.cpu().float().numpy()
    elif isinstance(sample, str):
        yield np.frombuffer(sample.encode(errors="replace"), np.uint8)
    elif isinstance(sample, list | tuple):
        if all(isinstance(value, int | float) for value in sample):
            yield np.asarray(sample, float)
        else:
            for value in sample:
                yield from _arrays(value)
    elif isinstance(sample, int | float | np.ndarray | np.generic):
        array = np.asarray(sample)
        yield array if array.dtype.kind in "biuf" else None
    else:
        yield None


def _features(array: Any) -> Iterator[tuple[int, float]]:
    """Yield statistics of a sample's field, such as length and padding, to pick dissimilar rows.

    These numbers often end up in the denominator of a loss. Each comes with its priority.
    """
    values = array.reshape(-1)
    yield 0, values.size
    if values.size == 1:
        yield 1, float(np.nan_to_num(values[0]))
    elif values.size:
        yield 2, int((values == values[-1]).sum())  # padding, whatever its value
        yield 3, int((values > 0).sum())  # masks and missing labels
        yield 4, int(values.argmax())  # one-hot labels


def _extremes(values: Mapping[int, float]) -> list[int]:
    """Return the rows with the smallest, largest and rarest value; none if all are equal."""
    counts = Counter(values.values())
    if len(counts) == 1:
        return []
    rarest = min(values, key=lambda row: counts[values[row]])
    return [min(values, key=values.__getitem__), max(values, key=values.__getitem__), rarest]
