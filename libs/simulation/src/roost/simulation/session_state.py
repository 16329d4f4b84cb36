"""State in the caller's imported modules, which a function's workers do not inherit."""

import ast
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from operator import attrgetter
from typing import Final

import numpy as np
from roost.simulation.definition_source import assignments

_TORCH_FLAGS: Final = ("backends.cudnn.deterministic", "backends.cudnn.benchmark")
_SCALARS: Final = (bool, int, float, str, np.number)


def library_settings() -> Iterator[str]:
    """Yield statements that repeat this process's changes to common numerical settings."""
    if torch := sys.modules.get("torch"):
        if (dtype := torch.get_default_dtype()) is not torch.float32:
            yield f"import torch; torch.set_default_dtype({dtype})"
        if (device := torch.empty(0).device).type != "cpu":
            yield f"import torch; torch.set_default_device('{device}')"
        if torch.are_deterministic_algorithms_enabled():
            warns = torch.is_deterministic_algorithms_warn_only_enabled()
            yield f"import torch; torch.use_deterministic_algorithms(True, warn_only={warns})"
        with suppress(RuntimeError):  # It was set for each backend.
            if (precision := torch.get_float32_matmul_precision()) != "highest":
                yield f"import torch; torch.set_float32_matmul_precision({precision!r})"
        for flag in _TORCH_FLAGS:
            if attrgetter(flag)(torch):
                yield f"import torch; torch.{flag} = True"
    if (jax := sys.modules.get("jax")) and jax.config.jax_enable_x64:
        yield "import jax; jax.config.update('jax_enable_x64', True)"


def changed_constants(files: Mapping[str, bytes]) -> Iterator[str]:
    """Yield a warning for each constant of a project module that differs from its file's."""
    for file, source in files.items():
        module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        body: list[ast.stmt] = []
        with suppress(SyntaxError):
            body = ast.parse(source).body if module in sys.modules else []
        for name, expression, current in _assigned_values(body, sys.modules.get(module), module):
            try:
                value = ast.literal_eval(expression)
            except (ValueError, TypeError):
                continue
            if isinstance(current, _SCALARS) and np.any(current != value):
                yield (
                    f"{name} is {current!r} here, but devices import {file} afresh, which "
                    f"sets {value!r}; set it inside the function, or pass it in hyperparams"
                )


def _assigned_values(
    body: list[ast.stmt], owner: object, path: str
) -> Iterator[tuple[str, ast.expr, object]]:
    """Yield the name, source and current value of each variable, class attribute and dict item."""
    for name, statement in assignments(body).items():
        expression, current = statement.value, getattr(owner, "__dict__", {}).get(name)
        if isinstance(expression, ast.Dict) and isinstance(current, dict):
            for key, item in zip(expression.keys, expression.values, strict=True):
                if isinstance(key, ast.Constant):
                    yield f"{path}.{name}[{key.value!r}]", item, current.get(key.value)
        elif expression is not None:
            yield f"{path}.{name}", expression, current
    for node in body:
        if isinstance(node, ast.ClassDef):
            kind = getattr(owner, node.name, None)
            yield from _assigned_values(node.body, kind, f"{path}.{node.name}")
