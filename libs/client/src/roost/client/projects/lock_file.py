"""`roost.lock`: a project's dependencies, as the author resolved them (PROJ-005)."""

import hashlib
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from roost.chassis.files import write_atomic
from roost.client.formatting.reporter import NoticeReporter
from roost.client.projects.folder import ProjectFolder
from roost.client.projects.ignored_files import read_lines
from roost.client.projects.requirements import TRAIN_REQUIREMENTS, Declaration, read_requirements
from roost.client.projects.selection import LOCK_FILE
from roost.client.projects.setup_files import find_setup_file, read_install_requires
from roost.client.state.service_faults import Notify
from roost.projects.dependencies import Dependencies, package_name
from roost.projects.errors import ProjectError
from roost.projects.installed_packages import read_installed_packages
from roost.projects.manifest import Pin
from roost.projects.resolution import (
    PYTHON_MINORS,
    find_source_only,
    is_unsatisfiable,
    parse_pins,
    resolve,
)
from roost.projects.uv import split_indexes

_UV_LOCK_ENTRY: Final = re.compile(r'^name = "(.+)"\nversion = "(.+)"$', re.MULTILINE)
_PLAIN_PIN: Final = re.compile(r"[A-Za-z0-9]([\w.-]*[A-Za-z0-9])?==\d+(\.\d+)*(\.post\d+)?")
_NEWER_PYTHON: Final = re.compile(r"does not satisfy Python|requires Python|Python version tag")
_ORIGIN: Final = re.compile(r"^([\w.-]+)==.*\n(?: +--hash.*\n)* +# from (.+)", re.MULTILINE)
_DEFAULT_INDEX: Final = re.compile(r"^--index-url (.+)", re.MULTILINE)
_LOCAL_BUILD: Final = re.compile(r"([\w.-]+==[\w.]+)\+\w+")
_OTHER_INDEXES: Final = (
    "uv does not read the sources of Poetry or PDM; also declare them in [[tool.uv.index]]"
)
_PRIVATE: Final = "# From another index: "
_SOURCE_ONLY: Final = "# Without a wheel: "


class _UnresolvedError(ProjectError):
    """A failure of the resolver, as opposed to an invalid declaration."""


@dataclass(frozen=True)
class Lock:
    """The author's resolution.

    Attributes:
        pins: The versions that devices prefer.
        private: The packages that are not from the default index.
        source_only: The packages that have no wheel, and so no pin.
    """

    pins: tuple[Pin, ...] = ()
    private: tuple[str, ...] = ()
    source_only: tuple[str, ...] = ()


def lock_dependencies(folder: Path, declared: Declaration, python: str, note: Notify) -> Lock:
    """Return a project's pins. The index is consulted only if the declaration has changed.

    Args:
        folder: The project's folder, which receives the lock file.
        declared: The declared dependencies.
        python: The supported Python versions, as a specifier.
        note: Receives a note if the lock file is written, or differs from the author's versions.

    Raises:
        ProjectError: If the requirements cannot be met with wheels, or the lock file is invalid.
        OSError: If the lock file cannot be written.
    """
    if not (requirements := declared.dependencies.requirements):
        return Lock()
    file = folder / LOCK_FILE
    header = _format_header(declared, python)
    lines = read_lines(file) if file.exists() else []
    try:
        lock = _parse(lines)
    except ProjectError as error:
        raise ProjectError(f"{LOCK_FILE}: {error}; delete the file to resolve again") from None
    used = _used_versions(folder)
    if lines[:1] != [header]:
        note(f"pinning the dependencies in {file}")
        pinned = {pin.name for pin in lock.pins}
        preferred = [(pin.name, pin.version) for pin in lock.pins]
        preferred += [(name, version) for name, version in used if name not in pinned]
        try:
            lines = _resolve_keeping_versions(folder, declared, python, preferred, used)
        except _UnresolvedError:
            if declared.dependencies != Dependencies(TRAIN_REQUIREMENTS):
                raise
            note(
                "no index has Roost's own dependencies, so devices use the versions that they have"
            )
            lines = []
        lock = _parse(lines)
        _check_local_settings(declared, python, lock)
        write_atomic(file, "\n".join([header, *lines, ""]).encode())
    if lock.private:
        names = ", ".join(lock.private)
        note(f"owners must add your index for {names}, with `roost program review --index URL`")
    _note_source_only(lock, note)
    if differences := ", ".join(_describe_differences(requirements, lock.pins, used)):
        NoticeReporter.of(note).warn(
            f"devices will install {differences}. Test with the pinned versions, or "
            "require yours; Roost then pins them or explains why it cannot"
        )
    return lock


# Stored: 0.3.0, for projects without `install_requires`.
def choose_declaration(
    project: ProjectFolder, python: str, is_installed: Callable[[Declaration], bool], note: Notify
) -> Declaration:
    """Return the dependencies to lock. Raise `ProjectError` if devices cannot honor them.

    Earlier releases ignored `install_requires`. A project locked or installed without those
    packages stays unchanged, so that its approvals remain valid.
    """
    if setup := find_setup_file(project):
        earlier = read_requirements(project, with_setup=False)
        if read_install_requires(setup) is None:
            NoticeReporter.of(note).warn(
                f"ignoring `install_requires` in {setup.name}, because it is not a plain "
                "list; list the packages that devices need in requirements.txt"
            )
        with suppress(ProjectError):
            if read_requirements(project) == earlier:
                return earlier
        needs_lock = earlier.dependencies.requirements
        if _is_locked(project.path, earlier, python) if needs_lock else is_installed(earlier):
            NoticeReporter.of(note).warn(
                f"ignoring `install_requires` in {setup.name}, because this project was "
                "already packed without it; list the packages that devices need in requirements.txt"
            )
            return earlier
    return read_requirements(project)


def preview_dependencies(project: ProjectFolder, note: Notify) -> Dependencies:
    """Return the dependencies that packing would lock, with the notes that need no index."""
    python = str(project.pyproject.get("project", {}).get("requires-python", ""))
    declared = choose_declaration(project, python, lambda _: False, note)
    if _is_locked(project.path, declared, python):
        _note_source_only(_parse(read_lines(project.path / LOCK_FILE)), note)
    return declared.dependencies


def find_conflict(project: ProjectFolder) -> str | None:
    """Return why a project's dependencies cannot be resolved, without writing its lock file.

    Returns None if they can, or if the index is unreachable.
    """
    python = str(project.pyproject.get("project", {}).get("requires-python", ""))
    declared = choose_declaration(project, python, lambda _: False, lambda _: None)
    if _is_locked(project.path, declared, python):
        return None
    try:
        _resolve(project.path, declared, python, _used_versions(project.path))
    except ProjectError as error:
        return str(error) if is_unsatisfiable(error) or "has no wheels" in str(error) else None
    return None


def _note_source_only(lock: Lock, note: Notify) -> None:
    if lock.source_only:
        NoticeReporter.of(note).warn(
            f"the required version of {', '.join(lock.source_only)} has no wheel. Each "
            "owner must build one from their index, once; the review prints the command, "
            f"`roost program review --build {' --build '.join(lock.source_only)}`"
        )


def _is_locked(folder: Path, declared: Declaration, python: str) -> bool:
    """Return whether a project has a lock file that was written for this declaration."""
    file = folder / LOCK_FILE
    return file.exists() and read_lines(file)[:1] == [_format_header(declared, python)]


def _format_header(declared: Declaration, python: str) -> str:
    parts = [python, *declared.dependencies.encode(), *filter(None, [declared.sources])]
    inputs = hashlib.sha256("\n".join(parts).encode()).hexdigest()[:16]
    return f"# Written by Roost for the requirements {inputs}. Delete it to resolve them again."


def _describe_differences(
    requirements: Sequence[str], pins: Sequence[Pin], used: Sequence[tuple[str, str]]
) -> Iterator[str]:
    """Describe each declared package that is not pinned to a version that the author uses."""
    for name in sorted(set(map(package_name, requirements))):
        pinned = [pin.version.partition("+")[0] for pin in pins if pin.name == name]
        local = [version for package, version in used if package == name]
        if pinned and local and set(pinned).isdisjoint(local):
            yield f"{name} {' or '.join(pinned)} (you use {local[0]})"


def _used_versions(folder: Path) -> list[tuple[str, str]]:
    """Return the versions that the author works with: those of uv.lock, or the installed ones."""
    if (lock := folder / "uv.lock").exists():
        versions = _UV_LOCK_ENTRY.findall("\n".join(read_lines(lock)))
    else:
        versions = [(package.name, package.version) for package in read_installed_packages()]
    pairs = ((canonicalize_name(name), version.partition("+")[0]) for name, version in versions)
    return [pair for pair in pairs if _PLAIN_PIN.fullmatch("==".join(pair))]


def _resolve_keeping_versions(
    folder: Path,
    declared: Declaration,
    python: str,
    preferred: Sequence[tuple[str, str]],
    used: Sequence[tuple[str, str]],
) -> list[str]:
    """Resolve, and restore each used version that uv dropped because a dependency has no wheel."""
    lines = _resolve(folder, declared, python, preferred)
    names = set(map(package_name, declared.dependencies.requirements))
    for name, version in sorted(pair for pair in used if pair[0] in names):
        lock = _parse(lines)
        pinned = {(name, pin.version.partition("+")[0]) for pin in lock.pins if pin.name == name}
        if not pinned or pinned & {*preferred, *used}:
            continue
        limits = (*declared.dependencies.constraints, f"{name}=={version}")
        exact = replace(declared, dependencies=replace(declared.dependencies, constraints=limits))
        with suppress(ProjectError):  # The declaration excludes it; the caller warns of that.
            retried = _resolve(folder, exact, python, preferred)
            source_only = set(_parse(retried).source_only)
            if source_only - set(lock.source_only) and name not in source_only:
                declared, lines = exact, retried
    return lines


def _check_local_settings(declared: Declaration, python: str, lock: Lock) -> None:
    """Raise `ProjectError` if a setting that devices cannot apply changes uv's resolution."""
    if declared.overrides and (change := _find_change(declared, python, lock, ())):
        raise ProjectError(
            f"devices cannot apply uv's `{'`, `'.join(declared.overrides)}`; remove it, or use "
            f"`constraint-dependencies`. Without it, {change}"
        )
    indexes = [f"--extra-index-url {url}" for url in declared.other_indexes]
    if indexes and (change := _find_change(declared, python, lock, indexes)):
        raise ProjectError(f"{_OTHER_INDEXES}. With them, {change}")


def _find_change(
    declared: Declaration, python: str, lock: Lock, options: Sequence[str]
) -> str | None:
    """Resolve with options instead of the project's uv settings; describe any change of pins."""
    plain = replace(declared, options=(*declared.options, *options), arguments=(), other_indexes=())
    pinned = [(pin.name, pin.version) for pin in lock.pins]
    try:
        pins = _parse(_resolve(None, plain, python, pinned, lock.source_only)).pins
    except ProjectError as error:
        return f"uv fails: {error}"
    hashes = {digest for pin in lock.pins for digest in pin.hashes}
    changed = {pin.name for pin in pins if hashes.isdisjoint(pin.hashes)}
    changed |= {pin.name for pin in lock.pins} - {pin.name for pin in pins}
    return f"these packages differ: {', '.join(sorted(changed))}" if changed else None


def _resolve(
    folder: Path | None,
    declared: Declaration,
    python: str,
    preferred: Sequence[tuple[str, str]],
    excluded: Sequence[str] = (),
) -> list[str]:
    """Return the lock file's lines, for the oldest Python that can work and all newer ones."""
    supported, requirements = SpecifierSet(python), declared.dependencies.requirements
    series = (supported.filter(f"3.{minor}.{n}" for n in range(30)) for minor in PYTHON_MINORS)
    if not (pythons := [oldest for versions in series for oldest in list(versions)[:1]]):
        raise ProjectError(f"requires-python is {python}, but devices have Python 3.11 or newer")
    # A requirement without wheels that the author does not meet is probably misspelled or obsolete.
    untested = _find_untested(
        requirements, [*preferred, *(_used_versions(folder) if folder else ())]
    )
    indexes, source_only = split_indexes(os.environ.get("ROOST_PACKAGE_INDEX")), list(excluded)
    while True:
        try:
            text = resolve(
                [*declared.options, *requirements], *declared.arguments,
                "--universal", "--python", sys.executable, "--python-version", pythons[0],
                "--emit-index-url", "--emit-index-annotation",
                indexes=None if declared.has_default_index else indexes,
                constraints=declared.dependencies.constraints,
                preferred=map("==".join, preferred), excluded=source_only, folder=folder,
            )  # fmt: skip
        except ProjectError as error:
            if names := find_source_only(error) - untested - set(source_only):
                source_only += sorted(names)
            elif is_unsatisfiable(error) and _NEWER_PYTHON.search(str(error)) and pythons[1:]:
                pythons, source_only = pythons[1:], list(excluded)
            else:
                raise _UnresolvedError(_explain(error, declared)) from None
        else:
            return [
                *(_PRIVATE + name for name in _find_private(text)),
                *(_SOURCE_ONLY + name for name in source_only),
                *(line for line in text.splitlines() if not re.match(r"--|\s*(#|$)", line)),
            ]


def _find_untested(requirements: Sequence[str], used: Sequence[tuple[str, str]]) -> set[str]:
    """Return the required packages of which the author uses no permitted version."""
    tested = {
        name
        for requirement in map(Requirement, requirements)
        for name, version in used
        if name == canonicalize_name(requirement.name) and version in requirement.specifier
    }
    return set(map(package_name, requirements)) - tested


def _explain(failure: ProjectError, declared: Declaration) -> str:
    if names := ", ".join(sorted(find_source_only(failure))):
        return (
            f"{names} has no wheels in the required version, and you have not installed that "
            "version; require the version that you use, or remove or install it"
        )
    for build in map(_LOCAL_BUILD.match, declared.dependencies.requirements):
        if build and not declared.sources:
            return f"write {build[1]} instead of {build[0]}, or declare its index: {failure}"
    hint = f" ({_OTHER_INDEXES})" if declared.other_indexes else ""
    if own := [text for text in TRAIN_REQUIREMENTS if text in str(failure)]:
        hint += f" (Roost itself requires {', '.join(own)}, so relax any pin that excludes it)"
    return f"cannot resolve the dependencies{hint}: {failure}"


def _find_private(output: str) -> list[str]:
    """Return the packages that uv did not take from the default index."""

    def normalize(url: str) -> str:
        return re.sub(r"//[^/]*@", "//", url).rstrip("/")

    default = set(map(normalize, _DEFAULT_INDEX.findall(output)))
    return sorted({name for name, url in _ORIGIN.findall(output) if normalize(url) not in default})


def _parse(lines: Sequence[str]) -> Lock:
    private, source_only = (
        tuple(line.removeprefix(label) for line in lines if line.startswith(label))
        for label in (_PRIVATE, _SOURCE_ONLY)
    )
    return Lock(parse_pins("\n".join(lines)), private, source_only)
