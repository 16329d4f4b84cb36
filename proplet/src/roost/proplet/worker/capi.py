"""Direct bindings for the few Wasmtime C API functions that a run needs.

The ``wasmtime`` package binds the whole C API, and importing it would cost every task about 70 ms
of CPU time. These bindings call the same library. A test compares each signature with the
package's, so an upgrade cannot change one unnoticed. Compilation and error messages still use the
package.
"""

from __future__ import annotations

import ctypes
from ctypes import (
    POINTER,
    c_bool,
    c_char_p,
    c_int,
    c_int64,
    c_size_t,
    c_uint8,
    c_uint32,
    c_uint64,
    c_void_p,
)

TYPE_CHECKING = False  # as in typing, whose import would cost 5 ms
if TYPE_CHECKING:
    from typing import Any


class MemoryRequest(ctypes.Structure):
    """``wasmtime_memory_request_t``: the parameters for a new memory, since version 51."""

    _fields_ = (
        ("type", c_void_p),
        ("minimum", c_size_t),
        ("maximum", c_size_t),
        ("reserved", c_size_t),
        ("guard", c_size_t),
        ("kind", c_uint8),
    )


REQUEST_SINCE = 51
NEW_MEMORY = ctypes.CFUNCTYPE(c_size_t, c_void_p, POINTER(MemoryRequest), c_void_p)
# Earlier versions pass the fields as arguments: type, minimum, maximum, reserved, guard.
NEW_MEMORY_50 = ctypes.CFUNCTYPE(
    c_size_t, c_void_p, c_void_p, c_size_t, c_size_t, c_size_t, c_size_t, c_void_p
)
GET_MEMORY = ctypes.CFUNCTYPE(c_size_t, c_void_p, POINTER(c_size_t), POINTER(c_size_t))
GROW_MEMORY = ctypes.CFUNCTYPE(c_size_t, c_void_p, c_size_t)
FINALIZER = ctypes.CFUNCTYPE(None, c_void_p)
EXTERN_FUNC = 0
COMPONENT_RESULT = 19
SMALL_GUARD = 32 * 1024**2


class LinearMemory(ctypes.Structure):
    """``wasmtime_linear_memory_t``: a linear memory allocated by the host."""

    _fields_ = (
        ("env", c_void_p),
        ("get_memory", GET_MEMORY),
        ("grow_memory", GROW_MEMORY),
        ("finalizer", FINALIZER),
    )


class MemoryCreator(ctypes.Structure):
    """``wasmtime_memory_creator_t``: an engine's factory for linear memories.

    ``new_memory`` is a ``NEW_MEMORY``, or a ``NEW_MEMORY_50`` for an engine before 51.
    """

    _fields_ = (("env", c_void_p), ("new_memory", c_void_p), ("finalizer", FINALIZER))


class Instance(ctypes.Structure):
    """``wasmtime_instance_t``."""

    _fields_ = (("store_id", c_uint64), ("private", c_size_t))


class Func(ctypes.Structure):
    """``wasmtime_func_t``."""

    _fields_ = (("store_id", c_uint64), ("private", c_void_p))


class Extern(ctypes.Structure):
    """``wasmtime_extern_t``, with only the function member of its union."""

    _fields_ = (("kind", c_uint8), ("func", Func), ("padding", c_uint64))


class ComponentInstance(ctypes.Structure):
    """``wasmtime_component_instance_t``."""

    _fields_ = (("store_id", c_uint64), ("private", c_uint32))


class ComponentFunc(ctypes.Structure):
    """``wasmtime_component_func_t``."""

    _fields_ = (("instance", ComponentInstance), ("private2", c_uint32), ("private3", c_void_p))


class ComponentResult(ctypes.Structure):
    """``wasmtime_component_valresult_t``."""

    _fields_ = (("is_ok", c_bool), ("value", c_void_p))


class ComponentValue(ctypes.Structure):
    """``wasmtime_component_val_t``, with only the result member of its union."""

    _fields_ = (("kind", c_uint8), ("result", ComponentResult), ("padding", c_uint64))


class ByteVec(ctypes.Structure):
    """``wasm_byte_vec_t``."""

    _fields_ = (("size", c_size_t), ("data", POINTER(ctypes.c_ubyte)))


STRINGS = POINTER(c_char_p)
# Every opaque pointer is a void pointer here.
SIGNATURES: dict[str, tuple[Any, tuple[Any, ...]]] = {
    "wasm_config_new": (c_void_p, ()),
    "wasmtime_config_wasm_gc_set": (None, (c_void_p, c_bool)),
    "wasmtime_config_memory_init_cow_set": (None, (c_void_p, c_bool)),
    "wasmtime_config_memory_reservation_set": (None, (c_void_p, c_uint64)),
    "wasmtime_config_memory_guard_size_set": (None, (c_void_p, c_uint64)),
    "wasmtime_config_cranelift_flag_set": (None, (c_void_p, c_char_p, c_char_p)),
    "wasmtime_config_host_memory_creator_set": (None, (c_void_p, POINTER(MemoryCreator))),
    "wasm_engine_new_with_config": (c_void_p, (c_void_p,)),
    "wasmtime_module_deserialize": (c_void_p, (c_void_p, c_char_p, c_size_t, POINTER(c_void_p))),
    "wasmtime_module_deserialize_file": (c_void_p, (c_void_p, c_char_p, POINTER(c_void_p))),
    "wasmtime_store_new": (c_void_p, (c_void_p, c_void_p, c_void_p)),
    "wasmtime_store_context": (c_void_p, (c_void_p,)),
    "wasmtime_store_limiter": (None, (c_void_p, c_int64, c_int64, c_int64, c_int64, c_int64)),
    "wasi_config_new": (c_void_p, ()),
    "wasi_config_set_argv": (c_bool, (c_void_p, c_size_t, STRINGS)),
    "wasi_config_set_env": (c_bool, (c_void_p, c_size_t, STRINGS, STRINGS)),
    "wasi_config_set_stdin_file": (c_bool, (c_void_p, c_char_p)),
    "wasi_config_set_stdout_file": (c_bool, (c_void_p, c_char_p)),
    "wasi_config_set_stderr_file": (c_bool, (c_void_p, c_char_p)),
    "wasi_config_inherit_stdout": (None, (c_void_p,)),
    "wasi_config_inherit_stderr": (None, (c_void_p,)),
    "wasi_config_preopen_dir": (c_bool, (c_void_p, c_char_p, c_char_p, c_bool)),
    "wasmtime_context_set_wasi": (c_void_p, (c_void_p, c_void_p)),
    "wasmtime_store_delete": (None, (c_void_p,)),
    "wasmtime_linker_new": (c_void_p, (c_void_p,)),
    "wasmtime_linker_define_wasi": (c_void_p, (c_void_p,)),
    "wasmtime_linker_instantiate": (
        c_void_p,
        (c_void_p, c_void_p, c_void_p, POINTER(Instance), POINTER(c_void_p)),
    ),
    "wasmtime_instance_export_get": (
        c_bool,
        (c_void_p, POINTER(Instance), c_char_p, c_size_t, POINTER(Extern)),
    ),
    "wasmtime_func_call": (
        c_void_p,
        (c_void_p, POINTER(Func), c_void_p, c_size_t, c_void_p, c_size_t, POINTER(c_void_p)),
    ),
    "wasmtime_component_deserialize": (c_void_p, (c_void_p, c_char_p, c_size_t, POINTER(c_void_p))),
    "wasmtime_component_deserialize_file": (c_void_p, (c_void_p, c_char_p, POINTER(c_void_p))),
    "wasmtime_component_get_export_index": (c_void_p, (c_void_p, c_void_p, c_char_p, c_size_t)),
    "wasmtime_component_linker_new": (c_void_p, (c_void_p,)),
    "wasmtime_component_linker_add_wasip2": (c_void_p, (c_void_p,)),
    "wasmtime_component_linker_add_wasi_http": (c_void_p, (c_void_p,)),
    "wasmtime_context_set_wasi_http": (None, (c_void_p,)),
    "wasmtime_component_linker_instantiate": (
        c_void_p,
        (c_void_p, c_void_p, c_void_p, POINTER(ComponentInstance)),
    ),
    "wasmtime_component_instance_get_func": (
        c_bool,
        (POINTER(ComponentInstance), c_void_p, c_void_p, POINTER(ComponentFunc)),
    ),
    "wasmtime_component_func_call": (
        c_void_p,
        (POINTER(ComponentFunc), c_void_p, c_void_p, c_size_t, POINTER(ComponentValue), c_size_t),
    ),
    "wasmtime_error_new": (c_void_p, (c_char_p,)),
    "wasmtime_error_exit_status": (c_bool, (c_void_p, POINTER(c_int))),
    "wasmtime_error_message": (None, (c_void_p, POINTER(ByteVec))),
}


def load(path: str) -> Any:
    """Load Wasmtime's shared library, and declare the signatures of the C functions in use."""
    library = ctypes.CDLL(path)
    for name, (result, arguments) in SIGNATURES.items():
        if name.endswith("_http") and not hasattr(library, name):  # An older engine may lack it.
            continue
        function = getattr(library, name)
        function.restype = result
        function.argtypes = arguments
    return library


def configure(api: Any, config: Any, *, roomy: bool) -> None:
    """Apply the Wasmtime settings that must be identical when compiling and running a module.

    Interruption checks and fuel stay off: they make tight loops 1.3 to 3.3 times slower and cannot
    interrupt a sleeping guest, so the parent kills the process instead. Garbage collection is off
    because its objects would live outside the limited memory. Copy-on-write memory images are off
    because they work only with memories that the engine maps itself.

    Args:
        api: The engine's library.
        config: A ``wasm_config_t``.
        roomy: Whether each memory reserves 4 GiB of address space, which avoids bounds checks.
            Otherwise every access is checked and a memory reserves only its limit. The checks have
            no Spectre mitigation, because the process holds nothing but its guest.
    """
    api.wasmtime_config_wasm_gc_set(config, False)  # noqa: FBT003 - a C function
    api.wasmtime_config_memory_init_cow_set(config, False)  # noqa: FBT003
    if roomy:
        return
    api.wasmtime_config_memory_reservation_set(config, 0)
    api.wasmtime_config_memory_guard_size_set(config, SMALL_GUARD)
    api.wasmtime_config_cranelift_flag_set(
        config, b"enable_heap_access_spectre_mitigation", b"false"
    )


def to_c_string_array(texts: list[str]) -> Any:
    """Return a C array of strings."""
    return (c_char_p * len(texts))(*[text.encode() for text in texts])
