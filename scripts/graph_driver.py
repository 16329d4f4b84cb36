"""Builds and runs client-wasm/graph_driver, which exposes the graph engine to tests."""

import struct
import subprocess
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import wasmtime
from numpy.typing import NDArray

from scripts.guest_build import FLAGS, ROOT, WASM_FLAGS, compile_c

GUEST = ROOT / "client-wasm" / "guest"
SANITIZER_FLAGS = (
    "-std=c23", "-g1", "-ffp-contract=off", "-fsanitize=address,undefined,float-cast-overflow",
    "-fno-sanitize-recover=all",
)  # fmt: skip
SANITIZER_OPTIONS = {"ASAN_OPTIONS": "detect_leaks=0"}  # The guest frees almost nothing.


def _sources() -> list[str]:
    engine = sorted(f"graph/{path.name}" for path in GUEST.glob("graph/*.c"))
    support = ["base/common.c", "formats/json.c", "base/random.c"]
    return [*engine, *support, "../graph_driver/driver.c", "-lm"]


def build_sanitized(output: Path) -> None:
    """Build a native driver with GCC's address and undefined-behavior sanitizers."""
    command = ["gcc", *SANITIZER_FLAGS, *_sources()]
    subprocess.run([*command, "-o", output], cwd=GUEST, check=True)  # noqa: S603 - our own files


def _integers(*values: int) -> bytes:
    return struct.pack(f"<{len(values)}I", *values)


def _text(text: str) -> bytes:
    encoded = text.encode() + b"\0"
    return _integers(len(encoded)) + encoded


@dataclass(frozen=True)
class Case:
    """A graph with its tensors and one batch."""

    graph: str
    tensors: Mapping[str, NDArray[Any]]
    inputs: NDArray[Any]
    targets: NDArray[Any]
    training: bool = True
    seed: int = 0
    spare_rows: int = 0
    """The number of samples by which the session's batch size exceeds the batch."""
    steps: int = 1
    """The number of passes, with an SGD step (learning rate 0.01) between them."""

    def encode(self) -> bytes:
        """Return the driver's input."""
        rows = len(self.inputs)
        parts = [_integers(rows + self.spare_rows, rows, self.steps, self.training, self.seed)]
        parts += [_text(self.graph), _integers(len(self.tensors))]
        for name, x in self.tensors.items():
            parts += [_text(name), _integers(x.ndim, *x.shape), x.astype("<f4").tobytes()]
        for x in (self.inputs, self.targets):
            parts += [_integers(x.size), x.astype("<f4").tobytes()]
        return b"".join(parts)


class RejectedError(Exception):
    """The engine rejected the graph or the data."""


class Result:
    """The driver's output after the last pass."""

    def __init__(self, case: Case, raw: bytes, cpu_seconds: float) -> None:
        self.raw, self.cpu_seconds = raw, cpu_seconds
        total, self.count, self.correct, self.memory, size = struct.unpack_from("<5d", raw)
        self.loss = total / max(self.count, 1)
        sizes = [int(size), *(x.size for x in case.tensors.values() for _ in range(2))]
        self.outputs, *arrays = np.split(np.frombuffer(raw, "<f4", offset=40), np.cumsum(sizes))
        self.tensors = dict(zip(case.tensors, arrays[0::2], strict=False))
        self.gradients = dict(zip(case.tensors, arrays[1::2], strict=True))


class WasmDriver:
    """The driver, compiled with the guest's flags and run in Wasmtime."""

    def __init__(self) -> None:
        self._engine = wasmtime.Engine()
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "driver.wasm"
            compile_c(GUEST, [*FLAGS, *WASM_FLAGS, *_sources()], path)
            self._module = wasmtime.Module.from_file(self._engine, str(path))

    def run(self, case: Case) -> Result:
        """Run a case, or raise `RejectedError`."""
        with tempfile.TemporaryDirectory() as directory:
            stdin, stdout, stderr = (Path(directory) / name for name in ("in", "out", "err"))
            stdin.write_bytes(case.encode())
            wasi, store = wasmtime.WasiConfig(), wasmtime.Store(self._engine)
            wasi.stdin_file, wasi.stdout_file = str(stdin), str(stdout)
            wasi.stderr_file = str(stderr)
            store.set_wasi(wasi)
            linker = wasmtime.Linker(self._engine)
            linker.define_wasi()
            start = linker.instantiate(store, self._module).exports(store)["_start"]
            assert isinstance(start, wasmtime.Func)
            began = time.thread_time()
            try:
                start(store)
            except wasmtime.ExitTrap:
                raise RejectedError(stderr.read_text()) from None
            seconds = time.thread_time() - began
            return Result(case, stdout.read_bytes(), seconds)
