"""Finding the source of a function or class, also in a notebook's cells."""

import ast
import inspect
import linecache
import sys
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from types import FunctionType
from typing import Any, TypeAlias

from roost.client.errors import UsageError

Definition: TypeAlias = ast.FunctionDef | ast.ClassDef


def methods_of(kind: type) -> list[FunctionType]:
    """Return the functions that are written in a class's body."""
    # Inspecting a member of a deferred pydantic model builds it, which changes the class.
    members = (getattr(member, "fget", member) for member in vars(kind).copy().values())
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
    if isinstance(value, type) and value.__bases__ == (tuple,) and "_fields" in vars(value):
        return _named_tuple_definition(value)
    raise UsageError(
        f"cannot find the source of {variable!r}; define it with `def` or `class`, in a file or in "
        "a notebook cell without a %% magic"
    )


def _named_tuple_definition(kind: Any) -> ast.ClassDef:
    """Return a class statement that is equivalent to a call of `collections.namedtuple`."""
    arguments = f"{kind.__name__!r}, {kind._fields}, defaults={list(kind._field_defaults.values())}"
    source = f"class {kind.__name__}(__import__('collections').namedtuple({arguments})): pass"
    node = ast.parse(source).body[0]
    assert isinstance(node, ast.ClassDef)
    return node


def assignments(body: list[ast.stmt]) -> dict[str, ast.Assign | ast.AnnAssign]:
    """Return the last statement that assigns each name in a module's or class's body."""
    statements: dict[str, ast.Assign | ast.AnnAssign] = {}
    for statement in body:
        match statement:
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                statements[name] = statement
    return statements


def assigned_attributes(node: ast.ClassDef, kind: type) -> dict[str, Any]:
    """Return a class's public data attributes, and the functions that were assigned to it."""
    methods = methods_of(kind)
    defined = {
        statement.name
        for statement in node.body
        if isinstance(statement, ast.ClassDef)
        or (isinstance(statement, ast.FunctionDef) and statement.decorator_list)
    }

    def is_assigned(name: str, value: object) -> bool:
        is_public = not name.startswith(("_", "model_config", "model_post_init"))
        if not isinstance(value, FunctionType):
            is_member = isinstance(value, Enum) and isinstance(value, kind)
            return is_public and not is_member and not hasattr(type(value), "__get__")
        function = inspect.unwrap(value)
        is_generated = value.__qualname__.startswith(f"{kind.__qualname__}.")
        is_own = function.__module__ == kind.__module__ and not is_generated
        return function not in methods and (is_public or is_own)

    return {
        name: value
        for name, value in vars(kind).copy().items()
        if name not in defined and is_assigned(name, value)
    }


def names_read_on_definition(node: ast.AST) -> Iterator[str]:
    """Yield the names in a definition, except those in the bodies of functions."""
    if isinstance(node, ast.Name):
        yield node.id
    for child in ast.iter_child_nodes(node):
        if not (isinstance(node, ast.FunctionDef) and isinstance(child, ast.stmt)):
            yield from names_read_on_definition(child)


def _candidate_sources(value: Any, functions: list[FunctionType]) -> Iterator[str]:
    """Yield the source of a definition's file, or else of a notebook's cells, newest first."""
    scope = getattr(sys.modules.get(value.__module__), "__dict__", {})
    file = functions[0].__code__.co_filename if functions else scope.get("__file__")
    if file:
        yield "".join(linecache.getlines(file))
    else:
        yield from reversed(scope.get("_ih", ()))
