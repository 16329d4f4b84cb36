"""A Python interpreter of the device, and the requirements that its packages leave unmet."""

import json
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from packaging.markers import default_environment
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from roost.projects.dependencies import Dependencies
from roost.projects.errors import ProjectError
from roost.projects.installed_packages import InstalledPackage, read_installed_packages
from roost.projects.manifest import is_roost_package

_TIMEOUT_S: Final = 120
_PROBE: Final = """
import json, platform, site, sys
folders = [site.getusersitepackages()] * bool(site.ENABLE_USER_SITE) + site.getsitepackages()
print(json.dumps([platform.python_version(), folders, sys.path[1:], [sys.prefix, sys.base_prefix]]))
"""


@dataclass(frozen=True, slots=True)
class Interpreter:
    """An interpreter that the owner chose, or the proplet's own.

    Attributes:
        path: The executable.
        version: The Python version, such as 3.11.2.
        site_folders: The folders in which its packages are installed.
        search_path: The folders from which it imports.
        prefixes: The folders of its environment and of its base installation.
    """

    path: str
    version: str
    site_folders: list[str]
    search_path: list[str]
    prefixes: list[str]

    @classmethod
    def inspect(cls, path: str) -> "Interpreter":
        """Describe an interpreter. Raise `ProjectError` if it cannot be run."""
        try:
            return cls(path, *json.loads(run_python(path, "-c", _PROBE).splitlines()[-1]))
        except (json.JSONDecodeError, IndexError):
            raise ProjectError(f"{path} is not a Python interpreter") from None

    @property
    def markers(self) -> dict[str, str]:
        """The values of the environment markers in requirements."""
        return {name: str(value) for name, value in default_environment().items()} | {
            "python_version": ".".join(self.version.split(".")[:2]),
            "python_full_version": self.version,
            "implementation_version": self.version,
        }


def run_python(path: str, *arguments: str | Path) -> str:
    """Run an interpreter and return its output. Raise `ProjectError` if it fails."""
    try:
        result = subprocess.run(  # noqa: S603 - the owner's interpreter
            [path, "-E", *arguments],
            cwd=Path(path).anchor,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_TIMEOUT_S,
            umask=0o022,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ProjectError(f"cannot run {path}: {error}") from None
    if result.returncode:
        raise ProjectError(f"{path} failed: {result.stderr.decode(errors='replace')[-300:]}")
    return result.stdout.decode(errors="replace")


def list_packages(folders: Iterable[str]) -> dict[str, InstalledPackage]:
    """Return the packages in some folders by name, without importing any. The first one wins."""
    packages: dict[str, InstalledPackage] = {}
    for package in read_installed_packages(folders):
        packages.setdefault(canonicalize_name(package.name), package)
    return packages


def find_linked_packages(folders: Iterable[str]) -> list[str]:
    """Return the paths that the packages in some folders link to.

    Spack links whole packages. With `--link-mode symlink`, uv links each file to its cache.
    """
    targets = set[Path]()
    for folder in map(Path, folders):
        for path in folder.glob("*"):
            metadata = path / "METADATA"
            if path.is_symlink():
                targets.add(path.resolve())
            elif metadata.is_symlink() and metadata.resolve().parent.name == path.name:
                targets.add(metadata.resolve().parents[1])
    return sorted(map(str, targets))


def find_unmet(
    dependencies: Dependencies, existing: Mapping[str, InstalledPackage], markers: Mapping[str, str]
) -> dict[str, str]:
    """Describe each direct or indirect requirement that is not met, by package name.

    Args:
        dependencies: The project's requirements and constraints.
        existing: The owner's packages. Version conflicts among them are common, and are accepted.
        markers: The values of the environment markers.
    """
    unmet, seen, limits = dict[str, str](), set[tuple[str, str]](), dict[str, SpecifierSet]()
    for limit in map(Requirement, dependencies.constraints):
        if not limit.marker or limit.marker.evaluate(dict(markers)):
            name = canonicalize_name(limit.name)
            limits[name] = limit.specifier & limits.get(name, "")
    pending = [("", "", text) for text in dependencies.requirements]
    while pending:
        parent, extra, text = pending.pop()
        requirement = Requirement(text)
        name, marker = canonicalize_name(requirement.name), requirement.marker
        if is_roost_package(name) or (marker and not marker.evaluate({**markers, "extra": extra})):
            continue
        is_among_owners = parent and name in existing
        versions = limits.get(name, SpecifierSet()) & (
            "" if is_among_owners else requirement.specifier
        )
        if (package := existing.get(name)) is None:
            unmet[name] = f"{name}{versions}"
        elif not versions or versions.contains(package.version, prereleases=True):
            for wanted in {(name, extra) for extra in ("", *requirement.extras)} - seen:
                seen.add(wanted)
                pending += [(*wanted, needed) for needed in package.requires]
        else:
            unmet[name] = f"{name}{versions} (it has {package.version})"
    return unmet
