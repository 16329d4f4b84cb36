"""The manifest of a bundle: everything besides its files that decides what runs (PROJ-001)."""

import json
import re
from typing import Annotated, Final, Literal

from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, StringConstraints
from roost.projects.arguments import Arguments
from roost.projects.attachments import Attachments
from roost.wire.ids import Id

NAME_PATTERN: Final = r"^[A-Za-z0-9][A-Za-z0-9-]{0,31}$"
_Line = Annotated[str, StringConstraints(pattern=r"^[ -~]*$", max_length=4096)]
_Hash = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]


def is_roost_package(name: str) -> bool:
    """Return whether a package name looks like Roost's. On an index, it is someone else's."""
    return re.fullmatch(r"roost(-.*)?", canonicalize_name(name)) is not None


def _check_package(name: str) -> str:
    if is_roost_package(name):
        raise ValueError(f"the package {name} is never installed from an index; remove it")
    return canonicalize_name(name, validate=True)


def check_requirement(text: str) -> str:
    """Return a requirement unchanged. Raise `ValueError` unless it names a package on an index."""
    requirement = Requirement(text)
    if requirement.url or requirement.name.endswith((".whl", ".zip", ".tar.gz")):
        raise ValueError("devices install only from their owner's index, not from a URL or a file")
    _check_package(requirement.name)
    return text


class _Strict(BaseModel):
    # An unknown field could change what runs without appearing in a review.
    model_config = ConfigDict(frozen=True, extra="forbid")


class Pin(_Strict):
    """One version of a package, with the SHA-256 of each of its files for all platforms."""

    name: Annotated[_Line, AfterValidator(_check_package)]
    version: Annotated[_Line, AfterValidator(lambda text: str(Version(text)))]
    marker: Annotated[_Line, AfterValidator(lambda text: Marker(text) and text)] | None = None
    hashes: tuple[_Hash, ...] = Field(min_length=1, max_length=2000)


class ProjectManifest(_Strict):
    """The description of a project.

    Attributes:
        v: The version of the format.
        name: The name that all versions of the project share.
        entry: The path of the script to run.
        launcher: A Roost library that runs the script and stays loaded between tasks, or None.
            The device provides its own copy.
        python: The Python versions that the project supports; empty for all.
        requirements: The dependencies that the author declared, as `Dependencies` encodes them.
        pins: The packages that satisfy them, including indirect dependencies.
        datasets: The mounts that its tasks may read.
        network: Whether it requests network access.
        gpu: Whether it requests the GPUs.
        arguments: The script's arguments, or None for the task's (under a launcher, for none).
        attachments: The large files that it needs, or None.
    """

    v: Literal[1] = 1
    name: Annotated[str, StringConstraints(pattern=NAME_PATTERN)]
    entry: str
    launcher: Annotated[str, StringConstraints(pattern=r"^roost\.[a-z]{1,32}$")] | None = None
    python: Annotated[_Line, AfterValidator(lambda text: str(SpecifierSet(text)))] = ""
    requirements: tuple[Annotated[_Line, AfterValidator(check_requirement)], ...] = Field(
        default=(), max_length=1000
    )
    pins: tuple[Pin, ...] = Field(default=(), max_length=1000)
    datasets: tuple[Id, ...] = Field(default=(), max_length=16)
    network: bool = False
    gpu: bool = False
    arguments: Arguments | None = None
    attachments: Attachments | None = None

    def encode(self) -> bytes:
        """Return the JSON. Unused newer fields are omitted, so that earlier approvals hold."""
        unused = {name for name in ("arguments", "attachments") if getattr(self, name) is None}
        return json.dumps(self.model_dump(mode="json", exclude=unused), sort_keys=True).encode()
