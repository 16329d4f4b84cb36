"""Random seeds that differ between rounds and devices, but repeat when a round is repeated."""

import hashlib
import random
import struct
import sys
from collections.abc import Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

import numpy as np
from numpy.typing import NDArray

_FNV_OFFSET = 0xCBF29CE484222325
_FNV_PRIME = 0x100000001B3
_64_BITS = 2**64 - 1
_STATE_WORDS = 624
"""The number of 32-bit words in a Mersenne Twister, which all three libraries use."""
_TORCH_HEADER = struct.Struct("=QiiQ")
"""The fields before the words in PyTorch's state: seed, words left, is seeded, next word."""

Seed = int | bytes
"""A public number, or a secret from which a generator's whole state is filled."""


def seed_of(round_id: str, participant: str) -> int:
    """Return the same seed as the training guest: the 64-bit FNV-1a hash of both ids."""
    value = _FNV_OFFSET
    for byte in f"{round_id}:{participant}".encode():
        value = ((value ^ byte) * _FNV_PRIME) & _64_BITS
    return value


def seed_all(seed: Seed) -> None:
    """Seed Python, NumPy and PyTorch, even if the script imports PyTorch later."""
    if isinstance(seed, int):
        random.seed(seed)
        np.random.seed(seed % 2**32)  # noqa: NPY002 - scripts and scikit-learn draw from there
    else:
        random.seed(int.from_bytes(_expand(seed, "python").tobytes()))
        np.random.seed(_expand(seed, "numpy"))  # noqa: NPY002
    if torch := sys.modules.get("torch"):
        # PyTorch formats the call stack for each idle kind of GPU, which takes a millisecond.
        limit, sys.tracebacklimit = vars(sys).get("tracebacklimit"), 0
        try:
            _seed_torch(torch, seed)
        finally:
            del sys.tracebacklimit
            if limit is not None:
                sys.tracebacklimit = limit
    else:
        sys.meta_path[:] = [hook for hook in sys.meta_path if not isinstance(hook, _SeedOnImport)]
        sys.meta_path.insert(0, _SeedOnImport(seed))


def _expand(secret: bytes, purpose: str) -> NDArray[np.uint32]:
    """Return the words of one generator's state, which reveal nothing about another's."""
    stream = hashlib.shake_256(secret + purpose.encode()).digest(4 * _STATE_WORDS)
    return np.frombuffer(stream, "<u4").astype(np.uint32)


def _seed_torch(torch: ModuleType, seed: Seed) -> None:
    """Seed PyTorch. `manual_seed` gives a GPU 64 bits, but the CPU only 32."""
    if isinstance(seed, int):
        torch.manual_seed(seed)
        return
    number = int.from_bytes(_expand(seed, "torch").tobytes()[:8]) >> 1
    torch.manual_seed(number)
    state = torch.get_rng_state()
    content, start = bytearray(state.tolist()), _TORCH_HEADER.size
    # The layout is undocumented, so change only a state that holds the seed where expected.
    if struct.unpack_from("=Q", content, start)[0] == number % 2**32:
        words = _expand(seed, "torch cpu").astype(np.uint64).tobytes()
        content[start : start + len(words)] = words
        torch.set_rng_state(state.new_tensor(list(content)))


class _SeedOnImport(MetaPathFinder):
    """An import hook that seeds PyTorch on import, to match rounds in which it is preloaded.

    Args:
        seed: The seed.
    """

    def __init__(self, seed: Seed) -> None:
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
            _seed_torch(module, self._seed)

        spec.loader.exec_module = load_and_seed  # type: ignore[method-assign]
        return spec
