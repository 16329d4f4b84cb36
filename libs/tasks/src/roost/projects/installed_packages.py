"""The packages that are installed in a Python environment, listed without importing any."""

import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from importlib.metadata import Distribution, distributions
from typing import Final

_FIELD: Final = re.compile(
    r"\n(name|version|requires-dist|provides-extra):[ \t]*(.*(?:\n[ \t].*)*)", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class InstalledPackage:
    """The metadata of an installed package that dependency resolution needs.

    Attributes:
        name: The name as the package spells it.
        version: The version, or an empty string if the metadata has none.
        requires: The requirements, with their markers.
        extras: The names of the optional features.
        distribution: The source of all other metadata and of the package's files.
    """

    name: str
    version: str
    requires: tuple[str, ...]
    extras: tuple[str, ...]
    distribution: Distribution


def read_installed_packages(folders: Iterable[str] | None = None) -> Iterator[InstalledPackage]:
    """Yield the named packages in some folders, or on this process's import path for None.

    Each attribute of a `Distribution` parses the whole metadata file again, including the README.
    That is slow for hundreds of packages, so this function extracts the four fields in one pass.
    """
    for found in distributions(path=list(sys.path if folders is None else folders)):
        # An `.egg-info` is a folder with PKG-INFO, or is itself the metadata file.
        text = found.read_text("METADATA") or found.read_text("PKG-INFO") or found.read_text("")
        fields = defaultdict[str, list[str]](list)
        for field, value in _FIELD.findall("\n" + (text or "").partition("\n\n")[0]):
            fields[field.lower()].append(value)
        if not fields["name"]:
            continue
        is_egg = found.read_text("requires.txt") is not None
        yield InstalledPackage(
            name=fields["name"][0],
            version=next(iter(fields["version"]), ""),
            requires=tuple((found.requires or ()) if is_egg else fields["requires-dist"]),
            extras=tuple(fields["provides-extra"]),
            distribution=found,
        )
