"""Choosing a project's wheels for this device, with uv and the owner's indexes (PROJ-024 ff.)."""

import re
import tempfile
import zipfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from packaging.markers import Marker
from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion, Version
from roost.projects.dependencies import Dependencies
from roost.projects.errors import MissingWheelsError, ProjectError
from roost.projects.installed_packages import InstalledPackage
from roost.projects.manifest import Pin, ProjectManifest, is_roost_package
from roost.projects.resolution import (
    PYTHON_MINORS,
    find_source_only,
    is_unsatisfiable,
    parse_pins,
    resolve,
)
from roost.proplet.runtimes.project.interpreter import Interpreter
from roost.proplet.runtimes.project.wheel_folder import WheelFolder

_HARDWARE_SPECIFIC: Final = re.compile(r"torch(vision|audio)?|jaxlib|tensorflow")
_STUB: Final = re.compile(r"^[\w.-]+ @ file:.*(\n +--hash.*)*", re.MULTILINE)
_WORD: Final = re.compile(r"[a-z0-9][a-z0-9-]*")


def is_owners_build(name: str, package: InstalledPackage) -> bool:
    """Return whether an existing package may be built for this hardware, so must never be hidden.

    The builds of conda and of some vendors have no local version such as `+cu126`.
    """
    return "+" in package.version or _HARDWARE_SPECIFIC.fullmatch(name) is not None


def select_pins(manifest: ProjectManifest, python: Interpreter) -> dict[str, Pin]:
    """Return the author's pins that apply to an interpreter, by name."""
    markers = python.markers
    return {p.name: p for p in manifest.pins if not p.marker or Marker(p.marker).evaluate(markers)}


class Planner:
    """The resolution of one project's dependencies. Only `build_wheels` runs a package's code."""

    def __init__(
        self,
        manifest: ProjectManifest,
        python: Interpreter,
        existing: Mapping[str, InstalledPackage],
        indexes: Sequence[str],
        folder: WheelFolder,
    ) -> None:
        """Prepare to plan for an interpreter, its packages, and the owner's indexes by priority."""
        self._declared = Dependencies.decode(manifest.requirements)
        self._pins = select_pins(manifest, python)
        self._python, self._existing, self._indexes = python, existing, indexes
        self._folder = folder
        self._source_only = set(self._declared.private) - {pin.name for pin in manifest.pins}

    def build_wheels(self, names: Collection[str]) -> None:
        """Build the required versions of the packages that the owner named into the wheel folder.

        Raises:
            ProjectError: If there is no solution, or a build fails.
        """
        if private := set(names) & set(self._declared.private) - self._source_only:
            raise ProjectError(f"cannot build a private package; {self._advise((), private)}")
        with tempfile.TemporaryDirectory(prefix="roost-") as scratch:
            for package in self._relax(Path(scratch), names):
                if package.name in names:
                    self._folder.build(package, self._python.path, self._indexes, Path(scratch))

    def choose_wheels(self) -> list[Pin]:
        """Return the packages to install.

        Raises:
            ProjectError: If there is no solution, or it has a namesake of an author's package.
        """
        # The cache is temporary, so that an unapproved project leaves nothing on the disk.
        with tempfile.TemporaryDirectory(prefix="roost-") as name:
            return [self._verify(wheel, Path(name)) for wheel in self._relax(Path(name))]

    def _relax(self, scratch: Path, buildable: Collection[str] = ()) -> tuple[Pin, ...]:
        """Resolve, giving up the author's versions and then the owner's only as uv objects."""
        private = set(self._declared.private)
        builds = {name for name, p in self._existing.items() if is_owners_build(name, p)}
        # An installed package has no hash, so it could be a private package's namesake.
        retained = self._existing.keys() - ((private & self._pins.keys()) - builds)
        pinned = self._pins.keys() - retained
        stored = {name for name, _ in self._folder.list_wheels().values()}
        while True:
            try:
                return self._resolve(retained, pinned, buildable, scratch)
            except ProjectError as error:
                if not is_unsatisfiable(error):
                    raise
                named = set(_WORD.findall(str(error)))
                unbuilt = find_source_only(error) - set(buildable)
                absent = self._source_only - retained - stored - set(buildable)
                if missing := (unbuilt & self._source_only) | (named & absent):
                    raise MissingWheelsError({*missing, *absent, *buildable}) from None
                if conflicting := (named & pinned) - private:
                    pinned -= conflicting
                elif conflicting := (named & retained) - builds - private:
                    retained -= conflicting
                    pinned = self._pins.keys() - retained
                elif buildable and unbuilt - private:  # The author could not see this dependency.
                    raise MissingWheelsError({*buildable, *(unbuilt - private)}) from None
                else:
                    advice = self._advise(named & builds, named & private)
                    raise ProjectError(f"{advice}. {error}") from None

    def _advise(self, builds: Collection[str], private: Collection[str]) -> str:
        if builds:
            names = ", ".join(f"{name} {self._existing[name].version}" for name in sorted(builds))
            return f"the project cannot use your {names}; upgrade that, or use --python none"
        if private:
            return f"add the author's index for {', '.join(sorted(private))} with --index"
        return f"found no wheels for Python {self._python.version}; try another --index or --python"

    def _resolve(
        self, retained: set[str], pinned: set[str], buildable: Collection[str], scratch: Path
    ) -> tuple[Pin, ...]:
        # `==2.0` also matches the owner's build `2.0+cpu`, which a mere preference would not.
        versions = (f"{name}=={Version(self._pins[name].version).public}" for name in pinned)
        stubs = _write_stubs({name: self._existing[name] for name in retained}, scratch)
        preferred = [(pin.name, pin.version) for pin in self._pins.values()]
        preferred += [w for w in self._folder.list_wheels().values() if w[0] not in self._pins]
        output = resolve(
            self._declared.requirements,
            "--python", self._python.path, "--cache-dir", scratch / "cache",
            *self._folder.uv_options, *(f"--no-binary={name}" for name in buildable),
            indexes=self._indexes,
            constraints=[*self._declared.constraints, *sorted(versions), *sorted(stubs)],
            preferred=map("==".join, preferred),
        )  # fmt: skip
        return parse_pins(_STUB.sub("", output))

    def _verify(self, wheel: Pin, scratch: Path) -> Pin:
        """Return a package with its acceptable hashes, unless it may be a stranger's namesake."""
        pin, is_private = self._pins.get(wheel.name), wheel.name in self._declared.private
        stored = self._folder.find_hashes(wheel.name, wheel.version)
        if stored and not (pin and is_private):
            hashes = stored | (set(wheel.hashes) & set(pin.hashes if pin else ()))
            return wheel.model_copy(update={"hashes": tuple(sorted(hashes))})
        if pin is None:
            if is_private:
                raise MissingWheelsError([wheel.name])
            return wheel
        if shared := sorted(set(wheel.hashes) & set(pin.hashes)):
            return wheel.model_copy(update={"hashes": tuple(shared)})
        own, authors = Version(wheel.version), Version(pin.version)
        # PyPI accepts no local versions, so another build comes from an index of the owner's.
        is_other_build = own.local not in (None, authors.local) and own.public == authors.public
        if is_other_build and (authors.local or not is_private):
            return wheel
        if not is_private and self._has_authors_file(pin, scratch):
            return wheel
        raise ProjectError(
            f"Hash mismatch: your index offers {wheel.name} {wheel.version}, but not the author's "
            f"files of {pin.name}=={pin.version}, so it may be another package. Add the author's "
            "index with --index, before the others"
        )

    def _has_authors_file(self, pin: Pin, scratch: Path) -> bool:
        """Return whether the default index has a pinned file, for any platform and Python."""
        for minor in PYTHON_MINORS:
            try:
                output = resolve(
                    [f"{pin.name}=={pin.version}"], "--no-deps", "--universal",
                    "--python", self._python.path, "--python-version", f"3.{minor}",
                    "--cache-dir", scratch / "cache",
                    indexes=self._indexes[-1:],
                )  # fmt: skip
            except ProjectError as error:
                if not is_unsatisfiable(error):
                    raise
            else:
                return any(digest in output for digest in pin.hashes)
        return False


def _write_stubs(packages: Mapping[str, InstalledPackage], scratch: Path) -> Iterator[str]:
    """Present installed packages to uv as wheels without code, and yield a constraint for each."""
    folder = Path(tempfile.mkdtemp(dir=scratch))
    for name, package in packages.items():
        if is_roost_package(name):
            continue
        with suppress(InvalidVersion):
            stem = f"{name.replace('-', '_')}-{Version(package.version)}"
            metadata = [
                f"Metadata-Version: 2.1\nName: {name}\nVersion: {package.version}",
                *(f"Provides-Extra: {extra}" for extra in package.extras),
                *(f"Requires-Dist: {text}" for text in _list_requirements(package, packages)),
            ]
            file = folder / f"{stem}-py3-none-any.whl"
            with zipfile.ZipFile(file, "w") as archive:
                archive.writestr(f"{stem}.dist-info/METADATA", "\n".join(metadata))
                archive.writestr(f"{stem}.dist-info/RECORD", "")
            yield f"{name} @ {file.as_uri()}"


def _list_requirements(package: InstalledPackage, retained: Collection[str]) -> Iterator[str]:
    """Yield a package's requirements, accepting version conflicts among the owner's packages."""
    for text in package.requires:
        with suppress(InvalidRequirement):
            requirement = Requirement(text)
            requirement.url = None
            if canonicalize_name(requirement.name) in retained:
                requirement.specifier = SpecifierSet()
            if not is_roost_package(requirement.name):
                yield str(requirement)
