"""The cache of virtual environments in which projects run (PROJ-020 ff.).

An environment's own interpreter never runs outside the sandbox, because a wheel can contain a
`.pth` file that Python executes at startup.
"""

import hashlib
import json
import os
import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import Distribution
from pathlib import Path
from typing import Final

from packaging.markers import Marker
from packaging.specifiers import SpecifierSet
from roost.chassis.files import write_atomic
from roost.projects.errors import ProjectError
from roost.projects.manifest import Pin, ProjectManifest
from roost.projects.uv import run_uv_pip
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program.project_records import Approval
from roost.proplet.runtimes.project.interpreter import (
    Interpreter,
    find_unmet,
    list_packages,
    run_python,
)

PYTHON: Final = "Scripts/python.exe" if sys.platform == "win32" else "bin/python"
_COMPLETE: Final = "complete"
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

    def prepare(
        self, manifest: ProjectManifest, approval: Approval, in_use: Collection[Path]
    ) -> tuple[Path, list[str]]:
        """Return a project's environment, building it if needed, and the other folders it reads.

        Raises:
            ProjectError: If a dependency is unavailable. The environments `in_use` are unchanged.
        """
        python = Interpreter.inspect(approval.python or sys.executable)
        if not SpecifierSet(manifest.python).contains(python.version.rstrip("+"), prereleases=True):
            raise ProjectError(
                f"the project needs Python {manifest.python}, but this is {python.version}; "
                "approve it with --python PATH --add-missing"
            )
        existing = list_packages(python.search_path) if approval.python else {}
        inputs = [
            [python.path, python.version, approval.python, approval.add_missing],
            {name: package.version for name, package in existing.items()},
            manifest.model_dump(include={"requirements", "pins"}),
        ]
        key = hashlib.sha256(json.dumps(inputs, sort_keys=True).encode()).hexdigest()
        folder = self.root / f"env-{key[:40]}"
        if not (folder / _COMPLETE).exists():
            try:
                remove_tree(folder)
                self._build(folder, manifest, approval, python, existing)
                self._require_space({*in_use, folder})
            except BaseException:
                remove_tree(folder)
                self._prune(in_use)
                raise
        write_atomic(folder / _COMPLETE, b"")  # This also marks the folder as recently used.
        return folder, [*python.prefixes, *(python.search_path if approval.python else ())]

    def _build(
        self,
        folder: Path,
        manifest: ProjectManifest,
        approval: Approval,
        python: Interpreter,
        existing: Mapping[str, Distribution],
    ) -> None:
        run_python(python.path, "-m", "venv", "--without-pip", folder)
        target, markers = next(folder.glob("[Ll]ib/**/site-packages")), python.markers
        pins = {
            p.name: p for p in manifest.pins if not p.marker or Marker(p.marker).evaluate(markers)
        }
        if approval.python:
            lines = (f"import site; site.addsitedir({path!a})\n" for path in python.site_folders)
            write_atomic(target / "zz-existing.pth", "".join(lines).encode(), mode=0o644)
        elif pins:
            self._install([pins.pop(name) for name in list(pins)], target, python, approval)
        # The pins of a package that is already there may name gigabytes that its build does not
        # need, so add one level of missing packages at a time.
        while unmet := find_unmet(
            manifest.requirements, existing, list_packages([str(target)]), markers
        ):
            names = ", ".join(sorted(unmet.values()))
            if approval.python and not approval.add_missing:
                raise ProjectError(
                    f"the environment lacks {names}; install that, or approve with --add-missing"
                )
            if not unmet.keys() & pins.keys():
                raise ProjectError(
                    f"the pinned packages do not provide {names}; add that to the project's "
                    "dependencies, or approve it with --python and an environment that has it"
                )
            missing = [pins.pop(name) for name in unmet if name in pins]
            self._install(missing, target, python, approval)
        if hasattr(os, "sync") and any(target.glob("*.dist-info")):
            os.sync()  # After a power loss, a complete environment must have all its files.

    def _install(
        self, pins: Sequence[Pin], target: Path, python: Interpreter, approval: Approval
    ) -> None:
        requirements = self.root / "requirements.txt"
        lines = (
            " --hash=sha256:".join([f"{pin.name}=={pin.version}", *pin.hashes]) for pin in pins
        )
        requirements.write_text("\n".join(lines), encoding="utf-8")
        run_uv_pip(
            "install", "--require-hashes", "--no-deps", "--compile-bytecode",
            "--python", python.path, "--target", target, "--cache-dir", self.root / "downloads",
            "--requirements", requirements,
            indexes=(approval.index or self.index or "").split(),
        )  # fmt: skip

    def _require_space(self, in_use: Collection[Path]) -> None:
        if (size_mb := self._prune(in_use)) > self.max_mb:
            raise ProjectError(
                f"the projects' environments would take {size_mb:.0f} MiB, more than the limit of "
                f"{self.max_mb} (ROOST_ENVIRONMENTS_MB); raise it, or remove older versions with "
                "`roost program forbid`"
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
