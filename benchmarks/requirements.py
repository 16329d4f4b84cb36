"""The packages that benchmarks need beyond the development environment.

They are checked before any section starts, because a section records nothing if it fails halfway.
A section installs the peers that it runs in environments of their own, so those are not listed.
"""

from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from typing import Final

INSTALL_COMMANDS: Final = {
    "torch": "make torch",
    "lightning": "make frameworks",
    "opacus": "make torch",
    "transformers": "make frameworks",
}
"""The command that installs each optional package."""
PACKAGES: Final = {
    "backbone": ("torch", "transformers"),
    "flower": ("torch",),
    "large-checkpoints": ("torch",),
    "large-sizes": ("torch",),
    "networks": ("torch",),
    "privacy": ("torch", "opacus"),
    "simulation": ("torch", "lightning"),
    "sweeps": ("torch",),
    "training": ("torch",),
    "usecases": ("torch",),
}
"""The optional packages that each section imports."""


def describe_missing_packages(topics: Iterable[str]) -> Iterator[str]:
    """Yield a message with the fix for each package that a section needs and this Python lacks."""
    for topic in topics:
        for package in PACKAGES.get(topic, ()):
            if find_spec(package) is None:
                yield f"{topic} needs the package {package}; run `{INSTALL_COMMANDS[package]}`"
