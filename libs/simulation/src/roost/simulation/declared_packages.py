"""The author's installed packages, and environments that have only some of them."""

import csv
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from roost.projects.dependencies import Dependencies
from roost.projects.manifest import is_roost_package
from roost.proplet.runtimes.project.interpreter import (
    Interpreter,
    find_unmet,
    list_packages,
    run_python,
)
from roost.simulation.python_interpreter import ScriptInterpreter


class InstalledPackages:
    """The packages of a script's interpreter, by normalized name. None of them is imported."""

    def __init__(self, python: ScriptInterpreter) -> None:
        """List the packages. Raise `ProjectError` if the interpreter cannot be run."""
        self._env, self._python = python.env, Interpreter.inspect(str(Path(python.path).absolute()))
        first = {**os.environ, **python.env}.get("PYTHONPATH", "").split(os.pathsep)
        folders = map(Path, (*first, *self._python.search_path))
        self._folders = list(dict.fromkeys(filter(Path.is_absolute, folders)))
        self._packages = list_packages(map(str, self._folders))
        self._requirements = dict[tuple[str, str], list[Requirement]]()

    def find_excluded_versions(self, dependencies: Dependencies) -> list[str]:
        """Describe each requirement or constraint that excludes the installed version."""
        with suppress(ValueError):  # Old packages have invalid metadata.
            unmet = find_unmet(dependencies, self._packages, self._python.markers)
            return [unmet[name] for name in sorted(unmet.keys() & self._packages.keys())]
        return []

    def find_closure(self, requirements: Iterable[str]) -> set[str]:
        """Return the names of the direct and indirect requirements, installed or not."""
        pending, seen = self._select(requirements, ""), set[tuple[str, str]]()
        while pending:
            requirement = pending.pop()
            name = canonicalize_name(requirement.name)
            for key in {(name, extra) for extra in ("", *requirement.extras)} - seen:
                seen.add(key)
                if key not in self._requirements:
                    texts = self._packages[name].requires if name in self._packages else None
                    self._requirements[key] = self._select(texts or (), key[1])
                pending += self._requirements[key]
        return {name for name, _ in seen}

    def satisfy(self, dependencies: Dependencies) -> bool:
        """Return whether the installed versions prove that the dependencies have no conflict."""
        closure = self.find_closure(dependencies.requirements)
        declared = self._select((*dependencies.requirements, *dependencies.constraints), "")
        indirect = (
            requirement
            for (name, _), requirements in self._requirements.items()
            if name in closure
            for requirement in requirements
        )
        return closure <= self._packages.keys() and all(
            requirement.specifier.contains(self._packages[name].version, prereleases=True)
            for requirement in (*declared, *indirect)
            if requirement.specifier and (name := canonicalize_name(requirement.name)) in closure
        )

    def find_undeclared(self, requirements: Collection[str]) -> set[str]:
        """Return the installed packages that a device with these requirements would lack."""
        absent = self.find_closure(requirements) - self._packages.keys()
        variants = [  # such as opencv-python instead of opencv-python-headless
            name
            for name in self._packages
            if any(name.startswith(f"{other}-") or other.startswith(f"{name}-") for other in absent)
        ]
        others = self._packages.keys() - self.find_closure([*requirements, *variants])
        return {name for name in others if not is_roost_package(name)}

    def find_providers(self, module: str) -> set[str]:
        """Return the packages that install a top-level module."""
        return {
            name
            for name, entries in self._entries.items()
            if any(entry.name.partition(".")[0] == module for entry in entries)
        }

    def create_environment(self, folder: Path, hidden: Collection[str]) -> ScriptInterpreter:
        """Create a virtual environment of symbolic links to all packages but the hidden ones."""
        visible = {e for name in self._entries.keys() - hidden for e in self._entries[name]}
        removed = {entry for name in hidden for entry in self._entries[name]} - visible
        editable, lines = _list_editable(removed) - _list_editable(visible), []
        run_python(self._python.path, "-m", "venv", "--without-pip", folder)
        for number, source in enumerate(f for f in self._folders if f not in editable):
            if not any(entry.parent == source for entry in (*visible, *removed)):
                lines.append(f"import sys; sys.path.append({str(source)!a})\n")
                continue
            (links := folder / str(number) / "site-packages").mkdir(parents=True)
            for entry in set(source.iterdir()) - removed:
                # A path file of no package could add another environment with all its packages.
                if entry.suffix != ".pth" or entry in visible:
                    (links / entry.name).symlink_to(entry)
            lines.append(f"import site; site.addsitedir({str(links)!a})\n")
        (next(folder.glob("lib/*/site-packages")) / "links.pth").write_text("".join(lines), "utf-8")
        return ScriptInterpreter(str(folder / "bin/python"), {**self._env, "PYTHONPATH": ""})

    @cached_property
    def _entries(self) -> dict[str, set[Path]]:
        """The top-level files and folders of each package."""
        entries = {}
        for name, package in self._packages.items():
            files = package.distribution
            rows = csv.reader((files.read_text("RECORD") or "").splitlines())
            names = {row[0].partition("/")[0] for row in rows if row} - {"", "..", "__pycache__"}
            entries[name] = {Path(str(files.locate_file(entry))) for entry in names}
        return entries

    def _select(self, texts: Iterable[str], extra: str) -> list[Requirement]:
        """Parse the requirements that apply to this interpreter with an extra."""
        selected, markers = [], self._python.markers | {"extra": extra}
        for text in texts:
            with suppress(ValueError):  # Old packages have invalid metadata.
                needed = Requirement(text)
                if not needed.marker or needed.marker.evaluate(markers):
                    selected.append(needed)
        return [needed for needed in selected if not is_roost_package(needed.name)]


def _list_editable(entries: Iterable[Path]) -> set[Path]:
    """Return the folders that the path files among some entries add to the import path."""
    files = (entry for entry in entries if entry.suffix == ".pth" and entry.is_file())
    return {Path(os.fsdecode(line)) for file in files for line in file.read_bytes().splitlines()}
