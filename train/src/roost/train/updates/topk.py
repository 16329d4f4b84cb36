"""Top-k sparsification with error feedback: send the largest deltas, carry the rest forward."""

import math
import os
import re
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from roost.train.errors import InvalidModelError
from roost.train.tasks import experiment_of
from roost.train.updates.quantization import MAX_INT8, ROUNDING_MARGIN, to_int8
from roost.train.weights.ancestry import Ancestry
from roost.train.weights.model_files import open_model, read_metadata, write_model
from roost.train.weights.stored_tensors import TensorSpool
from roost.train.weights.tensors import (
    BLOCK_SIZE,
    AnyTensors,
    Array,
    ComputedTensor,
    Tensor,
    Views,
    as_views,
    map_blocks,
    max_magnitude,
    subtract,
    to_arrays,
    zeros,
)
from safetensors import SafetensorError

MAX_UNUSED_S = 30 * 86400
"""The age at which the residual of another model is deleted."""
MAX_OTHER_BYTES = 10 * 10**9
"""The total size of the residuals that a device stores for other models."""

_FLOAT32 = np.dtype(np.float32)
_HALF_BITS = 16
_MAX_INDEX_GAP = 127
_BEFORE, _AFTER = "before.", "after."
_UNREADABLE = (OSError, SafetensorError, InvalidModelError, ValueError)


@dataclass(frozen=True)
class ResidualStore:
    """On-device storage for the deltas that top-k sparsification has not sent yet.

    Args:
        file: Where it is stored between rounds.
        uri: The URI of this round's base model version.
        round_id: The id of this round.
        publish_id: The id of the round that produced the base model; empty if there is none.
        ancestry: The training history of the base model, or None if it is unknown.
        device: The id of this device.
    """

    file: Path
    uri: str
    round_id: str = ""
    publish_id: str = ""
    ancestry: Ancestry | None = None
    device: str = ""

    def read(self, like: AnyTensors) -> dict[str, Array]:
        """Read the residuals that ``open`` returns into memory."""
        return to_arrays(self.open(like))

    def open(self, like: AnyTensors) -> dict[str, Tensor]:
        """Return the unsent deltas to add to the next update; zeros where none match.

        If the last update was never aggregated, the residual from before that update is used.
        The residual of another lineage is ignored.
        """
        residuals = {name: zeros(tensor.shape) for name, tensor in like.items()}
        try:
            last, stored = read_metadata(self.file), open_model(self.file)
        except _UNREADABLE:
            return residuals
        if not self._continues(last):
            return residuals
        is_counted = last.get("uri") != self.uri
        if self.ancestry is not None and "round_number" in last:
            is_counted = self.ancestry.includes(last, self.device)
        prefix = _AFTER if is_counted else _BEFORE
        for name in like:
            tensor = stored.get(f"{prefix}{name}")
            if tensor is not None and tensor.shape == like[name].shape:
                residuals[name] = tensor
        return residuals

    def write(self, before: AnyTensors, after: AnyTensors) -> None:
        """Store the unsent deltas (residuals) as they were before and after this update."""
        os.makedirs(self.file.parent, exist_ok=True)  # noqa: PTH103 - one call, no race
        tensors = {
            **{f"{_BEFORE}{name}": array for name, array in before.items()},
            **{f"{_AFTER}{name}": array for name, array in after.items()},
        }
        metadata = {"uri": self.uri, "round_id": self.round_id, "publish_id": self.publish_id}
        metadata |= self.ancestry.stamp(self.round_id) if self.ancestry else {}
        write_model(self.file, tensors, metadata)

    def prune(self, now: float, max_bytes: int = MAX_OTHER_BYTES) -> None:
        """Delete this model's residual if it is outdated, and those of unused models.

        Args:
            now: Unix time in seconds.
            max_bytes: The total size of other models' residuals; the oldest are deleted first.
        """
        with suppress(*_UNREADABLE):
            if not self._continues(read_metadata(self.file)):
                self.file.unlink()
        with suppress(OSError):  # the folder is read-only, or another script is pruning it
            folder = self.file.parent
            files = {*folder.glob("*.rest"), *folder.glob(".*.rest.part")} - {self.file}
            others = [(file.stat(), file) for file in files]
            for status, file in sorted(others, key=lambda other: -other[0].st_mtime):
                max_bytes -= status.st_size
                if max_bytes < 0 or status.st_mtime < now - MAX_UNUSED_S:
                    file.unlink()

    def _continues(self, last: Mapping[str, str]) -> bool:
        """Return whether the base model continues the lineage of a residual with this metadata.

        A new model can reuse a deleted one's name and version numbers, but not its round ids.
        """
        if _version(last.get("uri", "")) > _version(self.uri):
            return False  # the model was restarted, or the site restored
        # Stored: 0.2.0
        if not last.get("round_id") or not self.publish_id:
            return True  # earlier releases stored only the URI
        experiments = experiment_of(self.round_id), experiment_of(self.publish_id)
        is_same_base = last.get("publish_id") == self.publish_id
        return is_same_base or experiment_of(last["round_id"]) in experiments


def _version(uri: str) -> int:
    match = re.search(r"_v([0-9]+)$", uri)
    return int(match[1]) if match else 0


@dataclass(frozen=True)
class TopKUpdate:
    """A top-k sparsified update.

    Attributes:
        sent: The encoded tensors, with one row of (index gap, quantized value) per delta.
        said: The metadata needed to decode them.
        rest: The unsent residual, by tensor name.
    """

    sent: Mapping[str, Array]
    said: Mapping[str, str]
    rest: Mapping[str, Array]


def encode_top_k(
    base: AnyTensors, new: AnyTensors, share: float, rest: AnyTensors, measured: Container[str] = ()
) -> TopKUpdate:
    """Return the result of `stream_top_k` in memory; ``measured`` is its ``non_trainable``."""
    sent, metadata, residuals = stream_top_k(
        as_views(base), as_views(new), share, as_views(rest), measured
    )
    return TopKUpdate(to_arrays(sent), metadata, to_arrays(residuals))


def stream_top_k(
    base: Views,
    new: Views,
    share: float,
    residuals: Views,
    non_trainable: Container[str] = (),
    folder: Path | None = None,
) -> tuple[dict[str, Tensor], dict[str, str], dict[str, Tensor]]:
    """Encode the largest deltas of each tensor, in the same way as the training guest.

    Args:
        base: The round's model.
        new: The trained tensors, all finite.
        share: The fraction of deltas to send, from 0 to 1.
        residuals: The residuals of earlier updates, which are added to the deltas.
        non_trainable: Tensors to send in full, such as variances, which a residual could make
            negative.
        folder: The folder for the temporary file that holds the encoded tensors.

    Returns:
        The encoded tensors, the metadata needed to decode them, and the new residuals. The
        residuals are computed from the arguments when they are read.
    """
    spool = TensorSpool(folder)
    sent, unsent, metadata = {}, {}, {"differences": "true"}
    for name, tensor in new.items():
        change, is_dense = subtract(tensor, base[name]).astype(_FLOAT32), name in non_trainable
        terms = (change,) if is_dense else (change, residuals[name])
        selection = _Selection(map_blocks(_finite_sum, _FLOAT32, *terms), share, is_dense=is_dense)
        sent[name] = spool.add_rows(selection.rows(), np.dtype(np.int8), 2)
        unsent[name] = selection.residual()
        metadata[f"scale.{name}"] = repr(float(selection.step))
        metadata[f"shape.{name}"] = ",".join(map(str, tensor.shape))
    return sent, metadata, unsent


def _finite_sum(change: Array, residual: Array | None = None) -> Array:
    with np.errstate(over="ignore"):
        total = change if residual is None else np.add(change, residual, dtype=np.float32)
    total[~np.isfinite(total)] = 0
    return total


class _Selection:
    """The largest deltas of one tensor. Among equal magnitudes, the first ones are selected.

    Args:
        total: The float32 deltas, including the residual. Each read returns a new array.
        share: The fraction to select.
        is_dense: Whether to select all of them, round toward zero and leave no residual.
    """

    def __init__(self, total: Tensor, share: float, *, is_dense: bool) -> None:
        self._total = total
        self._is_dense = is_dense
        wanted = total.size if is_dense else math.ceil(share * total.size)
        largest, self._threshold, ties = _find_threshold(total, wanted)
        largest *= ROUNDING_MARGIN if is_dense else 1
        self.step = np.float32(largest / MAX_INT8) or np.float32(1)
        # The number of values equal to the threshold that remain to be selected, by block start.
        self._ties = {0: ties}

    def rows(self) -> Iterator[Array]:
        """Yield the encoded rows, one block at a time."""
        previous = -1
        for start, stop in self._total.ranges():
            indices, steps = self._select(self._total.read(start, stop), start)
            if indices.size:
                yield _encode_pairs(indices + start, steps, previous)
                previous = start + int(indices[-1])

    def residual(self) -> Tensor:
        """Return a view of the unsent deltas. Call this after ``rows`` is exhausted."""
        shape = self._total.shape
        return zeros(shape) if self._is_dense else ComputedTensor(_FLOAT32, shape, self._unsent)

    def _unsent(self, start: int, stop: int) -> Array:
        first, blocks = start - start % BLOCK_SIZE, []
        for offset in range(first, stop, BLOCK_SIZE):
            block = self._total.read(offset, min(offset + BLOCK_SIZE, self._total.size))
            indices, steps = self._select(block, offset)
            block[indices] -= steps * self.step
            blocks.append(block)
        return np.concatenate(blocks)[start - first : stop - first]

    def _select(self, block: Array, start: int) -> tuple[Array, Array]:
        """Return the indices and quantized values of a block's selected, nonzero deltas."""
        magnitudes = np.abs(block)
        chosen = magnitudes > self._threshold
        equal = np.flatnonzero(magnitudes == self._threshold)[: self._ties[start]]
        chosen[equal] = True
        self._ties[start + block.size] = self._ties[start] - equal.size
        indices = np.flatnonzero(chosen)
        steps = to_int8(self.step, self._is_dense, block[indices])
        return indices[steps != 0], steps[steps != 0]


def _find_threshold(total: Tensor, wanted: int) -> tuple[np.float32, np.float32, int]:
    """Find the smallest of the ``wanted`` largest magnitudes, exactly.

    Returns:
        The largest magnitude, the threshold, and how many values equal to it are wanted.
    """
    if not 0 < wanted < total.size:
        return np.float32(max_magnitude(total)), np.float32(-1 if wanted else np.inf), 0
    if total.size <= BLOCK_SIZE:
        magnitudes = np.abs(total.read(0, total.size))
        threshold = np.partition(magnitudes, total.size - wanted)[total.size - wanted]
        return magnitudes.max(), threshold, wanted - int(np.count_nonzero(magnitudes > threshold))
    # Radix selection: magnitudes sort like their bit patterns, so find each half by counting.
    largest, counts = np.float32(0), np.zeros(2**_HALF_BITS, np.int64)
    for magnitudes in map(np.abs, total.blocks()):
        largest = max(largest, magnitudes.max())
        counts += np.bincount(magnitudes.view(np.int32) >> _HALF_BITS, minlength=counts.size)
    high, wanted = _find_bucket(counts, wanted)
    counts[:] = 0
    for magnitudes in map(np.abs, total.blocks()):
        bits = magnitudes.view(np.int32)
        counts += np.bincount(bits[bits >> _HALF_BITS == high] & 0xFFFF, minlength=counts.size)
    low, wanted = _find_bucket(counts, wanted)
    return largest, np.int32(high << _HALF_BITS | low).view(np.float32), wanted


def _find_bucket(counts: Array, rank: int) -> tuple[int, int]:
    """Return the histogram bucket of the ``rank``-th largest value, and its rank in the bucket."""
    bucket = counts.size - 1 - int(np.searchsorted(np.cumsum(counts[::-1]), rank))
    return bucket, rank - int(counts[bucket + 1 :].sum())


def _encode_pairs(indices: Array, steps: Array, previous: int) -> Array:
    """Encode (index gap, value) rows, bridging long gaps with filler rows of value 0."""
    gaps = np.diff(indices, prepend=previous)
    fillers = (gaps - 1) // _MAX_INDEX_GAP
    rows = np.zeros((len(indices) + int(fillers.sum()), 2), np.int8)
    rows[:, 0] = _MAX_INDEX_GAP
    positions = np.cumsum(fillers + 1) - 1
    rows[positions, 0], rows[positions, 1] = gaps - fillers * _MAX_INDEX_GAP, steps
    return rows
