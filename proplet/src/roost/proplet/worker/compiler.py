"""Compilation of one image in a disposable process."""

from __future__ import annotations

import ctypes
import signal
import sys

from roost.proplet.worker import capi
from roost.proplet.worker.error_format import summarize_error
from wasmtime import Config, Engine, Module, WasmtimeError
from wasmtime.component import Component

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

WASI = "wasi_snapshot_preview1"
ADDRESS_SPACE_BYTES = 8 * 1024**3


def compile_module(job: dict[str, Any]) -> dict[str, Any]:
    """Compile the job's ``wasm`` file to its ``out`` file, unless it has unsupported imports."""
    if sys.platform == "linux":
        import resource  # noqa: PLC0415 - not available on Windows, and macOS rejects this limit

        allowed, _ = resource.getrlimit(resource.RLIMIT_AS)
        if allowed == resource.RLIM_INFINITY or allowed > ADDRESS_SPACE_BYTES:
            resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
    if sys.platform != "win32":
        signal.signal(signal.SIGPROF, signal.SIG_DFL)  # terminates this process
        signal.setitimer(signal.ITIMER_PROF, job["cpu_s"])
    config = Config()
    api = capi.load(job["library"])
    capi.configure(api, ctypes.cast(config.ptr(), ctypes.c_void_p), roomy=job["roomy"])
    try:
        with open(job["wasm"], "rb") as source:  # noqa: PTH123 - pathlib costs start-up time
            kind = Component if job.get("component") else Module
            compiled = kind(Engine(config), source.read())
    except WasmtimeError as error:
        return {"kind": "refused", "message": f"it does not compile: {summarize_error(error)}"}
    if isinstance(compiled, Module) and (problem := _import_error(compiled)):
        return {"kind": "refused", "message": problem}
    with open(job["out"], "wb") as target:  # noqa: PTH123
        target.write(compiled.serialize())
    return {"kind": "exit", "code": 0}


def _import_error(module: Module) -> str | None:
    """Return the reason why a module cannot be linked with WASI preview 1, or None."""
    unsupported = [f"{i.module}.{i.name}" for i in module.imports if i.module != WASI]
    if any(name.startswith(("wasi_ephemeral_nn.", "wasi_nn.")) for name in unsupported):
        return "it uses wasi-nn, which is not supported"
    if unsupported:
        return f"it imports {', '.join(unsupported[:3])}; only {WASI} is available"
    return None
