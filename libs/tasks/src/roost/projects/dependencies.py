"""A project's requirements, constraints and private packages, as its manifest stores them.

Constraints and private packages are stored as requirements of a reserved extra. The manifest's
digest identifies an approval, so this form must not change.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Self

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

_CONSTRAINT: Final = 'extra == "constraint"'
_PRIVATE: Final = 'extra == "private"'


@dataclass(frozen=True)
class Dependencies:
    """The conditions that every device's packages must meet (PROJ-026).

    Attributes:
        requirements: The packages that the project needs.
        constraints: Version limits that apply only if something needs the package.
        private: The names of the packages that are installed only with the author's hashes.
    """

    requirements: tuple[str, ...] = ()
    constraints: tuple[str, ...] = ()
    private: tuple[str, ...] = ()

    def encode(self) -> tuple[str, ...]:
        """Return the manifest's `requirements`."""
        return (
            *self.requirements,
            *(_add_marker(text, _CONSTRAINT) for text in self.constraints),
            *(_add_marker(name, _PRIVATE) for name in self.private),
        )

    @classmethod
    def decode(cls, lines: Iterable[str]) -> Self:
        """Read the manifest's `requirements`."""
        requirements, constraints, private = [], [], []
        for line in lines:
            if line.endswith(f"; {_PRIVATE}"):
                private.append(package_name(line))
            elif line.endswith((f"; {_CONSTRAINT}", f" and {_CONSTRAINT}")):
                text = line.removesuffix(_CONSTRAINT).removesuffix("; ").removesuffix(" and ")
                constraints.append(str(Requirement(text)))
            else:
                requirements.append(str(Requirement(line)))
        return cls(tuple(requirements), tuple(constraints), tuple(private))


def package_name(requirement: str) -> str:
    """Return the normalized name of the package in a requirement."""
    return canonicalize_name(Requirement(requirement).name)


def _add_marker(requirement: str, marker: str) -> str:
    package, _, condition = requirement.partition("; ")
    return f"{package}; ({condition}) and {marker}" if condition else f"{package}; {marker}"
