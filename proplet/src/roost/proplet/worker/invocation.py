"""Calling an exported function of a module or component, and printing its result (GUEST-100).

This uses the ``wasmtime`` package for its value conversions. It is slow to import, so commands do
not load this module.
"""

import ctypes
import json
import os
import re
from collections.abc import Iterable
from typing import Any

import wasmtime
from roost.proplet.worker.error_format import summarize_error
from roost.proplet.worker.runner import MAX_COMPONENT_INSTANCES, ModuleGuest
from roost.proplet.worker.wasm_values import parse_argument, to_json, type_name
from wasmtime import component

_INITIALIZE = "_initialize"
_STDOUT, _STDERR = 1, 2


class InvalidCallError(Exception):
    """The function does not exist, or the arguments do not fit it."""


class ModuleCall(ModuleGuest):
    """A call of a core module's function."""

    _compiled_type: Any = wasmtime.Module

    def _create_store(self) -> Any:
        config = wasmtime.Config()
        self._configure(ctypes.cast(config.ptr(), ctypes.c_void_p))
        self._runtime = wasmtime.Store(wasmtime.Engine(config))
        return ctypes.cast(self._runtime.ptr(), ctypes.c_void_p)

    def load(self, path: str) -> str | None:
        """Load the compiled image. Return the engine's error message, or None on success."""
        try:
            with open(path, "rb") as file:  # noqa: PTH123 - pathlib costs start-up time
                self._compiled = self._compiled_type.deserialize(self._runtime.engine, file.read())
        except wasmtime.WasmtimeError as error:
            return summarize_error(error)
        return None

    def _link_wasi(self) -> None:
        self._linker = wasmtime.Linker(self._runtime.engine)
        self._linker.define_wasi()

    def call(self) -> tuple[Any, Any]:
        """Call the function, and return the exception that ended it, and otherwise an exit code."""
        try:
            instance = self._linker.instantiate(self._runtime, self._compiled)
            self.instantiated = True
            return None, self._invoke(instance)
        except (wasmtime.WasmtimeError, wasmtime.Trap, InvalidCallError) as error:
            return error, None

    def describe(self, error: Any, trap: Any) -> dict[str, Any]:
        """Convert the result of `call` into the worker's result message."""
        if error is None or isinstance(error, wasmtime.ExitTrap):
            return {"kind": "exit", "code": trap if error is None else error.code}
        if isinstance(error, InvalidCallError) or not self.instantiated:
            return {"kind": "refused", "message": summarize_error(error)}
        return {"kind": "trap", "message": summarize_error(str(error).rpartition("Caused by:")[2])}

    def _invoke(self, instance: Any) -> int:
        store, exports = self._runtime, instance.exports(self._runtime)
        names = [name for name in exports if isinstance(exports[name], wasmtime.Func)]
        function = exports[self._select(names)]
        arguments = self._parse_arguments(function.type(store).params)
        if _INITIALIZE in names and self._job["invoke"] != _INITIALIZE:
            exports[_INITIALIZE](store)
        if (result := function(store, *arguments)) is not None:
            _print(_STDOUT, result)
        return 0

    def _select(self, names: Iterable[str]) -> str:
        """Return the export with the requested name, which may omit an interface or its version."""
        wanted, names = self._job["invoke"], list(names)
        if wanted in names:
            return str(wanted)
        matches = [n for n in names if wanted in (n.rpartition("#")[2], re.sub("@.*#", "#", n))]
        if len(matches) == 1:
            return matches[0]
        problem = "several functions" if matches else "no function"
        choices = ", ".join(matches or names) or "none"
        raise InvalidCallError(f"it exports {problem} named {wanted}; available: {choices}")

    def _parse_arguments(self, types: list[Any]) -> list[Any]:
        texts, arguments = self._job["args"][1:], list[Any]()
        signature = f"{self._job['invoke']}({', '.join(map(type_name, types))})"
        if len(texts) != len(types):
            raise InvalidCallError(f"{signature} takes {len(types)} arguments, got {len(texts)}")
        for number, (kind, text) in enumerate(zip(types, texts, strict=True), 1):
            try:
                arguments.append(parse_argument(kind, text))
            except ValueError as error:
                raise InvalidCallError(f"argument {number} of {signature}: {error}") from None
        return arguments


class ComponentCall(ModuleCall):
    """A call of a component's function, which may belong to an exported interface."""

    _compiled_type = component.Component
    _max_instances = MAX_COMPONENT_INSTANCES

    def _link_wasi(self) -> None:
        self._linker = component.Linker(self._runtime.engine)
        self._linker.add_wasip2()
        if self._job.get("http"):
            self._runtime.set_wasi_http()
            self._linker.add_wasi_http()

    def _invoke(self, instance: Any) -> int:
        store, index = self._runtime, None
        for name in self._select(self._function_names(self._compiled.type)).split("#"):
            index = instance.get_export_index(store, name, index)
        function = instance.get_func(store, index)
        signature = function.type(store)
        arguments = self._parse_arguments([kind for _, kind in signature.params])
        kind = signature.result
        result = to_json(kind, function(store, *arguments))
        if isinstance(kind, component.ResultType):
            if "err" in result:
                _print(_STDERR, result["err"])
                return 1
            kind, result = kind.ok, result["ok"]
        if kind is not None:
            _print(_STDOUT, result)
        return 0

    def _function_names(self, owner: Any) -> Iterable[str]:
        for name, export in owner.exports(self._runtime.engine).items():
            if isinstance(export.ty, component.FuncType):
                yield name
            elif isinstance(export.ty, component.ComponentInstanceType):
                yield from (f"{name}#{inner}" for inner in self._function_names(export.ty))


def _print(descriptor: int, value: Any) -> None:
    try:
        text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    except TypeError:
        raise InvalidCallError("the result holds a resource, which cannot be printed") from None
    with os.fdopen(descriptor, "wb", closefd=False) as stream:
        stream.write(text.encode() + b"\n")
