"""The stored plan of the packages that a project gets on one device (PROJ-024)."""

import hashlib
from typing import Final

from pydantic import BaseModel, ConfigDict

_SHOWN_DIGITS: Final = 32


class PlannedPackage(BaseModel):
    """A package to install.

    Attributes:
        name: Its normalized name.
        version: Its version, including the build.
        hashes: The SHA-256 of each acceptable file.
        remark: How it differs from the author's or the owner's package; empty if it does not.
    """

    model_config = ConfigDict(frozen=True)

    name: str
    version: str
    hashes: tuple[str, ...]
    remark: str = ""

    @property
    def requirement(self) -> str:
        """Its line in a requirements file."""
        return " --hash=sha256:".join([f"{self.name}=={self.version}", *self.hashes])

    def __str__(self) -> str:
        """Return its line in a review."""
        hashes = hashlib.sha256("".join(self.hashes).encode()).hexdigest()[:_SHOWN_DIGITS]
        return f"installs {self.name}=={self.version} (hashes {hashes}) {self.remark}".strip()


class PackagePlan(BaseModel):
    """The packages of a project's environment.

    Attributes:
        inputs: A digest of the dependencies, interpreter, existing packages and indexes.
        folder: The name of the environment's folder.
        python: The Python version.
        packages: The packages to install.
        existing: The owner's versions of the packages that the project names or pins.
    """

    model_config = ConfigDict(frozen=True)

    inputs: str
    folder: str
    python: str
    packages: tuple[PlannedPackage, ...] = ()
    existing: dict[str, str] = {}

    @property
    def requirements(self) -> list[str]:
        """The plan as the lines of a requirements file."""
        existing = (f"{name}=={version}" for name, version in self.existing.items())
        return [*(package.requirement for package in self.packages), *existing]

    @property
    def digest(self) -> str:
        """The SHA-256 of `requirements`, by which provenance names the plan."""
        return hashlib.sha256("\n".join(self.requirements).encode()).hexdigest()

    def describe(self) -> list[str]:
        """Return one line for each package."""
        existing = (f"uses your {name} {version}" for name, version in self.existing.items())
        return [*map(str, self.packages), *existing]
