"""Conversion of a function into a training script, which real devices can run too (PROG-094).

The script has the source of the function and of the definitions in its module or notebook that it
uses, their imports, and the current values of their variables.
"""

import ast
import inspect
import io
import re
import sys
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import is_dataclass
from functools import partial
from operator import attrgetter
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from roost.client.errors import UsageError
from roost.simulation.definition_source import (
    Definition,
    assigned_attributes,
    assignments,
    find_definition,
    methods_of,
    names_read_on_definition,
)
from roost.simulation.session_state import library_settings
from roost.simulation.sources import Sources, with_imports
from roost.simulation.value_source import can_pickle, container_ids, import_origin, literal_source
from roost.train.frozen_values import freeze
from roost.train.simulated.call_fingerprint import global_names, string_constants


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
    name = "_client" if isinstance(function, partial) else target.__name__
    text, values = _collect(target.__module__, name, function).build(
        ["import roost.train", *library_settings()], f'if __name__ == "__main__":\n    {name}()'
    )
    origin = target.__globals__.get("__file__")
    depth = target.__module__.count(".")
    folder = Path(origin).resolve().parents[depth] if origin else Path.cwd()
    entry = f"{target.__name__}-function.py"  # It cannot hide a module with the function's name.
    files = with_imports(entry, text.encode(), folder)
    files |= {entry.removesuffix(".py") + suffix: data for suffix, data in values.items()}
    return target.__name__, Sources(entry, files)


def class_module(kind: type, name: str) -> dict[str, bytes]:
    """Return the files of a module that ends with a class's definition."""
    text, values = _collect(kind.__module__, kind.__name__, kind).build([], "")
    return {f"{name}.py": text.encode(), **{name + suffix: data for suffix, data in values.items()}}


def _collect(module: str, name: str, value: object) -> "_ScriptBuilder":
    """Collect a variable. Literals would duplicate shared containers, so those are pickled."""
    (builder := _ScriptBuilder(module)).collect(name, value)
    if shared := builder.shared_containers():
        (builder := _ScriptBuilder(module, shared)).collect(name, value)
    return builder


class _ScriptBuilder:
    """A collector of the statements that recreate some variables of a module.

    Args:
        module: The module's name.
        shared: The ids of containers that must not become literals.
    """

    def __init__(self, module: str, shared: Collection[int] = ()) -> None:
        self._shared, self._literal_ids, self._pickled_ids = shared, Counter[int](), set[int]()
        self._modules = {module, "__main__"}
        self._variables: dict[str, object] = {}
        self._imports = set[str]()
        self._constants: list[str] = []
        self._definitions: list[tuple[str, list[str]]] = []  # With the variables that each needs.
        self._attributes: list[tuple[str, object]] = []
        self._assignments: list[str] = []
        self._pickled: dict[str, object] = {}
        self._pickles_definitions = False

    def collect(self, name: str, value: object) -> None:
        """Add a variable, and then the class attributes, which may refer to their own classes."""
        self.add(name, value)
        while self._attributes:
            target, attribute = self._attributes.pop()
            self._assignments.append(f"{target} = {ast.unparse(self._expression(attribute))}")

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
        elif (origin := import_origin(value)) is not None:
            alias = "" if name == origin[1] else f" as {name}"
            self._imports.add(f"from {origin[0]} import {origin[1]}{alias}")
        elif (literal := self._literal(value)) is not None:
            self._constants.append(f"{name} = {literal}")
        else:
            self._pickled[name] = value
            self._freeze(value, name)
            if type(value) is dict and any(map(self._is_own, value.values())):
                self._constants.append(f"{name} = {{}}")  # Decorators may register in it.

    def shared_containers(self) -> set[int]:
        """Return the ids of the containers that occur in a literal and somewhere else."""
        return {
            key for key, uses in self._literal_ids.items() if uses > 1 or key in self._pickled_ids
        }

    def build(self, setup: list[str], ending: str) -> tuple[str, dict[str, bytes]]:
        """Return the source, and its files of values by suffix."""
        values, body, pending = dict[str, bytes](), list[str](), dict(self._pickled)
        loaded: dict[int, str] = {}

        def load(names: Collection[str]) -> None:
            if group := {name: pending.pop(name) for name in list(pending) if name in names}:
                suffix = f".{len(values)}.values" if values else ".values"
                values[suffix] = self._freeze(group, ", ".join(group), loaded)
                loaded.update({id(value): name for name, value in group.items()})
                self._imports.add("from roost.train.frozen_values import load_values")
                body.append(f"globals().update(load_values(globals(), {suffix!r}))")

        for text, needs in self._definitions:
            # An instance can be loaded only after its class is defined.
            load(needs if self._pickles_definitions else self._pickled)
            body.append(text)
        load(self._pickled)
        blocks = [
            '"""Generated by `roost.simulation.simulate`."""',
            "from __future__ import annotations",
            "\n".join([*sorted(self._imports), *setup]),
            "\n".join(self._constants),
            *body,
            "\n".join(self._assignments),
            ending,
        ]
        return "\n\n".join(filter(None, blocks)) + "\n", values

    def _is_own(self, value: Any) -> bool:
        is_definition = callable(value) and isinstance(inspect.unwrap(value), FunctionType | type)
        return is_definition and value.__module__ in self._modules

    def _has_source(self, value: Any) -> bool:
        return self._is_own(value) and value.__name__ != "<lambda>"

    def _define(self, name: str, value: Any) -> None:
        node = find_definition(value, name)
        if name != node.name:
            self.add(node.name, value)
            self._definitions.append((f"{name} = {node.name}", []))
            return
        self._pin_values(node, value, name)
        functions = methods_of(value) if isinstance(value, type) else [inspect.unwrap(value)]
        scope = dict(functions[0].__globals__ if functions else vars(sys.modules[value.__module__]))
        for function in functions:
            for variable, cell in zip(
                function.__code__.co_freevars, function.__closure__ or (), strict=True
            ):
                with suppress(ValueError):  # It has no value yet.
                    scope[variable] = cell.cell_contents
        if scope.get(name, value) is None:  # Its decorator stored it and returned nothing.
            node.decorator_list = []
        text = re.sub(r"(?m)^    nonlocal ", "    global ", ast.unparse(node))
        code = compile(f"from __future__ import annotations\n{text}", name, "exec")
        # Dataclasses and Pydantic evaluate the annotations of fields.
        hints = (line.annotation for line in node.body if isinstance(line, ast.AnnAssign))
        types = [part.id for hint in hints for part in ast.walk(hint) if isinstance(part, ast.Name)]
        variables = [*global_names(code), *types]
        if not {"globals", "eval"}.isdisjoint(variables):  # Any string may name a variable.
            values = (*string_constants(code), *map(scope.get, variables))
            variables += [word for word in values if isinstance(word, str)]
        for variable in variables:
            if (
                variable in scope
                and variable != name
                and variable not in ("__name__", "__annotations__")
            ):
                self.add("_ORIGINAL_FILE" if variable == "__file__" else variable, scope[variable])
        self._import_submodules(node, scope)
        text = re.sub(r"(?<![.\w])__file__\b", "_ORIGINAL_FILE", text)
        self._definitions.append((text, list(names_read_on_definition(node))))

    def _pin_values(self, node: Definition, value: Any, path: str) -> None:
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
        for statement in node.body:
            match statement:
                case ast.FunctionDef(name=name) if name in methods:
                    self._pin_values(statement, methods[name], f"{path}.{name}")
                case ast.ClassDef(name=name) if isinstance(vars(value).get(name), type):
                    self._pin_values(statement, vars(value)[name], f"{path}.{name}")
        self._pin_attributes(node, value, path)

    def _pin_attributes(self, node: ast.ClassDef, kind: type, path: str) -> None:
        """Give a class its attributes' current values. `path` is its dotted name in the script."""
        statements = assignments(node.body)
        for name, value in assigned_attributes(node, kind).items():
            statement = statements.get(name)
            if not isinstance(value, ModuleType) and not can_pickle(value, self._has_source):
                # The class's source or a library recreates it, unless the user assigned it later.
                if isinstance(statement.value, ast.Constant) if statement else self._is_own(value):
                    raise UsageError(
                        f"cannot save {path}.{name}, which is {value!r:.80}; set it in the class's "
                        "definition or inside the function"
                    )
            elif statement is not None and (is_dataclass(kind) or literal_source(value)):
                statement.value = self._expression(value)
            elif literal := self._literal(value):
                node.body += ast.parse(f"{name} = {literal}").body
            else:
                self._attributes.append((f"{path}.{name}", value))

    def _literal(self, value: object) -> str | None:
        text = literal_source(value)
        if text is None or any(key in self._shared for key in container_ids(value)):
            return None
        self._literal_ids.update(container_ids(value))
        return text

    def _expression(self, value: object) -> ast.expr:
        if (text := self._literal(value)) is None:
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

    def _freeze(self, value: object, name: str, loaded: Mapping[int, str] | None = None) -> bytes:
        def reference(obj: Any) -> str | None:
            if loaded and id(obj) in loaded:
                return loaded[id(obj)]
            if type(obj) in (list, set, dict):
                self._pickled_ids.add(id(obj))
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
