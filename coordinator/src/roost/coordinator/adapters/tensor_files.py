"""Safetensors files that are read and written block by block."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from io import FileIO
from pathlib import Path
from types import TracebackType
from typing import Final, Self

import numpy as np
from roost.coordinator.adapters.sparse_blocks import SparseBlocks
from roost.coordinator.core.average import Floats
from roost.protocol.round.non_trainable import told
from roost.protocol.round.refusals import NOT_FINITE
from roost.protocol.round.sparse import SparseTensor, is_sparse, sparse_tensors
from roost.protocol.round.tensorfile import (
    DIFFERENCES,
    UPDATE_DTYPES,
    Array,
    Entry,
    Layout,
    make_header,
    read_layout,
)
from roost.protocol.round.update import LARGEST
from roost.wire.refusal import Refused

BLOCK: Final = 65_536
_MAX_OPEN: Final = 256


@dataclass(frozen=True, slots=True)
class _Source:
    """Where each tensor of one update lies, in the order of names."""

    path: Path
    dtypes: tuple[str, ...]
    starts: tuple[int, ...]
    is_difference: bool
    sparse: tuple[SparseTensor, ...]
    non_trainable: frozenset[str] | None


@dataclass(frozen=True, slots=True)
class LateStep:
    """What a late update did to an older model, to be done to the present one.

    Attributes:
        base: The safetensors file of the model that it was trained from.
        share: How much of the step counts.
    """

    base: Path
    share: float


class Updates:
    """Reads the same block of many files, with few of them open.

    Attributes:
        measured: Places of the tensors that training does not learn. A late update says what they
            are now, not by how much they changed.
        unchanged: Places of the updates that so far have nowhere changed what training learns.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        base: Path | None = None,
        late: Mapping[Path, LateStep] | None = None,
    ) -> None:
        """Read the headers of all files.

        Args:
            paths: The files.
            base: The model that they are compared with, and that is added to those that hold
                differences, and to late ones' steps.
            late: Those that were trained from an older model than ``base``.
        """
        self._sources = [_source(path) for path in paths]
        self._late = late or {}
        self.measured: Collection[int] = ()
        self._base = Updates([base]) if base is not None else None
        self.unchanged = set(range(len(paths))) if base is not None else set[int]()
        self._older = {each.base: Updates([each.base]) for each in self._late.values()}
        self._handles: dict[Path, FileIO] = {}
        self._bytes = bytearray(BLOCK * 8 if paths else 0)
        self._sparse = {
            each.path: SparseBlocks(each.sparse, partial(self._fill, each.path))
            for each in self._sources
            if each.sparse
        }

    @property
    def non_trainable(self) -> Iterator[frozenset[str] | None]:
        """What each update says of its tensors that training does not learn."""
        return (each.non_trainable for each in self._sources)

    def __enter__(self) -> Self:
        """Nothing is open yet."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Close what is open."""
        for handle in self._handles.values():
            handle.close()
        for each in (self._base, *self._older.values()):
            if each is not None:
                each.__exit__(kind, error, trace)

    def read(self, tensor: int, start: int, stop: int) -> Iterator[Array]:
        """Yield elements ``start`` to ``stop`` of a tensor, update by update.

        Each block is overwritten by the next.
        """
        for place, source in enumerate(self._sources):
            numbers = self._numbers(source, tensor, start, stop)
            late, is_step = self._late.get(source.path), source.is_difference
            if late is not None:
                where = (tensor, start, stop)
                numbers, is_step = self._late_step(late, numbers, where, is_step=is_step), True
            if is_step and self._base is not None:
                numbers = _sum(next(self._base.read(tensor, start, stop)), numbers)
            if place in self.unchanged and tensor not in self.measured:
                self._compare(place, numbers, (tensor, start, stop))
            yield numbers

    def _compare(self, place: int, numbers: Array, where: tuple[int, int, int]) -> None:
        """Find out whether an update changed these numbers; most do in their first block."""
        assert self._base is not None
        base = next(self._base.read(*where))
        if not np.array_equal(numbers, base.astype(numbers.dtype, copy=False)):
            self.unchanged.discard(place)

    def _late_step(
        self, late: LateStep, numbers: Array, where: tuple[int, int, int], *, is_step: bool
    ) -> Floats:
        """Return how far a late update moves the present model."""
        older = next(self._older[late.base].read(*where))
        if where[0] in self.measured and self._base is not None:
            # From another number on, the step to what was measured could lead beyond 0.
            now = _sum(older, numbers) if is_step else numbers
            step = np.subtract(now, next(self._base.read(*where)), dtype=np.float64)
        else:
            step = numbers if is_step else np.subtract(numbers, older, dtype=np.float64)
        return np.multiply(step, late.share, dtype=np.float64)

    def _numbers(self, source: _Source, tensor: int, start: int, stop: int) -> Array:
        if source.sparse:
            return self._sparse[source.path].read(tensor, start, stop)
        dtype = np.dtype(source.dtypes[tensor])
        view = memoryview(self._bytes)[: (stop - start) * dtype.itemsize]
        self._fill(source.path, view, source.starts[tensor] + start * dtype.itemsize)
        return np.frombuffer(view, dtype)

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


def _sum(base: Array, difference: Array) -> Floats:
    """Add a difference; what leaves the range of the base's type ends at its border."""
    most = min(float(np.finfo(base.dtype).max), LARGEST)
    return np.clip(np.add(base, difference, dtype=np.float64), -most, most)


def _read_fully(handle: FileIO, view: memoryview, offset: int) -> None:
    handle.seek(offset)
    if handle.readinto(view) != len(view):
        raise OSError(f"a spooled update ends before byte {offset + len(view)}")


def _source(path: Path) -> _Source:
    layout = file_layout(path)
    entries = layout.entries
    return _Source(
        path,
        tuple(entry.dtype for entry in entries),
        tuple(entry.start for entry in entries),
        layout.metadata.get(DIFFERENCES) == "true",
        sparse_tensors(layout) if is_sparse(layout) else (),
        told(layout.metadata),
    )


def file_layout(path: Path) -> Layout:
    """Return the layout of a safetensors file."""
    with path.open("rb") as file:
        return read_layout(np.memmap(file, np.uint8, "r").data, UPDATE_DTYPES)


class Written:
    """A safetensors file that is written block by block; nothing waits for the disk."""

    def __init__(
        self, path: Path, like: Iterable[Entry], metadata: Mapping[str, str], what: str
    ) -> None:
        header, layout = make_header(
            ((each.name, each.dtype, each.shape) for each in like), metadata
        )
        self.entries, self._what = layout.entries, what
        self._file = path.open("wb")
        self._file.write(header)

    def __enter__(self) -> Self:
        """It is open."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Close it."""
        self._file.close()

    def write(self, tensor: int, start: int, numbers: Floats) -> memoryview:
        """Write numbers of a tensor from one on; return their bytes.

        Raises:
            Refused: not_finite, in the tensor's type.
        """
        entry = self.entries[tensor]
        block = numbers.astype(entry.dtype)
        if not np.isfinite(block).all():
            what = f"{self._what} of tensor '{entry.name}' is not finite"
            most = f"{np.finfo(entry.dtype).max:.5g}"
            beyond = f": it leaves its type, of which {most} is the largest number"
            raise Refused(NOT_FINITE, what + (beyond if np.isfinite(numbers).all() else ""))
        if start == 0:
            self._file.seek(entry.start)
        self._file.write(block.data)
        return block.data
