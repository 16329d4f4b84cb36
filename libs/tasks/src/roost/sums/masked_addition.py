"""In-process, chunked addition of values and masks, with the same output as `masks.wasm`.

The arithmetic runs in that program, but this module fills its memory directly and generates masks
with OpenSSL's ChaCha20. A separate process and files would cost more than the addition itself.
"""

import atexit
import functools
import math
import struct
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from roost.sums import PROGRAM, keys
from roost.sums.masks import Mask

if TYPE_CHECKING:
    from wasmtime import Engine, Linker, Module

NUMBER_BYTES: Final = 4
_GUARD_BYTES: Final = 65_536
_SUBTRACT: Final = -1
_idle: "deque[_Instance]" = deque(maxlen=1)
"""An instance for the next addition, because creating one costs more than a small addition."""


class AdditionError(Exception):
    """The values could not be added. The message gives the cause without revealing any of them."""


@dataclass(frozen=True, slots=True)
class Uint32File:
    """A file of uint32 values that start at byte ``offset``."""

    path: Path
    offset: int = 0


@dataclass(frozen=True, slots=True)
class Float32File:
    """A file of float32 values within ``limit``, added in fixed point with scale ``steps``."""

    path: Path
    limit: float
    steps: float
    offset: int = 0


def add(
    out: BinaryIO,
    count: int,
    files: Sequence[Uint32File | Float32File],
    masks: Sequence[Mask],
    steps: float | None = None,
) -> None:
    """Add files of numbers and secure sum masks element-wise modulo 2**32, and write the result.

    Args:
        out: The stream to write the total to.
        count: The number of values in the total.
        files: The inputs. There may be more of them than the open file limit.
        masks: The masks to add or subtract.
        steps: The fixed-point scale to divide by to write float32, or None to write uint32.

    Raises:
        AdditionError: If a file is unreadable or too short, or a value exceeds its limit.
        OSError: If the total cannot be written.
    """
    with _borrow_instance() as program:
        _add_pieces(program, out, count, files, masks, steps)


@contextmanager
def _borrow_instance() -> "Iterator[_Instance]":
    """Lend an instance to one thread. It is reused only after success, with its values erased."""
    try:
        program = _idle.pop()
    except IndexError:
        program = _Instance()
    yield program
    program.part[:] = program.total[:] = program.zeros
    _idle.append(program)


def _add_pieces(
    program: "_Instance",
    out: BinaryIO,
    count: int,
    files: Sequence[Uint32File | Float32File],
    masks: Sequence[Mask],
    steps: float | None,
) -> None:
    streams = [(keys.keystream(mask.key), mask.added) for mask in masks]
    for first in range(0, count, program.piece):
        numbers = min(program.piece, count - first)
        size = numbers * NUMBER_BYTES
        total, part, zeros = program.total[:size], program.part[:size], program.zeros[:size]
        total[:] = zeros
        for file in files:
            _read(file, first, part)
            if isinstance(file, Float32File):
                valid = program.encode(numbers, float(file.limit), float(file.steps))
                if valid < numbers:
                    raise _range_error(file, first + valid, part[valid * NUMBER_BYTES :])
            program.add(numbers, 0)
        for stream, is_added in streams:
            stream.update_into(zeros, part)
            program.add(numbers, 0 if is_added else _SUBTRACT)
        if steps is not None:
            program.divide(numbers, float(steps))
        out.write(total)


def _read(file: Uint32File | Float32File, first: int, into: memoryview) -> None:
    try:
        with file.path.open("rb") as opened:
            opened.seek(file.offset + first * NUMBER_BYTES)
            bytes_read = opened.readinto(into)
    except OSError as error:
        raise AdditionError(f"cannot read {file.path.name}: {error.strerror}") from None
    if bytes_read < len(into):
        raise AdditionError(
            f"{file.path.name} ends before number {first + bytes_read // NUMBER_BYTES}"
        )


def _range_error(file: Float32File, place: int, numbers: memoryview) -> AdditionError:
    if not math.isfinite(struct.unpack_from("<f", numbers)[0]):
        return AdditionError(f"number {place} is NaN or infinite; write finite numbers only")
    hint = "scale the numbers down, or raise the limit"
    return AdditionError(f"number {place} is beyond the limit of {file.limit}; {hint}")


class _Instance:
    """An instance of `masks.wasm`, with fixed-size memory and no access to files or clocks."""

    def __init__(self) -> None:
        from wasmtime import Store  # noqa: PLC0415 - see `_compiled`

        engine, module, linker = _compiled()
        self._store = Store(engine)
        exports: Mapping[str, Any] = linker.instantiate(self._store, module).exports(self._store)
        self._exports = exports
        self.encode, self.add, self.divide = map(self._function, ("encode", "add", "divide"))
        self.piece = self._function("piece")()
        size = self.piece * NUMBER_BYTES
        memory = memoryview(exports["memory"].get_buffer_ptr(self._store)).cast("B")
        self.part, self.total = (
            memory[self._function(name)() :][:size] for name in ("part", "total")
        )
        self.zeros = memoryview(bytes(size))

    def _function(self, name: str) -> Callable[..., int]:
        return functools.partial(self._exports[name], self._store)


@functools.cache
def _compiled() -> "tuple[Engine, Module, Linker]":
    """Compile `masks.wasm` on first use, so a device without secure sums never loads the engine."""
    from wasmtime import Config, Engine, Linker, Module  # noqa: PLC0415

    config = Config()
    config.parallel_compilation = False  # Its threads would never exit.
    config.memory_reservation = 0  # Some devices give a process little address space.
    config.memory_reservation_for_growth = 0
    config.memory_guard_size = _GUARD_BYTES
    engine = Engine(config)
    module, linker = Module.from_file(engine, str(PROGRAM)), Linker(engine)
    linker.define_unknown_imports_as_traps(module)
    atexit.register(_compiled.cache_clear)  # Free it before the engine's library is unloaded.
    atexit.register(_idle.clear)
    return engine, module, linker
