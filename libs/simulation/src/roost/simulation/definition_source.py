"""Finding the source of a function or class, also in a notebook's cells."""

import ast
import inspect
import linecache
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any, TypeAlias

from roost.client.errors import UsageError

Definition: TypeAlias = ast.FunctionDef | ast.ClassDef


def methods_of(kind: type) -> list[FunctionType]:
    """Return the functions that are written in a class's body."""
    members = (getattr(member, "fget", member) for member in vars(kind).values())
    functions = (inspect.unwrap(getattr(member, "__func__", member)) for member in members)
    return [
        function
        for function in functions
        if isinstance(function, FunctionType)
        and function.__code__.co_qualname.startswith(f"{kind.__qualname__}.")
    ]


def find_definition(value: Any, variable: str) -> Definition:
    """Return the statement that defined a function or class, with its decorators.

    Raises:
        UsageError: If it is a lambda, or its source is unavailable.
    """
    functions = methods_of(value) if isinstance(value, type) else [inspect.unwrap(value)]
    line = functions[0].__code__.co_firstlineno if functions else None
    for source in _candidate_sources(value, functions):
        with suppress(SyntaxError):
            for node in reversed(list(ast.walk(ast.parse(source)))):
                if isinstance(node, Definition) and node.name == value.__name__:
                    first = min(part.lineno for part in (node, *node.decorator_list))
                    if line is None or first <= line <= (node.end_lineno or first):
                        return node
    raise UsageError(
        f"cannot find the source of {variable!r}; define it with `def` or `class`, in a file or in "
        "a notebook cell without a %% magic"
    )


def _candidate_sources(value: Any, functions: list[FunctionType]) -> Iterator[str]:
    """Yield the source of a definition's file, or else of a notebook's cells, newest first."""
    scope = getattr(sys.modules.get(value.__module__), "__dict__", {})
    file = functions[0].__code__.co_filename if functions else scope.get("__file__")
    if file:
        yield "".join(linecache.getlines(file))
    else:
        yield from reversed(scope.get("_ih", ()))
