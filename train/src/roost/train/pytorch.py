"""PyTorch modules: all of ``state_dict()``, parameters and buffers, or all but what is frozen."""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
from roost.train.errors import NotAModel
from roost.train.files import Array, Tensors
from roost.train.model import Model
from roost.train.unchanged import ANOTHER, Faults

_COMPILED = "_orig_mod."
_ROUNDING = 1e-5
_COPY, _TRAINED = ".original_module.", ".modules_to_save."
_PARALLEL = ("DataParallel", "DistributedDataParallel")


class TorchModel(Model):
    """A module.

    Args:
        torch: The package, which the script has imported.
        module: The script's module.
        keep_frozen: Whether it is a model without its frozen parameters. Its buffers are all
            there: training changes running means also in a part that is frozen.
    """

    def __init__(self, torch: Any, module: Any, *, keep_frozen: bool = False) -> None:
        self._torch = torch
        self._keep_frozen = keep_frozen
        # The wrapped module has the same parameters, and names that other devices have as well.
        self._module = module.module if type(module).__name__ in _PARALLEL else module

    @property
    def module(self) -> Any:
        """The module itself."""
        return self._module

    def tensors(self) -> dict[str, Array]:
        """Return the tensors; types that NumPy lacks, such as BF16, as float32."""
        return {_plain(name): self._array(name, value) for name, value in self._state()}

    def load(self, tensors: Tensors) -> None:
        """Copy the numbers into the module, on whatever device it is."""
        names = {_plain(name): name for name, _ in self._state()}
        state = self._module.state_dict()
        for name, array in tensors.items():
            # PyTorch warns of arrays that are read-only.
            state[names[name]] = self._torch.from_numpy(np.require(array, requirements="W"))
        self._module.load_state_dict(state)

    @contextmanager
    def measured(self) -> Iterator[None]:
        """Put each part back into training or evaluation mode, as it was."""
        modes = [(part, part.training) for part in self._module.modules()]
        try:
            yield
        finally:
            for part, mode in modes:
                part.training = mode

    def fingerprint(self, ignored: Callable[[str], bool], known: str = "") -> str:
        """Return a digest of the frozen parameters, rounded to BF16, in which some devices compute.

        Models on disk have it in their metadata. Copies that nothing computes with are left out:
        peft keeps one of each part that it trains whole, such as a new head, drawn at random.
        """
        names = [_plain(name) for name, _ in self._module.named_parameters()]
        trained = {name.partition(_TRAINED)[0] for name in names if _TRAINED in name}
        unused = {name for name in names if name.partition(_COPY)[0] in trained and _COPY in name}
        new = self._digest(lambda name: name in unused or ignored(name))
        # Models of earlier versions were made with the copies.
        is_earlier = known and known != new and unused and known == self._digest(ignored)
        return known if is_earlier else new

    def _digest(self, ignored: Callable[[str], bool]) -> str:
        torch, digest = self._torch, hashlib.sha256()
        found = [
            (_plain(name), value.detach())
            for name, value in self._module.named_parameters()
            if self._stays(value) and not ignored(_plain(name))
        ]
        for name, value in found:
            plain = value.to(torch.bfloat16) if value.is_floating_point() else value
            digest.update(f"{name} {tuple(value.shape)}\n".encode())
            digest.update(plain.cpu().contiguous().reshape(-1).view(torch.uint8).numpy())
        return digest.hexdigest() if found else ""

    def frozen(self) -> set[str]:
        """Return the names of all frozen parameters, whether they travel or not."""
        parameters = self._module.named_parameters(remove_duplicate=False)
        return {_plain(name) for name, value in parameters if not value.requires_grad}

    def non_trainable(self) -> set[str]:
        """Return the names of all buffers and frozen parameters."""
        buffers = self._module.named_buffers(remove_duplicate=False)
        return {_plain(name) for name, _ in buffers} | self.frozen()

    def faults(self, idle: list[str], *, is_whole: bool) -> Faults:
        """Return those that have a gradient, which nobody used.

        Without one a part may be unused on purpose, and a bias before batch normalisation has one
        that is 0 but for rounding.
        """
        if is_whole:
            return idle, ANOTHER
        forgotten = [
            _plain(name)
            for name, value in self._module.named_parameters(remove_duplicate=False)
            if _plain(name) in idle and value.grad is not None
            if value.grad.abs().max() > _ROUNDING
        ]
        return forgotten, "they have gradients, so the optimizer may have been made without them"

    def tied(self) -> list[tuple[str, ...]]:
        """Return the names of each tensor that travels and has several.

        What only shares memory, such as views, counts as several tensors: on another device it may
        share nothing.
        """
        module = self._module
        same = {
            _plain(name): id(value)
            for named in (module.named_parameters, module.named_buffers)
            for name, value in named(remove_duplicate=False)
        }
        groups: dict[int, list[str]] = {}
        for name in map(_plain, dict(self._state())):
            if name in same:
                groups.setdefault(same[name], []).append(name)
        return [tuple(names) for names in groups.values() if len(names) > 1]

    def _stays(self, parameter: Any) -> bool:
        return self._keep_frozen and not parameter.requires_grad

    def _state(self) -> Iterator[tuple[str, Any]]:
        """Yield the tensors; a module may keep other things there."""
        # One that is used at two places has two names.
        parameters = self._module.named_parameters(remove_duplicate=False)
        stay = {name for name, value in parameters if self._stays(value)}
        for name, value in self._module.state_dict().items():
            if isinstance(value, self._torch.Tensor) and name not in stay:
                yield name, value

    def _array(self, name: str, value: Any) -> Array:
        torch = self._torch
        if torch.nn.parameter.is_lazy(value):
            raise NotAModel(
                f"tensor {_plain(name)!r} has no shape yet, as its layer is lazy: let the model "
                "compute a batch before the round, as in `model(x)`"
            )
        if value.is_complex():
            raise NotAModel(
                f"tensor {_plain(name)!r} holds complex numbers, which cannot be averaged: keep "
                "real and imaginary part in two tensors"
            )
        known = (torch.float16, torch.float32, torch.float64)
        if value.is_floating_point() and value.dtype not in known:
            value = value.float()
        array: Array = value.detach().cpu().contiguous().numpy()
        return array


def _plain(name: str) -> str:
    """Return a tensor's name without the mark of ``torch.compile``."""
    return name.replace(_COMPILED, "")
