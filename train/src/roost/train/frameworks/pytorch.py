"""Support for PyTorch modules: all of ``state_dict()``, optionally without frozen parameters."""

import hashlib
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any

from roost.train.diagnostics.unchanged_parameters import OTHER_MODEL_HINT, UnchangedDiagnosis
from roost.train.errors import InvalidModelError
from roost.train.frameworks.hugging_face import config_metadata, match_checkpoint_names
from roost.train.frameworks.model import StreamingModel
from roost.train.frameworks.peft_adapters import file_names_metadata, match_adapter_names
from roost.train.frameworks.torch_tensors import TorchTensor, to_torch
from roost.train.weights.tensors import Tensor, Views

_COMPILED = "_orig_mod."
_ROUNDING = 1e-5
_COPY, _TRAINED = ".original_module.", ".modules_to_save."
_QUANTIZED = ("Params4bit", "Int8Params")
_QUANTIZED_ENTRY = re.compile(r"\b(weight(\..+|_format)?|SCB)$")
_SHARDED = ("DTensor", "ShardedTensor")
_PARALLEL = ("DataParallel", "DistributedDataParallel")


class TorchModel(StreamingModel):
    """The ``Model`` adapter for a PyTorch module.

    Args:
        torch: The ``torch`` package, which the script has imported.
        module: The script's module.
        keep_frozen: Whether to omit the frozen parameters. Buffers are always included, because
            training updates running statistics even in frozen layers.
    """

    def __init__(self, torch: Any, module: Any, *, keep_frozen: bool = False) -> None:
        self._torch = torch
        self._keep_frozen = keep_frozen
        # Unwrap it: the inner module has the same parameters, under names that other devices share.
        self._module = _without_parallel_wrappers(module)

    @property
    def module(self) -> Any:
        """The underlying module."""
        return self._module

    def views(self) -> dict[str, Tensor]:
        """Return views of the tensors in ``state_dict()``."""
        return {
            _strip_compile_prefix(name): self._view(name, value) for name, value in self._state()
        }

    def assign(self, tensors: Views) -> None:
        """Copy the tensors into the module, on whichever PyTorch device it is."""
        module = self._module
        state = module.state_dict()
        names = {_strip_compile_prefix(name): name for name in state}
        addresses = set(map(_address, (*module.parameters(), *module.buffers()))) - {0}
        for name, tensor in tensors.items():
            value = state[names[name]]
            if _address(value) in addresses and tuple(value.shape) == tensor.shape:
                TorchTensor(value).assign(tensor)
            else:  # the module computes this entry, so only its own code can load it
                state[names[name]] = to_torch(tensor.to_array())
        # This runs the module's hooks. PyTorch skips the copy of a tensor onto itself.
        quantized = self._quantized_entries(state)
        for name in quantized:
            del state[name]
        module.load_state_dict(state, strict=not quantized)

    def match_names(self, stored: Collection[str]) -> dict[str, str | None]:
        """Match the names of a Hugging Face checkpoint, as ``from_pretrained`` does."""
        own = set(map(_strip_compile_prefix, self._module.state_dict()))
        matches = match_checkpoint_names(self._module, own, stored)
        # Stored: 0.2.0
        # Earlier releases exchanged the scales of 8-bit weights, which never change.
        matches |= {name: None for name in self._quantized_entries(stored) if name.endswith(".SCB")}
        if hasattr(self._module, "peft_config"):
            matches |= match_adapter_names(self._module, self._all_tensors(), stored)
        return matches

    def metadata(self, *, is_complete: bool) -> dict[str, str]:
        """Return the configuration files of a Hugging Face module."""
        has_local = any(map(self._is_device_local, self._module.parameters()))
        metadata = config_metadata(self._module, is_complete=is_complete and not has_local)
        if hasattr(self._module, "peft_config"):
            floats = (name for name, value in self._state() if value.is_floating_point())
            sent = set(map(_strip_compile_prefix, floats if is_complete else ()))
            metadata |= file_names_metadata(self._module, self._all_tensors(), sent)
        return metadata

    @contextmanager
    def evaluation_context(self) -> Iterator[None]:
        """Restore each submodule's training or evaluation mode on exit."""
        modes = [(submodule, submodule.training) for submodule in self._module.modules()]
        try:
            yield
        finally:
            for submodule, mode in modes:
                submodule.training = mode

    def fingerprint(self, ignored: Callable[[str], bool], known: str = "") -> str:
        """Return a digest of the frozen parameters, rounded to BF16 since some devices use it.

        Stored models have this digest in their metadata. Unused copies are excluded: peft retains
        one of each module that it trains in full, such as a randomly initialized head.
        """
        names = [_strip_compile_prefix(name) for name, _ in self._module.named_parameters()]
        trained = {name.partition(_TRAINED)[0] for name in names if _TRAINED in name}
        unused = {name for name in names if name.partition(_COPY)[0] in trained and _COPY in name}
        current = self._digest(lambda name: name in unused or ignored(name))
        # Stored: 0.1.0
        # Earlier releases included the copies in the digest.
        is_earlier = known and known != current and unused and known == self._digest(ignored)
        return known if is_earlier else current

    def _digest(self, ignored: Callable[[str], bool]) -> str:
        torch, digest = self._torch, hashlib.sha256()
        frozen = [
            (_strip_compile_prefix(name), value.detach())
            for name, value in self._module.named_parameters()
            if self._is_device_local(value) and not ignored(_strip_compile_prefix(name))
        ]
        for name, value in frozen:
            rounded = value.to(torch.bfloat16) if value.is_floating_point() else value
            digest.update(f"{name} {tuple(value.shape)}\n".encode())
            digest.update(rounded.cpu().contiguous().reshape(-1).view(torch.uint8).numpy())
            del rounded  # hold one copy at a time
        return digest.hexdigest() if frozen else ""

    def frozen(self) -> set[str]:
        """Return the names of all frozen parameters, whether or not they are sent."""
        parameters = self._module.named_parameters(remove_duplicate=False)
        return {
            _strip_compile_prefix(name) for name, value in parameters if not value.requires_grad
        }

    def non_trainable(self) -> set[str]:
        """Return the names of all buffers and frozen parameters."""
        buffers = self._module.named_buffers(remove_duplicate=False)
        return {_strip_compile_prefix(name) for name, _ in buffers} | self.frozen()

    def diagnose_unchanged(self, idle: list[str], *, is_whole: bool) -> UnchangedDiagnosis:
        """Return the unchanged parameters that have a gradient, or all if nothing changed.

        A parameter without a gradient may be unused on purpose. A bias before batch normalization
        has a gradient that is zero except for rounding.
        """
        if is_whole:
            return idle, OTHER_MODEL_HINT
        forgotten = [
            _strip_compile_prefix(name)
            for name, value in self._module.named_parameters(remove_duplicate=False)
            if _strip_compile_prefix(name) in idle and value.grad is not None
            if value.grad.max() > _ROUNDING or value.grad.min() < -_ROUNDING
        ]
        return forgotten, "they have gradients, so the optimizer may have been created without them"

    def tied(self) -> list[tuple[str, ...]]:
        """Return the names of each tied tensor that is sent.

        Tensors that only share memory, such as views, count as separate, because they may not share
        it on another device.
        """
        module = self._module
        tensor_ids = {
            _strip_compile_prefix(name): id(value)
            for named in (module.named_parameters, module.named_buffers)
            for name, value in named(remove_duplicate=False)
        }
        groups: dict[int, list[str]] = {}
        for name in map(_strip_compile_prefix, dict(self._state())):
            if name in tensor_ids:
                groups.setdefault(tensor_ids[name], []).append(name)
        return [tuple(names) for names in groups.values() if len(names) > 1]

    def _is_device_local(self, parameter: Any) -> bool:
        return self._keep_frozen and not parameter.requires_grad

    def _all_tensors(self) -> dict[str, Any]:
        return {
            _strip_compile_prefix(name): value
            for name, value in self._module.state_dict().items()
            if isinstance(value, self._torch.Tensor)
        }

    def _quantized_entries(self, names: Collection[str]) -> set[str]:
        """Return the names that belong to bitsandbytes weights: values, scales and formats."""
        layers = {
            name.removesuffix("weight")
            for name, value in self._module.named_parameters(remove_duplicate=False)
            if type(value).__name__ in _QUANTIZED and not value.requires_grad
        }
        return {name for name in names if layers and _QUANTIZED_ENTRY.sub("", name) in layers}

    def _state(self) -> Iterator[tuple[str, Any]]:
        """Yield the tensors to exchange from ``state_dict()``, skipping other values."""
        # A parameter that is used in two places has two names.
        parameters = self._module.named_parameters(remove_duplicate=False)
        local = {name for name, value in parameters if self._is_device_local(value)}
        state = self._module.state_dict()
        local |= self._quantized_entries(state)
        for name, value in state.items():
            if isinstance(value, self._torch.Tensor) and name not in local:
                yield name, value

    def _view(self, name: str, value: Any) -> Tensor:
        torch = self._torch
        if torch.nn.parameter.is_lazy(value):
            raise InvalidModelError(
                f"tensor {_strip_compile_prefix(name)!r} belongs to an uninitialized lazy layer; "
                "run a forward pass before the round, as in `model(x)`"
            )
        if type(value).__name__ in _SHARDED:
            raise InvalidModelError(
                f"tensor {_strip_compile_prefix(name)!r} is sharded across processes (FSDP or "
                "tensor parallelism), which is not supported; pass an unsharded model to the round"
            )
        if value.is_complex():
            raise InvalidModelError(
                f"cannot average the complex tensor {_strip_compile_prefix(name)!r}; store its "
                "real and imaginary parts in two tensors"
            )
        return TorchTensor(value)


def _without_parallel_wrappers(module: Any) -> Any:
    """Return the module inside data-parallel wrappers, which may themselves be compiled."""
    inner = getattr(module, "_orig_mod", module)
    is_wrapper = type(inner).__name__ in _PARALLEL
    return _without_parallel_wrappers(inner.module) if is_wrapper else module


def _address(value: Any) -> int:
    """Return the address of a tensor's values; 0 if it has no plain storage, as when sparse."""
    try:
        return int(value.data_ptr())
    except RuntimeError:
        return 0


def _strip_compile_prefix(name: str) -> str:
    """Return a tensor's name without the prefix that ``torch.compile`` adds."""
    return name.replace(_COMPILED, "")
