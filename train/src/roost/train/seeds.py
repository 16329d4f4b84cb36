"""Random seeds that differ between rounds and devices, but repeat when a round is repeated."""

import random
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

import numpy as np

_FNV_OFFSET = 0xCBF29CE484222325
_FNV_PRIME = 0x100000001B3
_64_BITS = 2**64 - 1


def seed_of(round_id: str, participant: str) -> int:
    """Return the same seed as the training guest: the 64-bit FNV-1a hash of both ids."""
    value = _FNV_OFFSET
    for byte in f"{round_id}:{participant}".encode():
        value = ((value ^ byte) * _FNV_PRIME) & _64_BITS
    return value


def seed_all(seed: int) -> None:
    """Seed Python, NumPy and PyTorch, even if the script imports PyTorch later."""
    random.seed(seed)
    np.random.seed(seed % 2**32)  # noqa: NPY002 - scripts and scikit-learn draw from there
    if torch := sys.modules.get("torch"):
        # PyTorch formats the call stack for each idle kind of GPU, which takes a millisecond.
        limit, sys.tracebacklimit = vars(sys).get("tracebacklimit"), 0
        try:
            torch.manual_seed(seed)
        finally:
            del sys.tracebacklimit
            if limit is not None:
                sys.tracebacklimit = limit
    else:
        sys.meta_path[:] = [hook for hook in sys.meta_path if not isinstance(hook, _SeedOnImport)]
        sys.meta_path.insert(0, _SeedOnImport(seed))


class _SeedOnImport(MetaPathFinder):
    """An import hook that seeds PyTorch on import, to match rounds in which it is preloaded.

    Args:
        seed: The seed for ``torch.manual_seed``.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Find ``torch`` and seed it on load, since libraries may look it up without loading."""
        spec = PathFinder.find_spec(name, path, target) if name == "torch" else None
        if spec is None or spec.loader is None:
            return None
        load = spec.loader.exec_module

        def load_and_seed(module: ModuleType) -> None:
            load(module)
            module.manual_seed(self._seed)

        spec.loader.exec_module = load_and_seed  # type: ignore[method-assign]
        return spec
