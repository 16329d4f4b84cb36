"""Blockwise reading and writing of safetensors files."""

import math
import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from io import FileIO
from pathlib import Path
from typing import Final

import numpy as np
from roost.chassis.files import map_readonly
from roost.chassis.writeback import Writeback
from roost.coordinator.adapters.sparse_blocks import SparseBlockReader
from roost.coordinator.core.aggregation.weighted_average import Floats
from roost.protocol.round.formats.floats import max_finite, max_magnitude, round_to, to_floats
from roost.protocol.round.formats.non_trainable import declared_non_trainable
from roost.protocol.round.formats.sparse_updates import SparseTensor, sparse_tensors
from roost.protocol.round.formats.tensorfile import (
    DIFFERENCES,
    QUANTIZED_DTYPE,
    UPDATE_DTYPES,
    Array,
    SafetensorsLayout,
    TensorEntry,
    has_whole_header,
    make_header,
    quantization_scale_of,
    read_layout,
)
from roost.protocol.round.formats.update import MAX_MAGNITUDE
from roost.protocol.round.formats.update_envelope import is_safetensors, locate_tensors
from roost.protocol.round.refusals import NOT_FINITE
from roost.wire.refusal import RejectedError

BLOCK_SIZE: Final = 65_536
_MAX_OPEN: Final = 256
_HEAD_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class _Source:
    """The location of each tensor in an update's file, in name order."""

    path: Path
    dtypes: tuple[str, ...]
    starts: tuple[int, ...]
    scales: Mapping[int, np.float32]
    is_difference: bool
    sparse: Mapping[int, SparseTensor]
    non_trainable: frozenset[str] | None


@dataclass(frozen=True, slots=True)
class StaleUpdateStep:
    """The information needed to apply a stale update's step to the current model.

    Attributes:
        base: The safetensors file of the model that the update was trained from.
        share: The staleness discount applied to the step.
    """

    base: Path
    share: float


class UpdateBlockReader:
    """A reader for the same block of many files, with a limit on the number of open files.

    Attributes:
        non_trainable_indices: The indices of the non-trainable tensors. For these, a stale update
            supplies current values rather than a change.
        unchanged: The indices of the updates that have not changed a trainable value so far.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        base: Path | None = None,
        late: Mapping[Path, StaleUpdateStep] | None = None,
    ) -> None:
        """Read the headers of all files.

        Args:
            paths: The update files.
            base: The model that updates are compared with, and that deltas and the steps of stale
                updates are added to.
            late: The updates that were trained from a model older than ``base``.
        """
        self._sources = [_source(path) for path in paths]
        self._late = late or {}
        self.non_trainable_indices: Collection[int] = ()
        self._base = UpdateBlockReader([base]) if base is not None else None
        self.unchanged = set(range(len(paths))) if base is not None else set[int]()
        self._older = {step.base: UpdateBlockReader([step.base]) for step in self._late.values()}
        self._handles: dict[Path, FileIO] = {}
        self._last_block: tuple[tuple[int, int, int], Array] | None = None
        self._bytes = bytearray(BLOCK_SIZE * 8 if paths else 0)
        self._sparse = {
            source.path: SparseBlockReader(source.sparse, partial(self._fill, source.path))
            for source in self._sources
            if source.sparse
        }

    @property
    def non_trainable(self) -> Iterator[frozenset[str] | None]:
        """The non-trainable tensor names that each update declares, or None if it does not."""
        return (source.non_trainable for source in self._sources)

    def close(self) -> None:
        """Close all open files."""
        for handle in self._handles.values():
            handle.close()
        for reader in (self._base, *self._older.values()):
            if reader is not None:
                reader.close()

    def read(self, tensor: int, start: int, stop: int) -> Iterator[Array]:
        """Yield elements ``start`` to ``stop`` of a tensor from each update in turn.

        The buffer is reused, so each block is overwritten by the next.
        """
        for index, source in enumerate(self._sources):
            values = self._read_values(source, tensor, start, stop)
            late, is_step = self._late.get(source.path), source.is_difference
            if late is not None:
                where = (tensor, start, stop)
                values, is_step = self._stale_step(late, values, where, is_step=is_step), True
            if is_step and self._base is not None:
                values = self._base.add_delta((tensor, start, stop), values)
            if index in self.unchanged and tensor not in self.non_trainable_indices:
                self._compare(index, values, (tensor, start, stop))
            yield values

    def _compare(self, index: int, values: Array, where: tuple[int, int, int]) -> None:
        """Check whether an update differs from the base model in one block of parameters.

        Most updates differ in their first block.
        """
        assert self._base is not None
        base = self._base.read_block(where)
        if not np.array_equal(values, base.astype(values.dtype, copy=False)):
            self.unchanged.discard(index)

    def _stale_step(
        self, late: StaleUpdateStep, numbers: Array, where: tuple[int, int, int], *, is_step: bool
    ) -> Floats:
        """Return a stale update's change to the current model, down-weighted by staleness."""
        older = self._older[late.base]
        if where[0] in self.non_trainable_indices and self._base is not None:
            # Applying the old step to a different starting value could push a statistic below 0.
            now = older.add_delta(where, numbers) if is_step else numbers
            step = np.subtract(now, self._base.read_block(where), dtype=np.float64)
        elif is_step:
            step = numbers
        else:
            step = np.subtract(numbers, older.read_block(where), dtype=np.float64)
        return np.multiply(step, late.share, dtype=np.float64)

    def _read_values(self, source: _Source, tensor: int, start: int, stop: int) -> Array:
        if tensor in source.sparse:
            return self._sparse[source.path].read(tensor, start, stop)
        dtype = np.dtype(source.dtypes[tensor])
        view = memoryview(self._bytes)[: (stop - start) * dtype.itemsize]
        self._fill(source.path, view, source.starts[tensor] + start * dtype.itemsize)
        values, scale = np.frombuffer(view, dtype), source.scales.get(tensor)
        return to_floats(values) if scale is None else values * scale

    def read_block(self, where: tuple[int, int, int]) -> Array:
        """Return a block of the only file, reading it once for all the updates that need it."""
        if self._last_block is None or self._last_block[0] != where:
            self._last_block = where, next(self.read(*where))
        return self._last_block[1]

    def add_delta(self, where: tuple[int, int, int], delta: Array) -> Floats:
        """Add a delta to a block of the only file, clipping the result to the range of its type."""
        limit = min(max_finite(self._sources[0].dtypes[where[0]]), MAX_MAGNITUDE)
        total: Floats = np.add(self.read_block(where), delta, dtype=np.float64)
        return np.clip(total, -limit, limit, out=total)

    def _fill(self, path: Path, view: memoryview, offset: int) -> None:
        handle = self._handles.get(path)
        if handle is not None:
            _read_fully(handle, view, offset)
            return
        handle = FileIO(path)
        if len(self._handles) < _MAX_OPEN:
            self._handles[path] = handle
            _read_fully(handle, view, offset)
            return
        with handle:
            _read_fully(handle, view, offset)


def _read_fully(handle: FileIO, view: memoryview, offset: int) -> None:
    handle.seek(offset)
    if handle.readinto(view) != len(view):
        raise OSError(f"spooled update is truncated before byte {offset + len(view)}")


def _source(path: Path) -> _Source:
    layout = file_layout(path)
    entries = layout.entries
    return _Source(
        path,
        tuple(entry.dtype for entry in entries),
        tuple(entry.start for entry in entries),
        {
            index: quantization_scale_of(layout, entry.name)
            for index, entry in enumerate(entries)
            if entry.dtype == QUANTIZED_DTYPE
        },
        layout.metadata.get(DIFFERENCES) == "true",
        sparse_tensors(layout),
        declared_non_trainable(layout.metadata),
    )


def file_layout(path: Path) -> SafetensorsLayout:
    """Return the layout of a safetensors file, or of the one embedded in a MessagePack update.

    Offsets count from the start of the file at `path`.
    """
    with FileIO(path) as file:
        head, size = file.read(_HEAD_BYTES), os.fstat(file.fileno()).st_size
    if is_safetensors(head) and has_whole_header(head):  # This is faster than mapping the file.
        return read_layout(head, UPDATE_DTYPES, file_size=size)
    with map_readonly(path) as content:
        span = locate_tensors(content)
        layout = read_layout(content[span], UPDATE_DTYPES)
    entries = (
        replace(entry, start=entry.start + span.start, stop=entry.stop + span.start)
        for entry in layout.entries
    )
    return replace(layout, entries=tuple(entries)) if span.start else layout


class TensorWriter:
    """A blockwise writer for a safetensors file. It does not sync to disk."""

    def __init__(
        self,
        path: Path,
        like: Iterable[TensorEntry],
        metadata: Mapping[str, str],
        what: str,
        padding: int = 0,
    ) -> None:
        header, layout = make_header(
            ((entry.name, entry.dtype, entry.shape) for entry in like), metadata, padding
        )
        self.entries, self._what = layout.entries, what
        self._file = path.open("wb")
        self._file.write(header)
        self._writeback = Writeback(self._file)

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def encode(self, tensor: int, values: Floats) -> memoryview:
        """Return a copy of a block in the type of its tensor.

        Raises:
            RejectedError: If a value is not finite in the tensor's type (not_finite).
        """
        entry = self.entries[tensor]
        block = round_to(values, entry.dtype)
        if not math.isfinite(max_magnitude(block)):
            problem = f"{self._what} for tensor '{entry.name}' is not finite"
            limit = f"{max_finite(entry.dtype):.5g}"
            overflow = f": it overflows the dtype, whose maximum is {limit}"
            raise RejectedError(
                NOT_FINITE, problem + (overflow if np.isfinite(values).all() else "")
            )
        return block.view(np.uint8).data

    def write(self, tensor: int, start: int, data: memoryview) -> None:
        """Write a tensor's next encoded block, which begins at element `start`."""
        if start == 0:
            self._file.seek(self.entries[tensor].start)
        self._writeback.write(data)
