"""Execution of one guest inside a worker process."""

from __future__ import annotations

import ctypes
import os
import sys
import time

from roost.proplet.worker import capi

if sys.platform != "win32":
    import resource
if sys.platform == "linux":
    from roost.proplet.worker.memory import LimitedMemory

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

MAX_TABLE_ELEMENTS = 1_000_000
MAX_TABLES = 16
MAX_MEMORIES = 4
MAX_COMPONENT_INSTANCES = 1000
MAX_OPEN_FILES = 1000
# The engine's error message for an exit code above 125, which it does not expose.
HIGH_EXIT_CODE_ERROR = "exit with invalid exit status outside of [0..126)"
RESERVED_FILES = 24  # reserved so that the worker can report even if the guest used up its limit
ANY = -1
_NO_START = b"the module does not export _start; build it as a WASI command, or use --invoke"


def run(
    job: dict[str, Any], ready: Callable[[], None], kind: type[ModuleGuest] | None = None
) -> dict[str, Any]:
    """Run a precompiled module or component with the job's arguments, mounts and limits.

    Args:
        job: The job description.
        ready: Called just before the guest starts.
        kind: The class that runs it, or None for a command.
    """
    kind = kind or (_ComponentGuest if job["component"] else ModuleGuest)
    if kind is ModuleGuest and job["roomy"] and _PreparedGuest.engine is not None:
        kind, api, memory = _PreparedGuest, _PreparedGuest.api, _PreparedGuest.memory
        memory.limit = job["memory_bytes"]
    else:
        api = capi.load(job["library"])
        memory = _create_memory(api, job["engine"], job["memory_bytes"])
    guest = kind(api, memory.creator, job)
    problem = guest.load(job["cwasm"])
    if problem is not None:
        return {"kind": "stale", "message": problem}
    guest.prepare()
    if sys.platform != "win32":
        # One byte more than allowed shows that the limit was hit.
        max_file_bytes = job["out_bytes"] + 1
        resource.setrlimit(resource.RLIMIT_FSIZE, (max_file_bytes, max_file_bytes))
    limit_open_files(MAX_OPEN_FILES)
    ready()
    wall, cpu = time.perf_counter(), time.process_time()
    error, trap = guest.call()
    usage = {"wall_s": time.perf_counter() - wall, "cpu_s": time.process_time() - cpu}
    limit_open_files(MAX_OPEN_FILES + RESERVED_FILES)
    peak = peak_kb()
    if memory.lacked and not guest.instantiated:
        return {"kind": "cramped", "bytes": memory.lacked}
    result = guest.describe(error, trap)
    report = {**result, **usage, "memory_refused": memory.refused, "peak_kb": peak}
    if job.get("stay") and isinstance(guest, _PreparedGuest) and result.get("code") == 0:
        guest.release()
        report["stays"] = True
    return report


def _create_memory(api: Any, engine: int, limit: int) -> Any:
    if sys.platform == "linux":
        return LimitedMemory(api, engine, limit)
    else:  # noqa: RET505 - mypy skips only an explicit branch on other platforms
        return _EnginesMemory()


def prepare_engine(library: str, version: int) -> None:
    """Create the engine and linker that most modules need, for the workers forked afterwards.

    Neither has threads or random state. Each worker still creates its own store and WASI context.
    """
    api = capi.load(library)
    memory, config = _create_memory(api, version, 0), api.wasm_config_new()
    capi.configure(api, config, roomy=True)
    api.wasmtime_config_host_memory_creator_set(config, ctypes.byref(memory.creator))
    engine = api.wasm_engine_new_with_config(config)
    linker = api.wasmtime_linker_new(engine)
    if not api.wasmtime_linker_define_wasi(linker):  # Otherwise each worker reports the error.
        _PreparedGuest.api, _PreparedGuest.memory = api, memory
        _PreparedGuest.engine, _PreparedGuest.linker = engine, linker


def limit_open_files(most: int) -> None:
    """Limit the number of open files, since the proplet's own limit may be tens of thousands."""
    if sys.platform != "win32":
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        unlimited = hard == resource.RLIM_INFINITY
        resource.setrlimit(resource.RLIMIT_NOFILE, (most if unlimited else min(most, hard), hard))


def peak_kb() -> int:
    """Return the peak resident set size in KiB. ``ru_maxrss`` would include the parent's."""
    if sys.platform != "linux":
        return 0
    with open("/proc/self/status", "rb") as status:  # noqa: PTH123
        for line in status:
            if line.startswith(b"VmHWM:"):
                return int(line.split()[1])
    return 0


class _EnginesMemory:
    """A placeholder for engine-managed memory, which does not report refused growth."""

    creator = None
    lacked = refused = 0


class ModuleGuest:
    """A Wasmtime store that holds one guest's module.

    Nothing is freed, because the process exits with its guest.
    """

    _max_instances = 1

    def __init__(self, api: Any, creator: Any, job: dict[str, Any]) -> None:
        self._api = api
        self._creator = creator
        self._job = job
        self._module = ctypes.c_void_p()
        self._store = self._create_store()
        self._context = api.wasmtime_store_context(self._store)
        self._linker: Any = None
        self.instantiated = False

    def _create_store(self) -> Any:
        config = self._api.wasm_config_new()
        self._configure(config)
        self._engine = self._api.wasm_engine_new_with_config(config)
        return self._api.wasmtime_store_new(self._engine, None, None)

    def _configure(self, config: Any) -> None:
        api = self._api
        capi.configure(api, config, roomy=self._job["roomy"])
        if self._creator is not None:
            api.wasmtime_config_host_memory_creator_set(config, ctypes.byref(self._creator))

    def load(self, path: str) -> str | None:
        """Load the compiled module. Return the engine's error message, or None on success."""
        (from_bytes, from_file), module = self._deserializers(), ctypes.byref(self._module)
        if not _may_map(path):
            with open(path, "rb") as file:  # noqa: PTH123
                code = file.read()
            error = from_bytes(self._engine, code, len(code), module)
        else:
            error = from_file(self._engine, path.encode(), module)
        return _summarize(self._text(error)) if error else None

    def _deserializers(self) -> tuple[Any, Any]:
        """Return the functions that load compiled code from bytes and from a file."""
        return self._api.wasmtime_module_deserialize, self._api.wasmtime_module_deserialize_file

    def _link_wasi(self) -> Any:
        """Create the linker with the WASI imports, and return the engine's error."""
        self._linker = self._api.wasmtime_linker_new(self._engine)
        return self._api.wasmtime_linker_define_wasi(self._linker)

    def prepare(self) -> None:
        """Set up the guest's limits and WASI context, exposing only what the job specifies."""
        api, job = self._api, self._job
        # The engine's built-in limit applies to each memory separately.
        size, memories = (job["memory_bytes"], 1) if self._creator is None else (ANY, MAX_MEMORIES)
        api.wasmtime_store_limiter(
            self._store, size, MAX_TABLE_ELEMENTS, self._max_instances, MAX_TABLES, memories
        )
        wasi = api.wasi_config_new()
        names, values = list(job["env"]), list(job["env"].values())
        results = [
            api.wasi_config_set_argv(wasi, len(job["args"]), capi.to_c_string_array(job["args"])),
            api.wasi_config_set_env(
                wasi, len(names), capi.to_c_string_array(names), capi.to_c_string_array(values)
            ),
        ]
        if sys.platform == "linux":  # pipes: unbuffered, so that they can be followed live
            results.append(api.wasi_config_set_stdout_file(wasi, b"/proc/self/fd/1"))
            results.append(api.wasi_config_set_stderr_file(wasi, b"/proc/self/fd/2"))
        else:
            api.wasi_config_inherit_stdout(wasi)
            api.wasi_config_inherit_stderr(wasi)
        if job["stdin"] >= 0:  # otherwise stdin is empty
            results.append(
                api.wasi_config_set_stdin_file(wasi, f"/proc/self/fd/{job['stdin']}".encode())
            )
        for host, inside, writable in job["mounts"]:
            results.append(
                api.wasi_config_preopen_dir(wasi, host.encode(), inside.encode(), writable)
            )
        if not all(results):
            raise RuntimeError(f"cannot set up the guest's args, env, output or folders: {results}")
        for error in (api.wasmtime_context_set_wasi(self._context, wasi), self._link_wasi()):
            if error:
                raise RuntimeError(_summarize(self._text(error)))

    def call(self) -> tuple[Any, Any]:
        """Instantiate the module, call ``_start``, and return the engine's error and trap."""
        api, trap = self._api, ctypes.c_void_p()
        instance, start = capi.Instance(), capi.Extern()
        error = api.wasmtime_linker_instantiate(
            self._linker, self._context, self._module, ctypes.byref(instance), ctypes.byref(trap)
        )
        self.instantiated = not error and not trap
        if self.instantiated:
            name = b"_start"
            found = api.wasmtime_instance_export_get(
                self._context, ctypes.byref(instance), name, len(name), ctypes.byref(start)
            )
            if not found or start.kind != capi.EXTERN_FUNC:
                error = api.wasmtime_error_new(
                    b"its _start export is not a function" if found else _NO_START
                )
                self.instantiated = False
                return error, trap
            error = api.wasmtime_func_call(
                self._context, ctypes.byref(start.func), None, 0, None, 0, ctypes.byref(trap)
            )
        return error, trap

    def describe(self, error: Any, trap: Any) -> dict[str, Any]:
        """Convert a Wasm guest's engine error and trap into the worker's result message."""
        if error:
            code = self._exit_code(error)  # even exit(0) is reported as an error
            if code is not None:
                return {"kind": "exit", "code": code}
            text = self._text(error)
            if text.endswith(HIGH_EXIT_CODE_ERROR):
                return {"kind": "untold"}
            if not self.instantiated:
                return {"kind": "refused", "message": f"it does not start: {_summarize(text)}"}
            return {"kind": "trap", "message": self._describe_error(text)}
        if trap:
            from roost.proplet.worker.error_format import describe_trap  # noqa: PLC0415 - costs 70 ms

            return {"kind": "trap", "message": describe_trap(trap)}
        return {"kind": "exit", "code": 0}

    def _describe_error(self, text: str) -> str:
        return _summarize(text)

    def _exit_code(self, error: Any) -> int | None:
        code = ctypes.c_int()
        exited = self._api.wasmtime_error_exit_status(error, ctypes.byref(code))
        return code.value if exited else None

    def _text(self, error: Any) -> str:
        message = capi.ByteVec()
        self._api.wasmtime_error_message(error, ctypes.byref(message))
        return ctypes.string_at(message.data, message.size).decode(errors="replace").rstrip()


class _PreparedGuest(ModuleGuest):
    """A module's store on the engine that `prepare_engine` created before this process forked."""

    api: Any = None
    memory: Any = None
    engine: Any = None
    linker: Any = None
    _loaded: tuple[str, Any] = ("", None)

    def load(self, path: str) -> str | None:
        """Load the compiled module, unless an earlier job of this worker has."""
        if _PreparedGuest._loaded[0] == path:
            self._module = _PreparedGuest._loaded[1]
            return None
        if (problem := super().load(path)) is None:
            _PreparedGuest._loaded = path, self._module
        return problem

    def release(self) -> None:
        """Close the guest's files and unmap its memory, so that the next guest inherits nothing."""
        self._api.wasmtime_store_delete(self._store)
        self.memory.release()

    def _create_store(self) -> Any:
        self._engine = self.engine
        return self._api.wasmtime_store_new(self._engine, None, None)

    def _link_wasi(self) -> None:
        self._linker = self.linker


class _ComponentGuest(ModuleGuest):
    """A Wasmtime store that holds a WASI 0.2 command component.

    The WASI context denies every network address and name lookup, because nothing enables them.
    The socket interfaces are still linked, since language runtimes import them unconditionally.
    """

    _max_instances = MAX_COMPONENT_INSTANCES  # of the core modules inside it
    _has_failed = False

    def _deserializers(self) -> tuple[Any, Any]:
        api = self._api
        return api.wasmtime_component_deserialize, api.wasmtime_component_deserialize_file

    def _link_wasi(self) -> Any:
        self._linker = self._api.wasmtime_component_linker_new(self._engine)
        error = self._api.wasmtime_component_linker_add_wasip2(self._linker)
        if error or not self._job.get("http"):
            return error
        self._api.wasmtime_context_set_wasi_http(self._context)
        return self._api.wasmtime_component_linker_add_wasi_http(self._linker)

    def call(self) -> tuple[Any, Any]:
        """Instantiate the component and call ``run``. Its traps are returned as errors."""
        api, instance, function = self._api, capi.ComponentInstance(), capi.ComponentFunc()
        error = api.wasmtime_component_linker_instantiate(
            self._linker, self._context, self._module, instance
        )
        if error:
            return error, None
        index = None
        for name in (b"wasi:cli/run@0.2.0", b"run"):  # the engine accepts any version 0.2.x
            index = api.wasmtime_component_get_export_index(self._module, index, name, len(name))
        if not index or not api.wasmtime_component_instance_get_func(
            instance, self._context, index, function
        ):
            return api.wasmtime_error_new(b"its wasi:cli/run export has no function run"), None
        self.instantiated = True
        value = capi.ComponentValue()
        error = api.wasmtime_component_func_call(function, self._context, None, 0, value, 1)
        if not error and value.kind != capi.COMPONENT_RESULT:
            error = api.wasmtime_error_new(b"its run function did not return a result")
        self._has_failed = not error and not value.result.is_ok
        return error, None

    def describe(self, error: Any, trap: Any) -> dict[str, Any]:
        """Convert the engine's error into a result message. An error result is exit code 1."""
        return {"kind": "exit", "code": 1} if self._has_failed else super().describe(error, trap)

    def _describe_error(self, text: str) -> str:
        """Return the cause without the backtrace, which names only an interpreter's functions."""
        return _summarize(text.rpartition("Caused by:")[2].replace("wasm trap: ", ""))


def _may_map(path: str) -> bool:
    """Return whether code mapped from a file may be executed, which on macOS needs a signature."""
    if sys.platform != "linux":
        return False
    return not os.statvfs(path).f_flag & os.ST_NOEXEC


def _summarize(text: str) -> str:
    from roost.proplet.worker.error_format import summarize_error  # noqa: PLC0415 - costs 70 ms

    return summarize_error(text)
