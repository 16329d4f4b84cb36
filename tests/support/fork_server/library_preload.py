"""The imports that the forks of a server for training scripts inherit.

They exclude `roost.train`, because its import reads the task and changes the process.
"""

from importlib import import_module

#: The modules that `roost.train` imports in every script.
_COMMON = (
    "ast", "dataclasses", "hashlib", "importlib.abc", "importlib.metadata", "json", "logging",
    "msgpack", "numpy", "numpy.random", "pickle", "safetensors.numpy", "secrets", "subprocess",
)  # fmt: skip
#: The modules that each library imports later, or that the tests' scripts import from it.
_LATER = {
    "flax": ("flax.linen", "flax.nnx"),
    "numpy": (),
    "sklearn": ("sklearn.cluster", "sklearn.datasets", "sklearn.ensemble"),
    "torch": ("torch._dynamo",),
}


def preload_library(library: str) -> None:
    """Import a library without computing anything, which would start its threads."""
    for name in (*_COMMON, library, *_LATER[library]):
        import_module(name)
