"""State in the caller's imported modules, which a function's workers do not inherit."""

import ast
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from operator import attrgetter
from typing import Final

_TORCH_FLAGS: Final = ("backends.cudnn.deterministic", "backends.cudnn.benchmark")
_SCALARS: Final = (bool, int, float, str)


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
        constants = {}
        with suppress(SyntaxError):
            for statement in ast.parse(source).body if module in sys.modules else ():
                match statement:
                    case ast.Assign(targets=[ast.Name(id=name)], value=ast.Constant(value=value)):
                        constants[name] = value
        for name, value in constants.items():
            current = getattr(sys.modules[module], name, value)
            if isinstance(current, _SCALARS) and current != value:
                yield (
                    f"{module}.{name} is {current!r} here, but devices import {file} afresh, which "
                    f"sets {value!r}; set it inside the function, or pass it in hyperparams"
                )
