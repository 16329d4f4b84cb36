"""Loading of a user's PyTorch module and its pretrained weights."""

import importlib.util
import re
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import torch
from numpy.typing import NDArray
from roost.chassis.user_errors import UsageError
from roost.modeling.torch_graph.export import copy_module
from safetensors.torch import load_file

_MODULE_NAME: Final = "_roost_user_model"
_STATE_KEYS: Final = ("model_state_dict", "state_dict", "model")
_WRAPPER_PREFIX: Final = re.compile(r"^(module\.|_orig_mod\.)+")  # DataParallel, torch.compile


@contextmanager
def open_module(source: torch.nn.Module | str, seed: int) -> Iterator[torch.nn.Module]:
    """Yield a copy of a module on the CPU, or the module that `FILE:NAME` defines.

    PyTorch's random generator is seeded inside the block, and restored after it.

    Raises:
        UsageError: If the source does not give a module.
    """
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        if isinstance(source, torch.nn.Module):
            with _user_code("cannot copy the module", ". Pass it as FILE.py:NAME instead"):
                module = copy_module(source)
            yield module.cpu()
            return
        file, _, name = str(source).rpartition(":")
        if not file.endswith(".py") or not name.isidentifier():
            raise UsageError(f"the module must be FILE.py:NAME, such as net.py:Net; got {source!r}")
        path = Path(file).expanduser().resolve()
        if not path.is_file():
            raise UsageError(f"there is no file {file}")
        sys.path.insert(0, str(path.parent))  # as for a script, so that it can import its neighbors
        try:
            yield _create_module(path, name).cpu()
        finally:
            sys.path.remove(str(path.parent))
            sys.modules.pop(_MODULE_NAME, None)


def _create_module(path: Path, name: str) -> torch.nn.Module:
    spec = importlib.util.spec_from_file_location(_MODULE_NAME, path)
    assert spec is not None
    assert spec.loader is not None
    sys.modules[_MODULE_NAME] = namespace = importlib.util.module_from_spec(spec)
    with _user_code(f"cannot import {path.name}"):
        spec.loader.exec_module(namespace)
    if not hasattr(namespace, name):
        raise UsageError(f"{path.name} does not define {name!r}")
    module = getattr(namespace, name)
    if callable(module) and not isinstance(module, torch.nn.Module):
        hint = ". If it needs arguments, name a function that returns the module instead"
        with _user_code(f"cannot call {name}()", hint):
            module = module()
    if not isinstance(module, torch.nn.Module):
        raise UsageError(f"{name} must give a torch.nn.Module, got {type(module).__name__}")
    return module


def select_output(module: torch.nn.Module, index: int) -> None:
    """Make a module return only one entry of the tuple, list or dict that it returns."""

    def select(_module: torch.nn.Module, _inputs: Any, output: Any) -> Any:
        values = list(output.values()) if isinstance(output, Mapping) else output
        values = values if isinstance(values, tuple | list) else [values]
        if not 0 <= index < len(values):
            raise IndexError(f"--output-index must be from 0 to {len(values) - 1}, got {index}")
        return values[index]

    module.register_forward_hook(select)


def check_forward_pass(module: torch.nn.Module, samples: NDArray[Any], hint: str = "") -> None:
    """Run the module on the example, which also initializes its lazy layers.

    Raises:
        UsageError: If that fails. The message ends with `hint`.
    """
    modes = [(part, part.training) for part in module.modules()]
    example = f"the example ({samples.dtype}, samples of shape {samples.shape[1:]})"
    with _user_code(f"the module cannot run {example}", hint), torch.no_grad():
        module.eval()(torch.tensor(samples))
    for part, mode in modes:
        part.training = mode


def load_weights(module: torch.nn.Module, path: Path) -> None:
    """Load a `state_dict` from a safetensors file or one written by `torch.save`.

    It may be nested in a training checkpoint, and come from a parallel or compiled module.

    Raises:
        UsageError: If the file cannot be read or does not match the module.
    """
    state: Mapping[Any, Any]
    with _user_code(f"cannot load the weights in {path}"):
        if path.suffix == ".safetensors":
            state = load_file(path)
        else:
            state = torch.load(path, map_location="cpu", weights_only=True)
        if not isinstance(state, Mapping):
            raise TypeError("expected a state_dict")
    own = module.state_dict()
    state = _find_state_dict(state, path)
    if own.keys().isdisjoint(state):
        state = {_WRAPPER_PREFIX.sub("", str(name)): value for name, value in state.items()}
    with _user_code(f"cannot load the weights in {path}"):
        result = module.load_state_dict(state, strict=False)
    loaded = {own[name].data_ptr() for name in state if name in own}  # includes tied weights
    missing = [name for name in result.missing_keys if own[name].data_ptr() not in loaded]
    if missing or result.unexpected_keys:
        problem = f"lacks {missing[0]!r}" if missing else f"has {result.unexpected_keys[0]!r}"
        raise UsageError(
            f"{path} does not match the module: it {problem}. To load only some weights, do so in "
            "a function that returns the module"
        )


def _find_state_dict(saved: Mapping[Any, Any], path: Path) -> Mapping[Any, Any]:
    """Return the `state_dict` in a training checkpoint, or `saved` if it contains none.

    Raises:
        UsageError: If there are several, and none has a conventional key.
    """
    keys = [
        key
        for key, value in saved.items()
        if isinstance(value, Mapping) and any(map(torch.is_tensor, value.values()))
    ]
    keys = [key for key in _STATE_KEYS if key in keys][:1] or keys
    if len(keys) > 1:
        raise UsageError(
            f"{path} has several state_dicts, under {', '.join(map(repr, keys))}. Load one in a "
            "function that returns the module"
        )
    state: Mapping[Any, Any] = saved[keys[0]] if keys else saved
    return state


@contextmanager
def _user_code(action: str, hint: str = "") -> Iterator[None]:
    """Report any exception as a usage error, with the last line of the user's code that ran."""
    try:
        yield
    except Exception as error:
        library = str(Path(torch.__file__).parent)
        frames = [
            f" at {Path(frame.filename).name}:{frame.lineno}"
            for frame in traceback.extract_tb(error.__traceback__)
            if not frame.filename.startswith((library, __file__, "<"))
        ]
        where = frames[-1] if frames else ""
        raise UsageError(f"{action}: {type(error).__name__}{where}: {error}{hint}") from error
