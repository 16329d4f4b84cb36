"""`roost.lock`: a project's dependencies, pinned by hash for every platform (PROJ-005)."""

import hashlib
import os
import re
import sys
import tempfile
from collections.abc import Iterator, Sequence
from importlib.metadata import distributions
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from roost.chassis.files import write_atomic
from roost.client.projects.requirements import PROVIDED_PACKAGES, TRAIN_REQUIREMENTS
from roost.client.projects.selection import LOCK_FILE, read_lines
from roost.client.state.service_faults import Notify
from roost.projects.errors import ProjectError
from roost.projects.manifest import Pin
from roost.projects.uv import run_uv_pip

_PIN: Final = re.compile(r"([\w.-]+)==([^\s;]+)(?:\s*;\s*(.+))?")
_UV_LOCK_ENTRY: Final = re.compile(r'^name = "(.+)"\nversion = "(.+)"$', re.MULTILINE)
_PLAIN_PIN: Final = re.compile(r"[A-Za-z0-9]([\w.-]*[A-Za-z0-9])?==\d+(\.\d+)*(\.post\d+)?")
_NO_WHEELS: Final = "no usable wheels"
"""The words with which uv reports a package that has only a source distribution."""
_PYTHONS: Final = [f"3.{minor}.{patch}" for minor in range(11, 30) for patch in range(30)]


def lock_dependencies(
    folder: Path, requirements: Sequence[str], python: str, note: Notify
) -> tuple[Pin, ...]:
    """Return a project's pins. The index is consulted only if the requirements have changed.

    Args:
        folder: The project's folder, which receives the lock file.
        requirements: The declared requirements.
        python: The supported Python versions, as a specifier.
        note: Receives a note if the lock file is written, or differs from the author's versions.

    Raises:
        ProjectError: If the requirements cannot be met with wheels, or the lock file is invalid.
        OSError: If the lock file cannot be written.
    """
    if not requirements:
        return ()
    file = folder / LOCK_FILE
    inputs = hashlib.sha256("\n".join([python, *requirements]).encode()).hexdigest()[:16]
    header = f"# Written by Roost for the requirements {inputs}. Delete it to resolve them again."
    lines = read_lines(file) if file.exists() else []
    pins, used = _parse("\n".join(lines)), _used_versions(folder)
    if lines[:1] != [header]:
        note(f"pinning the dependencies in {file}")
        pinned = {pin.name for pin in pins}
        preferred = (f"{name}=={version}" for name, version in used if name not in pinned)
        try:
            text = _resolve(requirements, python, "\n".join([*lines, *preferred]))
        except ProjectError as error:
            if _NO_WHEELS not in str(error) or not _has_all(requirements, used):
                raise
            note(
                f"warning: {error}. The project is sent without pins, so each owner must install "
                "its requirements, and run `roost program approve --python ENVIRONMENT`"
            )
            return ()
        pins = _parse(text)
        write_atomic(file, f"{header}\n{text}".encode())
    if differences := ", ".join(_describe_differences(requirements, pins, used)):
        note(
            f"warning: devices will install {differences}. Test with the pinned versions, or "
            "require yours; Roost then pins them or explains why it cannot"
        )
    return pins


def _has_all(requirements: Sequence[str], used: Sequence[tuple[str, str]]) -> bool:
    """Return whether the author has each required package, which rules out a misspelled name."""
    declared = map(Requirement, requirements)
    names = {canonicalize_name(required.name) for required in declared if not required.marker}
    return names <= {name for name, _ in used} | {Requirement(r).name for r in TRAIN_REQUIREMENTS}


def _describe_differences(
    requirements: Sequence[str], pins: Sequence[Pin], used: Sequence[tuple[str, str]]
) -> Iterator[str]:
    """Describe each declared package that is not pinned to a version that the author uses."""
    for name in sorted({canonicalize_name(Requirement(text).name) for text in requirements}):
        pinned = [pin.version.partition("+")[0] for pin in pins if pin.name == name]
        local = [version for package, version in used if package == name]
        if pinned and local and set(pinned).isdisjoint(local):
            yield f"{name} {' or '.join(pinned)} (you use {local[0]})"


def _used_versions(folder: Path) -> list[tuple[str, str]]:
    """Return the versions that the author works with: those of uv.lock, or the installed ones."""
    if (lock := folder / "uv.lock").exists():
        versions = _UV_LOCK_ENTRY.findall("\n".join(read_lines(lock)))
    else:
        versions = [(str(package.name), str(package.version)) for package in distributions()]
    pairs = ((canonicalize_name(name), version.partition("+")[0]) for name, version in versions)
    return [pair for pair in pairs if _PLAIN_PIN.fullmatch("==".join(pair))]


def _resolve(requirements: Sequence[str], python: str, preferred: str) -> str:
    oldest = next(iter(SpecifierSet(python).filter(_PYTHONS)), None)
    if oldest is None:
        raise ProjectError(f"requires-python is {python}, but devices have Python 3.11 or newer")
    with tempfile.TemporaryDirectory(prefix="roost-") as temporary:
        declared, excluded, output = (
            Path(temporary, f"{name}.txt") for name in ("in", "no", "out")
        )
        declared.write_text("\n".join(requirements), encoding="utf-8")
        excluded.write_text("\n".join(PROVIDED_PACKAGES), encoding="utf-8")
        output.write_text(preferred, encoding="utf-8")  # uv prefers the versions in its output
        try:
            run_uv_pip(
                "compile", declared, "--output-file", output, "--excludes", excluded.as_uri(),
                "--universal", "--python", sys.executable, "--python-version", oldest,
                "--generate-hashes", "--no-header", "--no-annotate",
                index=os.environ.get("ROOST_PACKAGE_INDEX"),
            )  # fmt: skip
        except ProjectError as error:
            raise ProjectError(
                f"cannot pin the dependencies to wheels for Python {oldest} and newer (set by "
                f"requires-python in pyproject.toml): {error}"
            ) from None
        return "".join(f"{line}\n" for line in read_lines(output) if not line.startswith("-"))


def _parse(text: str) -> tuple[Pin, ...]:
    pins = []
    for line in text.replace("\\\n", " ").splitlines():
        requirement, *hashes = (part.strip() for part in line.split("--hash=sha256:"))
        if not requirement or requirement.startswith("#"):
            continue
        match = _PIN.fullmatch(requirement)
        if match is None or not hashes:
            raise ProjectError(
                f"{LOCK_FILE}: {requirement!r:.100} is not a version with SHA-256 hashes; delete "
                "the file to resolve the dependencies again"
            )
        name, version, marker = match.groups()
        pins.append(Pin(name=name, version=version, marker=marker, hashes=tuple(sorted(hashes))))
    return tuple(pins)
