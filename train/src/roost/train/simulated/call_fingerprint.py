"""Fingerprints of a call: its code, its arguments and the project's variables that it can read."""

import dis
import hashlib
import io
import os
import sys
from collections.abc import Callable, Collection, Iterator
from functools import cached_property, lru_cache
from types import CodeType, FunctionType, ModuleType
from typing import Any

from roost.train.frozen_values import ArrayPickler

_CLASS_INTERNALS = ("__", "_abc_", "_field_", "_member_", "_value2")


def nested_code(code: CodeType) -> Iterator[CodeType]:
    """Yield a code object and those of its inner functions, classes and comprehensions."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from nested_code(constant)


@lru_cache(maxsize=1024)
def global_names(code: CodeType) -> tuple[str, ...]:
    """Return the global variables that code reads or assigns."""
    steps = (step for inner in nested_code(code) for step in dis.get_instructions(inner))
    operations = ("LOAD_GLOBAL", "STORE_GLOBAL", "LOAD_NAME")
    return tuple(dict.fromkeys(step.argval for step in steps if step.opname in operations))


@lru_cache(maxsize=1024)
def string_constants(code: CodeType) -> tuple[str, ...]:
    """Return the string literals in code that are valid names."""
    constants = (value for inner in nested_code(code) for value in inner.co_consts)
    return tuple(value for value in constants if isinstance(value, str) and value.isidentifier())


@lru_cache(maxsize=1024)
def _imported_names(code: CodeType) -> tuple[str, ...]:
    steps = (step for inner in nested_code(code) for step in dis.get_instructions(inner))
    return tuple(step.argval for step in steps if step.opname == "IMPORT_NAME")


def fingerprint(
    value: object, is_project_file: Callable[[str | None], bool], modules: Collection[str]
) -> bytes:
    """Return a digest that is equal across runs of a script only if the value is.

    Args:
        value: The value.
        is_project_file: Returns whether a module's file is the user's own code.
        modules: The modules that were loaded before the call. Only those can have been modified.

    Raises:
        Exception: If something that it refers to cannot be pickled.
    """
    digest = hashlib.sha256()

    def is_own(module: str) -> bool:
        return is_project_file(getattr(sys.modules.get(module), "__file__", None))

    class Pickler(ArrayPickler):
        def reducer_override(self, obj: Any) -> Any:
            contents = _contents(obj, is_own, modules)
            if contents is None:
                return super().reducer_override(obj)
            return list, (), None, iter(contents)  # The items of a list may refer to the list.

    Pickler(stream := io.BytesIO(), lambda buffer: digest.update(buffer.raw())).dump(value)
    digest.update(stream.getbuffer())
    return digest.digest()


def _contents(  # noqa: PLR0911 - one per type
    obj: Any, is_own: Callable[[str], bool], modules: Collection[str]
) -> list[Any] | None:
    """Return the values that identify an object, or None if its pickle does."""
    if isinstance(obj, FunctionType) and is_own(obj.__module__):
        code, scope = obj.__code__, obj.__globals__
        variables = [(name, scope[name]) for name in global_names(code) if name in scope]
        cells = [cell.cell_contents for cell in obj.__closure__ or ()]
        if not is_own(scope.get("__name__", "")):  # A library's decorator has wrapped it.
            variables, cells = [], []
        place = code.co_filename, code.co_firstlineno, code.co_code, code.co_names
        constants = [value for value in code.co_consts if not isinstance(value, CodeType)]
        defaults = obj.__defaults__, obj.__kwdefaults__
        environ = [os.environ.get(name) for name in string_constants(code)]
        imported = [
            sys.modules[name] for name in _imported_names(code) if is_own(name) and name in modules
        ]
        return [repr((place, constants, environ)), defaults, vars(obj), variables, cells, imported]
    if isinstance(obj, ModuleType):
        return [obj.__name__, _attributes(obj) if is_own(obj.__name__) else None]
    if isinstance(obj, type) and is_own(obj.__module__):
        return [obj.__qualname__, obj.__bases__, _attributes(obj)]
    if isinstance(obj, staticmethod | classmethod):
        return [obj.__func__]
    if isinstance(obj, property | cached_property):
        return [obj.fget if isinstance(obj, property) else obj.func]
    if type(obj).__module__ == "roost.train.trainer":  # Using it is detected separately.
        return []
    return None


def _attributes(owner: Any) -> list[tuple[str, Any]]:
    return [
        (name, value)
        for name, value in vars(owner).items()
        if not name.startswith(_CLASS_INTERNALS)
        or (isinstance(value, FunctionType) and value.__code__.co_filename != "<string>")
    ]
