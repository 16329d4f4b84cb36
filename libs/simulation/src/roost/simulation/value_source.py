"""The ways in which a generated script can recreate a value: a literal, an import or a pickle."""

import ast
import io
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final

import roost.train
from roost.train.frozen_values import freeze

_MAX_LITERAL_LENGTH: Final = 2000


def import_origin(value: object) -> tuple[str, str] | None:
    """Return the module and name from which an object can be imported, or None."""
    for name in roost.train.__all__:
        if getattr(roost.train, name) is value:
            return "roost.train", name
    if callable(value):
        module, name = getattr(value, "__module__", ""), str(getattr(value, "__name__", ""))
        if module != "__main__" and getattr(sys.modules.get(module), name, None) is value:
            return module, name
    return None


def literal_source(value: object) -> str | None:
    """Return the source of a short value that consists of built-in types, or None."""
    with suppress(ValueError, RecursionError):
        if len(text := _format(value)) <= _MAX_LITERAL_LENGTH:
            ast.literal_eval(text)
            return text
    return None


def _format(value: Any) -> str:
    kind = type(value)
    if kind in (list, tuple, set, dict) and len(value) < _MAX_LITERAL_LENGTH:
        items = [_format(item) for item in (value.items() if kind is dict else value)]
        return f"{{{', '.join(sorted(items))}}}" if kind is set and items else repr(value)
    if value is None or kind in (bool, int, float, str, bytes):
        return repr(value)
    raise ValueError(kind)


def container_ids(literal: object) -> Iterator[int]:
    """Yield the id of each mutable container in a value that has a literal source."""
    if isinstance(literal, list | set | dict):
        yield id(literal)
    if isinstance(literal, list | tuple | dict):
        for item in literal.values() if isinstance(literal, dict) else literal:
            yield from container_ids(item)


def can_pickle(value: object, has_source: Callable[[Any], bool]) -> bool:
    """Return whether a value can be pickled, apart from the objects that have a source."""
    with suppress(Exception):  # Pickling runs arbitrary code.
        freeze(value, io.BytesIO(), lambda obj: has_source(obj) or None)
        return True
    return False
