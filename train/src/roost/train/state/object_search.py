"""A bounded search of a script's variables and their attributes, without running its code."""

import site
import sys
import sysconfig
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial
from itertools import islice
from pathlib import Path
from types import FrameType, FunctionType, GeneratorType, MethodType, ModuleType
from typing import Any

_MAX_OBJECTS = 3000
_MAX_DEPTH = 6
_MAX_ITEMS = 32
_PLAIN = frozenset({str, bytes, int, float, bool, type(None)})
_SEARCHED_LIBRARIES = frozenset(
    {"accelerate", "argparse", "lightning", "opacus", "torch", "torchdata", "tqdm", "types"}
)
"""The libraries whose objects hold a script's state. Others advance only their own."""

Named = tuple[str, Any]


def script_variables(frame: FrameType | None) -> Iterator[Named]:
    """Yield the variables of the script's active functions, from the innermost one."""
    while frame is not None:
        if not is_library_file(frame.f_code.co_filename):
            yield from _public({**frame.f_globals, **frame.f_locals})
        frame = frame.f_back


def search(roots: Iterable[Named], is_leaf: Callable[[Any], bool]) -> Iterator[Named]:
    """Yield each object that the roots refer to, with its shortest expression.

    Args:
        roots: The variables to start from.
        is_leaf: Returns whether to ignore the objects that a value refers to.
    """
    queue = deque((name, value, 0) for name, value in roots if type(value) not in _PLAIN)
    seen: dict[int, object] = {}
    while queue and len(seen) < _MAX_OBJECTS:
        name, value, depth = queue.popleft()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        yield name, value
        if depth < _MAX_DEPTH and not is_leaf(value):
            queue.extend(
                (path, child, depth + 1)
                for path, child in _children(name, value)
                if type(child) not in _PLAIN
            )


def attributes_of(value: object) -> dict[str, Any]:
    """Return an object's instance attributes, without calling its properties."""
    attributes = {}
    with suppress(AttributeError, TypeError):
        attributes.update(object.__getattribute__(value, "__dict__"))
    for name in vars(type(value)).get("__slots__", ()):
        with suppress(AttributeError):
            attributes[name] = object.__getattribute__(value, name)
    return attributes


@cache
def is_library_file(file: str | None) -> bool:
    """Return whether a source file belongs to Python, an installed package or this library."""
    if not file or file.startswith("<frozen"):
        return True
    return file.startswith(_library_folders()) or "site-packages" in file


@cache
def _library_folders() -> tuple[str, ...]:
    return sysconfig.get_path("stdlib"), *site.getsitepackages(), str(Path(__file__).parents[1])


def _children(name: str, value: Any) -> Iterator[Named]:
    kind = type(value)
    if issubclass(kind, dict):
        pairs = islice(dict.items(value), _MAX_ITEMS)
        yield from ((f"{name}[{key!r}]", item) for key, item in pairs if type(key) in _PLAIN)
    elif issubclass(kind, list | tuple):
        items = list.__iter__(value) if issubclass(kind, list) else tuple.__iter__(value)
        yield from ((f"{name}[{n}]", item) for n, item in enumerate(islice(items, _MAX_ITEMS)))
    elif kind is FunctionType:
        yield from _closure(value)
    elif kind is MethodType:
        yield f"{name}.__self__", value.__self__
    elif kind is partial:
        yield from ((f"{name}.{key}", getattr(value, key)) for key in ("func", "args", "keywords"))
    elif kind is ModuleType:
        if not is_library_file(vars(value).get("__file__")):
            yield from ((f"{name}.{key}", item) for key, item in _public(vars(value)))
    elif kind is not GeneratorType and _is_searched(kind):
        yield from ((f"{name}.{key}", item) for key, item in _searched_attributes(value).items())


def _searched_attributes(value: object) -> dict[str, Any]:
    attributes = attributes_of(value)
    if "_parameters" in attributes:  # A PyTorch module has a dozen dictionaries of hooks.
        own = {name: item for name, item in attributes.items() if not name.startswith("_")}
        return {**own, **attributes.get("_modules", {})}
    if attributes.get("persistent_workers"):  # The loader resets this one for each epoch.
        attributes.pop("_iterator", None)
    return attributes


def _closure(function: FunctionType) -> Iterator[Named]:
    """Yield the outer variables that one of the script's functions uses."""
    code = function.__code__
    if is_library_file(code.co_filename):
        return
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable has no value yet.
            yield name, cell.cell_contents
    variables = function.__globals__
    yield from ((name, variables[name]) for name in code.co_names if name in variables)


def _is_searched(kind: type) -> bool:
    module = str(kind.__module__)
    if module == "__main__" or module.partition(".")[0] in _SEARCHED_LIBRARIES:
        return True
    loaded = sys.modules.get(module)
    return loaded is None or not is_library_file(attributes_of(loaded).get("__file__"))


def _public(variables: dict[str, Any]) -> Iterator[Named]:
    return ((name, value) for name, value in variables.items() if not name.startswith("__"))
