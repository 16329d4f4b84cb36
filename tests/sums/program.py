"""Runs the program that masks and adds numbers."""

import functools
import struct
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import wasmtime
from roost.sums import PROGRAM


@dataclass(frozen=True)
class Run:
    """The result of one run."""

    code: int
    stderr: str
    out: bytes | None

    def read(self, kind: str = "I") -> tuple[Any, ...]:
        """Return the values of a successful run."""
        assert (self.code, self.stderr) == (0, "")
        assert self.out is not None
        return struct.unpack(f"<{len(self.out) // 4}{kind}", self.out)


@functools.cache
def compiled() -> tuple[wasmtime.Engine, wasmtime.Module]:
    """Compile the program once for all tests."""
    engine = wasmtime.Engine()
    return engine, wasmtime.Module.from_file(engine, str(PROGRAM))


def run(count: object, *steps: str, files: Sequence[bytes] = (), out: str = "/out/n") -> Run:
    """Run the program with files /in/0, /in/1 and so on."""
    engine, module = compiled()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for place in ("in", "out"):
            (folder / place).mkdir()
        for number, content in enumerate(files):
            (folder / "in" / str(number)).write_bytes(content)
        config = wasmtime.WasiConfig()
        config.argv = ["masks", out, str(count), *steps]
        config.stderr_file = str(folder / "stderr")
        config.preopen_dir(str(folder / "in"), "/in", False)  # noqa: FBT003 - positional only
        config.preopen_dir(str(folder / "out"), "/out", True)  # noqa: FBT003
        store = wasmtime.Store(engine)
        store.set_wasi(config)
        linker = wasmtime.Linker(engine)
        linker.define_wasi()
        start = linker.instantiate(store, module).exports(store)["_start"]
        assert isinstance(start, wasmtime.Func)
        code = 0
        try:
            start(store)
        except wasmtime.ExitTrap as ended:
            code = ended.code
        written = folder / "out" / "n"
        content = written.read_bytes() if written.exists() else None
        return Run(code, (folder / "stderr").read_text(), content)
