"""The cache of virtual environments in which projects run (PROJ-020 ff.).

An environment's own interpreter never runs outside the sandbox, because a wheel can contain a
`.pth` file that Python executes at startup.
"""

import hashlib
import json
import os
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from packaging.specifiers import SpecifierSet
from roost.chassis.files import write_atomic
from roost.projects.dependencies import Dependencies, package_name
from roost.projects.errors import ProjectError
from roost.projects.installed_packages import InstalledPackage
from roost.projects.manifest import Pin, ProjectManifest
from roost.projects.uv import run_uv_pip, split_indexes
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.package_plans import PackagePlan, PlannedPackage
from roost.proplet.runtimes.program.project_records import Approval
from roost.proplet.runtimes.project.interpreter import (
    Interpreter,
    find_linked_packages,
    find_unmet,
    list_packages,
    run_python,
)
from roost.proplet.runtimes.project.planner import Planner, is_owners_build, select_pins
from roost.proplet.runtimes.project.wheel_folder import WheelFolder

PYTHON: Final = "Scripts/python.exe" if sys.platform == "win32" else "bin/python"
_COMPLETE: Final = "complete"
_OWN_WHEEL: Final = "from your wheel folder"
_MAX_UNUSED: Final = 2


@dataclass(frozen=True, slots=True)
class EnvironmentCache:
    """Environments, shared by all projects that have the same dependencies.

    Attributes:
        root: The folder for the environments and for uv's downloads, which they link to.
        max_mb: Its size limit in MiB.
        index: The proplet's package index, or None for the one in uv's settings.
    """

    root: Path
    max_mb: int
    index: str | None = None

    @property
    def _wheels(self) -> WheelFolder:
        return WheelFolder(self.root.with_name("wheels"))

    def plan(
        self,
        manifest: ProjectManifest,
        approval: Approval,
        known: Iterable[PackagePlan],
        taken: Collection[Path],
    ) -> PackagePlan:
        """Return the first `known` plan that has the same inputs, or else a new one.

        The environments `taken` were installed with other options, and are not adopted.

        Raises:
            ProjectError: If a dependency is unavailable.
        """
        python = Interpreter.inspect(approval.python or sys.executable)
        if not SpecifierSet(manifest.python).contains(python.version.rstrip("+"), prereleases=True):
            raise ProjectError(
                f"the project needs Python {manifest.python}, but this is {python.version}; "
                "approve it with --python PATH --add-missing"
            )
        existing = list_packages(python.search_path) if approval.python else {}
        base = [
            [python.path, python.version, approval.python, approval.add_missing],
            {name: package.version for name, package in existing.items()},
        ]
        key = _digest([*base, manifest.model_dump(include={"requirements", "pins"})])
        inputs = _digest([key, approval.package_options])
        if plan := next((p for p in known if p.inputs == inputs and self._is_available(p)), None):
            return plan
        pins, folder = select_pins(manifest, python), f"env-{key}"
        wheels = None if self.root / folder in taken else self._adopt(folder, pins, existing)
        if wheels is None:
            wheels = self._choose_wheels(manifest, approval, python, existing)
            folder = f"env-{_digest([*base, [wheel.model_dump() for wheel in wheels]])}"
        named = {*pins, *map(package_name, manifest.requirements)} - {w.name for w in wheels}
        return PackagePlan(
            inputs=inputs,
            folder=folder,
            python=python.version,
            packages=tuple(
                _compare(w, pins.get(w.name), existing.get(w.name), self._wheels) for w in wheels
            ),
            existing={name: existing[name].version for name in sorted(named & existing.keys())},
        )

    def _is_available(self, plan: PackagePlan) -> bool:
        """Return whether a plan is installed, or the wheel folder still has its files."""
        return (self.root / plan.folder / _COMPLETE).exists() or all(
            self._wheels.find_hashes(package.name, package.version) & set(package.hashes)
            for package in plan.packages
            if _OWN_WHEEL in package.remark
        )

    # Stored: 0.3.0
    def _adopt(
        self, folder: str, pins: Mapping[str, Pin], existing: Mapping[str, InstalledPackage]
    ) -> list[Pin] | None:
        """Return the packages of an earlier environment, unless it hides an owner's build."""
        if not (self.root / folder / _COMPLETE).exists():
            return None
        names = list_packages([str(_site_packages(self.root / folder))])
        if any(is_owners_build(name, existing[name]) for name in names if name in existing):
            return None
        return [pin for name, pin in pins.items() if name in names]

    def _choose_wheels(
        self,
        manifest: ProjectManifest,
        approval: Approval,
        python: Interpreter,
        existing: Mapping[str, InstalledPackage],
    ) -> list[Pin]:
        declared = Dependencies.decode(manifest.requirements)
        unmet = ", ".join(sorted(find_unmet(declared, existing, python.markers).values()))
        if not unmet and not (approval.add_missing and declared.private):
            return []
        if approval.python and not approval.add_missing:
            raise ProjectError(
                f"the environment lacks {unmet}; install that, or approve with --add-missing"
            )
        if unmet and not (manifest.pins or declared.private):  # A namesake would pass.
            raise ProjectError(
                f"the project has no pins for {unmet}; approve it with --python and an "
                "environment that has that"
            )
        planner = Planner(manifest, python, existing, self._indexes(approval), self._wheels)
        if approval.build:
            planner.build_wheels(approval.build)
        return planner.choose_wheels()

    def _indexes(self, approval: Approval) -> list[str]:
        if approval.index:
            return [*approval.extra_indexes, approval.index]
        return split_indexes(self.index)

    def prepare(
        self, plan: PackagePlan, approval: Approval, in_use: Collection[Path]
    ) -> tuple[Path, list[str]]:
        """Return a plan's environment, building it if needed, and the other folders it reads.

        Raises:
            ProjectError: If a wheel is unavailable. The environments `in_use` are unchanged.
        """
        python = Interpreter.inspect(approval.python or sys.executable)
        folder = self.root / plan.folder
        if not (folder / _COMPLETE).exists():
            try:
                remove_tree(folder)
                self._build(folder, plan, approval, python)
                self._require_space({*in_use, folder})
            except BaseException:
                remove_tree(folder)
                self._prune(in_use)
                raise
        write_atomic(folder / _COMPLETE, b"")  # This also marks the folder as recently used.
        packages = [*python.search_path, *find_linked_packages(python.search_path)]
        return folder, [*python.prefixes, *(packages if approval.python else ())]

    def _build(
        self, folder: Path, plan: PackagePlan, approval: Approval, python: Interpreter
    ) -> None:
        run_python(python.path, "-m", "venv", "--without-pip", folder)
        target = _site_packages(folder)
        if approval.python:
            lines = (f"import site; site.addsitedir({path!a})\n" for path in python.site_folders)
            write_atomic(target / "zz-existing.pth", "".join(lines).encode(), mode=0o644)
        if not plan.packages:
            return
        requirements = self.root / "requirements.txt"
        requirements.write_text("\n".join(p.requirement for p in plan.packages), encoding="utf-8")
        run_uv_pip(
            "install", "--require-hashes", "--no-deps", "--compile-bytecode",
            "--python", python.path, "--target", target, "--cache-dir", self.root / "downloads",
            "--requirements", requirements, *self._wheels.uv_options,
            indexes=self._indexes(approval),
        )  # fmt: skip
        if hasattr(os, "sync"):
            os.sync()  # After a power loss, a complete environment must have all its files.

    def _require_space(self, in_use: Collection[Path]) -> None:
        if (size_mb := self._prune(in_use)) > self.max_mb:
            raise ProjectError(
                f"the projects' environments would take {size_mb:.0f} MiB, more than the limit of "
                f"{self.max_mb} (ROOST_ENVIRONMENTS_MB); raise it, or remove older versions with "
                "`roost program remove`"
            )

    def _prune(self, in_use: Collection[Path]) -> float:
        """Delete unused environments and then downloads as needed; return the size in MiB."""
        unused = sorted(set(self.root.glob("env-*")) - set(in_use), key=os.path.getmtime)
        for folder in unused[:-_MAX_UNUSED]:
            remove_tree(folder)
        for folder in (*unused[-_MAX_UNUSED:], self.root / "downloads"):
            if (size_mb := self._size_mb()) <= self.max_mb:
                return size_mb
            remove_tree(folder)
        return self._size_mb()

    def _size_mb(self) -> float:
        """Return the size of all files, counting hard links once."""
        files = (Path(folder, name) for folder, _, names in os.walk(self.root) for name in names)
        return sum({s.st_ino: s.st_size for s in map(Path.lstat, files)}.values()) / 2**20


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:40]


def _site_packages(environment: Path) -> Path:
    return next(environment.glob("[Ll]ib/**/site-packages"))


def _compare(
    wheel: Pin, pin: Pin | None, hidden: InstalledPackage | None, folder: WheelFolder
) -> PlannedPackage:
    """Describe how a chosen package differs from the author's and the owner's."""
    remarks = [f"instead of your {hidden.version}"] if hidden else []
    if folder.find_hashes(wheel.name, wheel.version) & set(wheel.hashes):
        remarks.append(_OWN_WHEEL)
    if pin is None:
        remarks.append("not pinned by the author")
    elif set(pin.hashes).isdisjoint(wheel.hashes):
        remarks.append(f"differs from the author's {pin.version}")
    return PlannedPackage(**wheel.model_dump(exclude={"marker"}), remark=", ".join(remarks))
