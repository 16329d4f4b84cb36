"""CPU seconds that a device spends to mask its parameters, with what a proplet uses for it."""

import ctypes
import os
import statistics
import time
from pathlib import Path

import numpy as np
import wasmtime
from cryptography.hazmat.primitives.asymmetric import ec
from roost.proplet.guest.engine import engine_library
from roost.proplet.worker import capi
from roost.protocol.task.sums import SummingDevice
from roost.sums import PROGRAM, keys, masks
from roost.sums.keys import PrivateKeys
from roost.sums.numbers import steps
from roost.sums.plan import Plan, make

RUNS = 5
LIMIT = 1.0


def mask_seconds(folder: Path, neighbours: int, count: int) -> float:
    """Return the median of some runs."""
    own = [PrivateKeys(*(ec.generate_private_key(ec.SECP256R1()) for _ in "sa")) for _ in
           range(neighbours + 1)]  # fmt: skip
    told = [
        SummingDevice(id=f"proplet-{n}", **keys.told(each).model_dump(exclude={"v"}))
        for n, each in enumerate(own)
    ]
    plan = Plan(make("bench", told, 3, LIMIT).encode())
    for name in ("in", "out"):
        (folder / name).mkdir(exist_ok=True)
    (folder / "in" / "numbers").write_bytes(np.ones(count, np.float32).tobytes())
    program = Program(folder)
    seconds = []
    for _ in range(RUNS):
        seconds.append(once(plan, own[0], program, count))
        (folder / "out" / "masked").unlink()  # as on a proplet, where each part is a new file
    return statistics.median(seconds)


def once(plan: Plan, own: PrivateKeys, program: "Program", count: int) -> float:
    """Draw the masks and add them."""
    begin = time.process_time()
    cover = masks.cover(plan, 0, own, os.urandom)
    step = f"f32:{LIMIT!r}:{steps(LIMIT, len(plan.says.devices))!r}:/in/numbers"
    program.run("/out/masked", str(count), step, *(mask.step for mask in cover.masks))
    return time.process_time() - begin


class Program:
    """The program that adds numbers and masks, compiled as a proplet compiles it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        config = wasmtime.Config()
        pointer = ctypes.cast(config.ptr(), ctypes.c_void_p)
        capi.configure(capi.load(engine_library()), pointer, roomy=True)
        self._engine = wasmtime.Engine(config)
        self._module = wasmtime.Module.from_file(self._engine, str(PROGRAM))

    def run(self, *arguments: str) -> None:
        """Run it once."""
        wasi = wasmtime.WasiConfig()
        wasi.argv = ["masks", *arguments]
        wasi.inherit_stderr()
        wasi.preopen_dir(str(self._folder / "in"), "/in", False)  # noqa: FBT003 - positional only
        wasi.preopen_dir(str(self._folder / "out"), "/out", True)  # noqa: FBT003
        store = wasmtime.Store(self._engine)
        store.set_wasi(wasi)
        linker = wasmtime.Linker(self._engine)
        linker.define_wasi()
        start = linker.instantiate(store, self._module).exports(store)["_start"]
        assert isinstance(start, wasmtime.Func)
        try:
            start(store)
        except wasmtime.ExitTrap as ended:
            if ended.code != 0:
                raise
