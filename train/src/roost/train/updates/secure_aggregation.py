"""Encoding of a device's input to secure aggregation (rules UPDATE-015 ff.).

The file starts with the compact encoding, which every release writes. If the task sets
`SUM_DEVICES`, the extension follows: wide fixed-point changes, a table of metrics and a trailer.
The wide encoding, which `SUM_ENCODING` selects, drops the compact changes and the frozen tensors.
On request, an appendix with more metrics and the pooled values ends the file.
`roost.protocol.round.formats.secure_aggregation_total` decodes the sum of these files.
"""

import json
import math
import operator
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, NamedTuple

import numpy as np
from roost.train.errors import UsageError
from roost.train.metrics import Pooled
from roost.train.weights.tensors import AnyTensors, Array, as_tensor, subtract

_MAX_SAMPLES = 1_000_000_000
_COMPACT_CAP = 65_536
_COMPACT_METRICS = (("loss", 16.0), ("accuracy", 1.0))
"""The metrics of the compact encoding, each with its largest value."""
_NUM_SAMPLES = "num_samples"
_CHUNK = 32_768

_MAX_DEVICES = 2_000
_MIN_BITS = 71
"""Bits from 10 million rows times a change of 1e4 down to 1e-5 of 10 rows times 1e-6."""
_MIN_TOP = 37
_PRECISION_BITS = 17
"""A value of at least 2**17 steps is rounded by less than 1e-5 of itself."""

_DIGIT_BITS = 13
"""The sum of 2,000 digits is below 2**24, so float32 holds it exactly."""
_COUNT_DIGITS = 3
_FIELD_DIGITS = (1, 1, _COUNT_DIGITS, 12, 44)
"""A cell's fields: entries, excluded entries, weight, weighted value and key."""
_MAX_METRICS = 64
_VALUE_FRACTION_BITS = 66
_MAX_VALUE = 2.0**82
_NAME_BYTES = 64
_BANKS, _CELLS_PER_BANK = 4, 24
_MAGIC = (7_919, 1_093, 5_417)
_METRIC, _BASE_METRIC, _OVERFLOW, _UNDERFLOW = b"m", b"b", b"o", b"u"
_SUPPORTS_WIDE = b"w"
_WIDE_HEADER = (-1.0, *[0.0] * 9)

_SUPPORTS_APPENDIX, _POOLED = b"a", b"t"
_APPENDIX_MAGIC = (6_151, 3_079, 769)
_APPENDIX_CELLS_PER_BANK, _APPENDIX_METRICS = 251, 256
_SAFE_NAMES = 48
"""The number of names above which the extension's table may not list them all."""
_POOLED_DIGITS, _POOLED_FRACTION_BITS = 10, 60
_MAX_POOLED_VALUE = 2.0 ** (_POOLED_DIGITS * _DIGIT_BITS - _POOLED_FRACTION_BITS)


@dataclass(frozen=True, slots=True)
class SecureAggregationInput:
    """One device's training result, to be encoded as its input to secure aggregation.

    Attributes:
        samples: The number of training samples; 0 if the device only evaluates.
        metrics: Training metrics by name.
        evaluation: Metrics of the base model by name, with `num_samples`; empty if not evaluated.
        base: The round's model.
        new: The trained model; empty if the device only evaluates.
        is_private: Whether it was made with differential privacy.
        frozen: The names of the tensors that the round's model lists as frozen.
        pooled: The evaluation's counts and arrays; None to announce no support for the appendix.
        appendix_values: The number of pooled values in the appendix; None if none is requested.
    """

    samples: int
    metrics: Mapping[str, float] = field(default_factory=dict)
    evaluation: Mapping[str, float] = field(default_factory=dict)
    base: AnyTensors = field(default_factory=dict)
    new: AnyTensors = field(default_factory=dict)
    is_private: bool = False
    frozen: frozenset[str] = frozenset()
    pooled: Mapping[str, Pooled] | None = None
    appendix_values: int | None = None

    @property
    def base_samples(self) -> int:
        """The number of samples on which the base model was evaluated."""
        return min(int(self.evaluation.get(_NUM_SAMPLES, 0)), _MAX_SAMPLES)

    def changes(self, name: str) -> Iterator[Array]:
        """Yield the change of a tensor as flat float64 chunks."""
        for block in subtract(as_tensor(self.new[name]), as_tensor(self.base[name])).blocks():
            for start in range(0, block.size, _CHUNK):
                yield block[start : start + _CHUNK]


def listed_frozen(metadata: Mapping[str, str]) -> frozenset[str]:
    """Return the tensors that a model lists as frozen; none if the list is absent or malformed."""
    try:
        names = json.loads(metadata.get("frozen_tensors", "[]"))
    except (ValueError, RecursionError):
        return frozenset()
    listed = names if isinstance(names, list) else ()
    return frozenset(name for name in listed if isinstance(name, str))


def compact_weight(samples: float, environ: Mapping[str, str]) -> float:
    """Return a device's secure aggregation weight: its sample count over a cap, at most 1.

    This is the weight in the compact encoding.
    """
    max_samples = int(environ.get("MAX_SAMPLES") or _MAX_SAMPLES)
    return min(1.0, samples / (_COMPACT_CAP if max_samples >= _MAX_SAMPLES else max_samples))


def write_contribution(
    file: Path, result: SecureAggregationInput, environ: Mapping[str, str]
) -> None:
    """Write a device's input to the secure sum.

    Args:
        file: The output file.
        result: What to encode.
        environ: The task's variables, of which `MAX_SAMPLES` and those named `SUM_*` are read.

    Raises:
        UsageError: If a change exceeds the compact encoding and the task allows no extension,
            or a tensor that the wide encoding omits has changed.
    """
    max_samples = int(environ.get("MAX_SAMPLES") or _MAX_SAMPLES)
    devices = int(environ.get("SUM_DEVICES") or 0)
    largest = {
        name: max((float(np.abs(chunk).max()) for chunk in result.changes(name)), default=0.0)
        for name in sorted(result.new)
    }
    if devices and environ.get("SUM_ENCODING") == "wide":
        if changed := sorted(name for name in result.frozen if largest.get(name)):
            raise UsageError(
                f"the script changed {changed[0]!r}, which is frozen in the round's model: set "
                "requires_grad=False on the same parameters as when the model was converted"
            )
        with file.open("wb") as out:
            _write(out, np.array([*_WIDE_HEADER, *[0.0] * result.is_private]))
            _write_extension(out, result, largest, max_samples, devices, omitted=result.frozen)
        return
    share = compact_weight(result.samples, environ)
    for name, change in largest.items():
        if share * change <= 1:
            continue
        if not devices:
            raise UsageError(
                # An error is not masked, so it must not contain the change or the share.
                f"{name!r} changed by more than this server's secure aggregation can hold: upgrade "
                "Roost and federated-learning.toml on the server, or leave the tensor on the "
                f"device with keep=[{name!r}]"
            )
        share = 1 / change  # Only a total without the extension uses it, and reports this limit.
    with file.open("wb") as out:
        _write_compact(out, result, share, compact_weight(result.base_samples, environ))
        if devices:
            _write_extension(out, result, largest, max_samples, devices)


def _write_compact(
    out: BinaryIO, result: SecureAggregationInput, share: float, base_share: float
) -> None:
    head: list[float] = []
    for weight, metrics in ((share, result.metrics), (base_share, result.evaluation)):
        head.append(weight)
        for name, limit in _COMPACT_METRICS:
            value = metrics.get(name, -1.0)
            head += [weight, weight * value / limit] if 0 <= value <= limit else [0.0, 0.0]
    _write(out, np.array(head))
    for name in sorted(result.new):
        for chunk in result.changes(name):
            _write(out, chunk * share)
    _write(out, np.zeros(int(result.is_private)))


def _write_extension(
    out: BinaryIO,
    result: SecureAggregationInput,
    largest: Mapping[str, float],
    max_samples: int,
    devices: int,
    *,
    omitted: frozenset[str] = frozenset(),
) -> None:
    weight = min(result.samples, max_samples)
    bits = 31 - min(max(devices, 3), _MAX_DEVICES).bit_length()
    limbs = -(-(_MIN_BITS + 1) // (bits + 1))
    width = limbs * (bits + 1) - 1
    top = 2.0 ** (_MIN_TOP + (width - _MIN_BITS) // 2)
    for name in sorted(largest.keys() - omitted):
        for chunk in result.changes(name):
            _write(out, _split(chunk * (weight / top), bits, limbs))

    weighted = [weight * change for change in largest.values()]
    smallest = top * 2.0 ** (_PRECISION_BITS - width)
    overflow = [index for index, change in enumerate(weighted) if change > top]
    underflow = [index for index, change in enumerate(weighted) if 0 < change < smallest]
    table = _Table()
    if not any(map(largest.get, result.frozen)):  # The wide encoding would omit these changes.
        table.add(_SUPPORTS_WIDE, "", 1, 0.0)
    for kind, indexes in ((_OVERFLOW, overflow), (_UNDERFLOW, underflow)):
        if indexes:
            table.add(kind, str(indexes[0]), 1, 0.0)
    if result.pooled is not None:
        needs_appendix = result.pooled or len(result.metrics) + len(result.evaluation) > _SAFE_NAMES
        values = sum(metric.values.size for metric in result.pooled.values())
        table.add(_SUPPORTS_APPENDIX, str(values) if needs_appendix else "", 1, 0.0)
    _add_metrics(table, result, weight)
    flags = (result.samples > weight, table.has_omitted, bool(overflow), bool(underflow))
    counts = [*_digits(weight, _COUNT_DIGITS), *_digits(result.base_samples, _COUNT_DIGITS)]
    digits = np.array([*table.digits(), *_MAGIC, 1, bits, *flags, *counts])
    _write(out, digits / 2**_DIGIT_BITS)
    if result.appendix_values is not None:
        _write_appendix(out, result, weight, result.appendix_values)


def _add_metrics(table: "_Table", result: SecureAggregationInput, weight: int) -> None:
    for name, value in result.metrics.items() if weight else ():
        table.add(_METRIC, name, weight, value)
    for name, value in result.evaluation.items() if result.base_samples else ():
        if name != _NUM_SAMPLES:
            table.add(_BASE_METRIC, name, result.base_samples, value)
    table.trim()


def _write_appendix(out: BinaryIO, result: SecureAggregationInput, weight: int, size: int) -> None:
    """Write a larger table of metrics, and `size` pooled values (UPDATE-032)."""
    table = _Table(_APPENDIX_CELLS_PER_BANK, _APPENDIX_METRICS)
    values, offset = np.zeros(size), 0
    for name, metric in sorted((result.pooled or {}).items()):
        end = offset + metric.values.size
        fits = end <= size and bool((np.abs(metric.values) < _MAX_POOLED_VALUE).all())
        if fits:
            values[offset:end] = metric.values.reshape(-1)
        shape = "".join(f"{length}," for length in metric.values.shape)
        table.add(_POOLED, f"{offset} {metric.kind} {shape} {name}", 1, fits * result.base_samples)
        offset = end if end <= size else offset  # The next metric may still fit.
    _add_metrics(table, result, weight)
    scales = 2.0 ** (_POOLED_FRACTION_BITS - _DIGIT_BITS * np.arange(_POOLED_DIGITS))
    pooled = np.fmod(np.trunc(values[:, None] * scales), 2**_DIGIT_BITS).reshape(-1)
    trailer = [*_APPENDIX_MAGIC, 1, table.has_omitted, *_digits(size, 2)]
    _write(out, np.concatenate([list(table.digits()), pooled, trailer]) / 2**_DIGIT_BITS)


def _split(values: Array, bits: int, limbs: int) -> Array:
    """Split values into fixed-point pieces (limbs) that a secure sum adds without rounding.

    Each limb is between -1 and 1.
    """
    rest = np.clip(values, -1.0, 1.0)
    split = np.empty((rest.size, limbs), "<f4")
    for limb in range(limbs):
        rest *= 2.0**bits
        steps = np.rint(rest)
        split[:, limb] = steps * 2.0**-bits
        rest -= steps
        rest *= 2
    return split


class _Entry(NamedTuple):
    """The fields that one named value adds to a table, and the indexes of its cells."""

    fields: tuple[int, ...]
    cells: list[int]


class _Table:
    """An invertible Bloom lookup table: the sum of several tables still lists every name."""

    def __init__(self, cells_per_bank: int = _CELLS_PER_BANK, limit: int = _MAX_METRICS) -> None:
        self.has_omitted = False
        self._cells_per_bank, self._limit = cells_per_bank, limit
        self._entries: dict[bytes, list[_Entry]] = defaultdict(list)

    def add(self, kind: bytes, name: str, weight: int, value: float) -> None:
        """Add a named, weighted value to the Bloom lookup table.

        A value that cannot be represented is only counted.
        """
        text = name.encode(errors="replace")
        if len(text) > _NAME_BYTES or b"\0" in text or len(self._entries[kind]) == self._limit:
            self.has_omitted = True
            return
        key = kind + text.ljust(_NAME_BYTES, b"\0")
        checksum = zlib.crc32(key)
        fits = abs(weight * value) < _MAX_VALUE  # False for NaN
        entry = (
            1,
            int(not fits),
            weight if fits else 0,
            int(math.ldexp(weight * value, _VALUE_FRACTION_BITS)) if fits else 0,
            int.from_bytes(key + checksum.to_bytes(4, "little"), "little"),
        )
        size = self._cells_per_bank
        cells = [bank * size + checksum // size**bank % size for bank in range(_BANKS)]
        self._entries[kind].append(_Entry(entry, cells))

    def trim(self) -> None:
        """Omit the last metrics until the table can be listed, so that the first ones survive."""
        while not self._can_be_listed():
            longer = max(self._entries[_METRIC], self._entries[_BASE_METRIC], key=len)
            if not longer:
                return
            longer.pop()
            self.has_omitted = True

    def _can_be_listed(self) -> bool:
        rest = [entry.cells for entries in self._entries.values() for entry in entries]
        while rest:
            counts = Counter(index for cells in rest for index in cells)
            shared = [cells for cells in rest if all(counts[index] > 1 for index in cells)]
            if len(shared) == len(rest):
                return False
            rest = shared
        return True

    def digits(self) -> Iterator[int]:
        """Yield the Bloom lookup table's cells, encoded as a flat sequence of digits."""
        cells = [[0] * len(_FIELD_DIGITS) for _ in range(_BANKS * self._cells_per_bank)]
        for entry in (entry for entries in self._entries.values() for entry in entries):
            for index in entry.cells:
                cells[index][:] = map(operator.add, cells[index], entry.fields)
        for cell in cells:
            for number, count in zip(cell, _FIELD_DIGITS, strict=True):
                yield from _digits(number, count)


def _digits(number: int, count: int) -> list[int]:
    """Return a number's digits, least significant first, each with the number's sign."""
    sign, size = -1 if number < 0 else 1, abs(number)
    return [sign * ((size >> _DIGIT_BITS * index) % 2**_DIGIT_BITS) for index in range(count)]


def _write(out: BinaryIO, numbers: Array) -> None:
    out.write(numbers.astype("<f4", copy=False).tobytes())
