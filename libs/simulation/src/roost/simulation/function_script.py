"""Conversion of a function into a training script, which real devices can run too (PROG-094).

The script has the source of the function and of the definitions in its module or notebook that it
uses, their imports, and the current values of their variables.
"""

import ast
import inspect
import io
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

import roost.train
from roost.client.errors import UsageError
from roost.simulation.definition_source import Definition, find_definition, methods_of
from roost.simulation.sources import Sources, with_imports
from roost.train.call_fingerprint import global_names
from roost.train.frozen_values import freeze

_MAX_LITERAL_LENGTH: Final = 2000
_LOAD_VALUES: Final = "globals().update(load_values(__file__))"


def function_sources(function: Callable[[], object]) -> tuple[str, Sources]:
    """Return a function's name, and a script that calls it.

    Raises:
        UsageError: If it needs arguments, or uses something that cannot be saved.
    """
    target = inspect.unwrap(function.func if isinstance(function, partial) else function)
    if not isinstance(target, FunctionType):
        raise UsageError(f"simulate needs a script's path or a function, got {function!r:.80}")
    try:
        inspect.signature(function).bind()
    except TypeError as error:
        raise UsageError(
            f"cannot call {target.__name__}() without arguments ({error}); read hyperparameters "
            "from fl.settings, or use functools.partial"
        ) from None
    builder = _ScriptBuilder(target.__module__)
    name = "_client" if isinstance(function, partial) else target.__name__
    builder.add(name, function)
    text, values = builder.build(name)
    origin = target.__globals__.get("__file__")
    depth = target.__module__.count(".")
    folder = Path(origin).resolve().parents[depth] if origin else Path.cwd()
    entry = f"{target.__name__}-function.py"  # It cannot hide a module with the function's name.
    files = with_imports(entry, text.encode(), folder)
    if values:
        files[entry.removesuffix(".py") + ".values"] = values
    return target.__name__, Sources(entry, files)


class _ScriptBuilder:
    """A collector of the statements that recreate some variables of a module."""

    def __init__(self, module: str) -> None:
        self._modules = {module, "__main__"}
        self._variables: dict[str, object] = {}
        self._imports = {"import roost.train"}
        self._constants: list[str] = []
        self._definitions: list[str] = []
        self._pickled: dict[str, object] = {}
        self._pickles_definitions = False

    def add(self, name: str, value: Any) -> None:
        """Add a variable and everything that it uses."""
        if name in self._variables:
            if self._variables[name] is not value:
                raise UsageError(
                    f"the function uses two different objects named {name!r}; rename one, or, if "
                    "it was redefined, run the cells that use it again"
                )
            return
        self._variables[name] = value
        if isinstance(value, ModuleType):
            alias = "" if name == value.__name__ else f" as {name}"
            self._imports.add(f"import {value.__name__}{alias}")
        elif self._is_own(value):
            self._define(name, value)
        elif (origin := _import_origin(value)) is not None:
            alias = "" if name == origin[1] else f" as {name}"
            self._imports.add(f"from {origin[0]} import {origin[1]}{alias}")
        elif (literal := _literal(value)) is not None:
            self._constants.append(f"{name} = {literal}")
        else:
            self._pickled[name] = value
            self._freeze(value, name)

    def build(self, main: str) -> tuple[str, bytes]:
        """Return the script that calls `main`, and the content of its file of values, if any."""
        values, body = b"", list(self._definitions)
        if self._pickled:
            values = self._freeze(self._pickled, ", ".join(self._pickled))
            self._imports.add("from roost.train.frozen_values import load_values")
            body.insert(len(body) if self._pickles_definitions else 0, _LOAD_VALUES)
        blocks = [
            '"""A training script that `roost.simulation.simulate` made of a function."""',
            "from __future__ import annotations",
            "\n".join(sorted(self._imports)),
            "\n".join(self._constants),
            *body,
            f'if __name__ == "__main__":\n    {main}()\n',
        ]
        return "\n\n".join(filter(None, blocks)), values

    def _is_own(self, value: Any) -> bool:
        is_definition = callable(value) and isinstance(inspect.unwrap(value), FunctionType | type)
        return is_definition and value.__module__ in self._modules

    def _define(self, name: str, value: Any) -> None:
        node = find_definition(value, name)
        if name != node.name:
            self.add(node.name, value)
            self._definitions.append(f"{name} = {node.name}")
            return
        self._pin_values(node, value)
        functions = methods_of(value) if isinstance(value, type) else [inspect.unwrap(value)]
        scope = dict(functions[0].__globals__ if functions else vars(sys.modules[value.__module__]))
        for function in functions:
            for variable, cell in zip(
                function.__code__.co_freevars, function.__closure__ or (), strict=True
            ):
                with suppress(ValueError):  # It has no value yet.
                    scope[variable] = cell.cell_contents
        text = re.sub(r"(?m)^    nonlocal ", "    global ", ast.unparse(node))
        code = compile(f"from __future__ import annotations\n{text}", name, "exec")
        for variable in global_names(code):
            if (
                variable in scope
                and variable != name
                and variable not in ("__name__", "__annotations__")
            ):
                self.add("_ORIGINAL_FILE" if variable == "__file__" else variable, scope[variable])
        self._import_submodules(node, scope)
        self._definitions.append(re.sub(r"(?<![.\w])__file__\b", "_ORIGINAL_FILE", text))

    def _pin_values(self, node: Definition, value: Any) -> None:
        """Replace defaults and class attributes, whose variables may have changed, by values."""
        if isinstance(node, ast.FunctionDef):
            function, args = inspect.unwrap(value), node.args
            defaults, named = function.__defaults__ or (), function.__kwdefaults__ or {}
            args.defaults = [self._expression(default) for default in defaults]
            args.kw_defaults = [
                self._expression(named[arg.arg]) if arg.arg in named else None
                for arg in args.kwonlyargs
            ]
            return
        methods = {method.__name__: method for method in methods_of(value)}
        pending = {
            name: literal
            for name, attribute in vars(value).items()
            if not name.startswith("_") and (literal := _literal(attribute))
        }
        for statement in node.body:
            match statement:
                case ast.FunctionDef(name=name) if name in methods:
                    self._pin_values(statement, methods[name])
                case (
                    ast.Assign(targets=[ast.Name(id=name)])
                    | ast.AnnAssign(target=ast.Name(id=name))
                ) if name in pending:
                    statement.value = ast.parse(pending.pop(name), mode="eval").body
        for name, literal in pending.items():
            node.body += ast.parse(f"{name} = {literal}").body

    def _expression(self, value: object) -> ast.expr:
        if (text := _literal(value)) is None:
            self.add(text := f"_default_{len(self._variables)}", value)
        return ast.parse(text, mode="eval").body

    def _import_submodules(self, node: Definition, scope: Mapping[str, Any]) -> None:
        """Import the submodules that code reaches as attributes, such as `sklearn.datasets`."""
        for attribute in ast.walk(node):
            if isinstance(attribute, ast.Attribute):
                first, _, rest = ast.unparse(attribute.value).partition(".")
                if isinstance(module := scope.get(first), ModuleType) and rest:
                    with suppress(AttributeError):
                        if isinstance(inner := attrgetter(rest)(module), ModuleType):
                            self._imports.add(f"import {inner.__name__} as _")

    def _freeze(self, value: object, name: str) -> bytes:
        def reference(obj: Any) -> str | None:
            if isinstance(obj, FunctionType | type) and self._is_own(obj):
                self._pickles_definitions = True
                self.add(obj.__name__, obj)
                return obj.__name__
            if isinstance(obj, FunctionType | type) and obj.__module__ in sys.modules:
                self._imports.add(f"import {obj.__module__} as _")
            return None

        try:
            freeze(value, stream := io.BytesIO(), reference)
        except Exception as error:
            raise UsageError(
                f"cannot save the variable {name!r}, which the function uses: {error}. Create it "
                "inside the function"
            ) from error
        return stream.getvalue()


def _import_origin(value: object) -> tuple[str, str] | None:
    """Return the module and name from which an object can be imported, or None."""
    for name in roost.train.__all__:
        if getattr(roost.train, name) is value:
            return "roost.train", name
    if callable(value):
        module, name = getattr(value, "__module__", ""), str(getattr(value, "__name__", ""))
        if module != "__main__" and getattr(sys.modules.get(module), name, None) is value:
            return module, name
    return None


def _literal(value: object) -> str | None:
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
