"""The report of the sources and library versions that produced an update (CODE-001)."""

import ast
import hashlib
import os
import platform
import re
import sys
from codecs import BOM_UTF8
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from roost.train.project.project_imports import imported_modules
from roost.train.project.project_sources import (
    MAIN,
    PROJECT_SOURCES,
    PROJECT_VARIABLE,
    is_installed,
    is_roost_module,
)
from roost.train.project.source_snapshots import Source
from roost.train.tasks import Task

PROVENANCE = "provenance"
_REPORTS_VARIABLE = "ROOST_REPORTS"
_PACKAGES_VARIABLE = "ROOST_PACKAGES_DIGEST"
_MAX_LIBRARIES = 16
_FRAMEWORKS = ("torch", "tensorflow", "keras", "jax", "sklearn", "transformers", "numpy")
_LABEL = re.compile(r"[A-Za-z0-9_.+!-]{1,40}")


def allows_reports(task: Task) -> bool:
    """Return whether the owner's data policy lets more than results leave the device."""
    return task.env.get(_REPORTS_VARIABLE) != "0"


def report_provenance(task: Task, *, is_confidential: bool) -> dict[str, Any]:
    """Pin this process's sources for the task's experiment, and describe its code.

    Args:
        task: The task that is being submitted.
        is_confidential: Whether the report must not depend on the data. It then leaves out what
            the script may have imported in response to its data.

    Returns:
        The fields ``project``, ``packages``, ``sources`` and ``libraries``, where allowed.
    """
    project = os.environ.get(PROJECT_VARIABLE, "").removeprefix("sha256:")
    report: dict[str, Any] = {"project": project} if project else {}
    if not PROJECT_SOURCES.script:
        return report
    sources, libraries = _follow_imports(is_top_level_only=False)
    PROJECT_SOURCES.pin()
    if not allows_reports(task):
        return report  # The requester sent the project, so its digest reveals nothing.
    if packages := os.environ.get(_PACKAGES_VARIABLE):
        report["packages"] = packages
    if is_confidential:
        _, libraries = _follow_imports(is_top_level_only=True)
    else:
        sources = list(PROJECT_SOURCES.files.values())
    return {**report, "sources": digest_sources(sources), "libraries": _versions(libraries)}


def report_objective(task: Task, objective: str | None) -> dict[str, str]:
    """Return the field ``objective``, unless a data policy or DP withholds the script's text."""
    is_allowed = allows_reports(task) and task.privacy is None
    return {"objective": objective} if objective and is_allowed else {}


def digest_code() -> str:
    """Return text that changes with the project, its packages, or the script and its modules."""
    if project := os.environ.get(PROJECT_VARIABLE):
        return f"{project} {os.environ.get(_PACKAGES_VARIABLE)}"
    if not PROJECT_SOURCES.script:
        return ""
    return digest_sources(_follow_imports(is_top_level_only=False)[0])


def digest_sources(sources: Iterable[Source]) -> str:
    """Return a SHA-256 of modules that ignores their location, line endings, BOM and ``#!``."""
    digest = hashlib.sha256()
    for module, content in sorted(sources):
        text = re.sub(rb"\A#!.*\n", b"", content.removeprefix(BOM_UTF8)).replace(b"\r\n", b"\n")
        digest.update(f"{module!a} {len(text)}\n".encode() + text)
    return digest.hexdigest()


def _follow_imports(*, is_top_level_only: bool) -> tuple[list[Source], set[str]]:
    """Return the project sources and the other modules that the script's imports lead to.

    This includes modules that are imported only in a later round, so that they are pinned too.
    """
    script = Source(MAIN, PROJECT_SOURCES.read(MAIN, PROJECT_SOURCES.script))
    sources, others = {MAIN: script}, set[str]()
    pending = [(script, getattr(sys.modules[MAIN], "__package__", None) or "")]
    while pending:
        source, package = pending.pop()
        for name in _imports(source.content, package, is_top_level_only=is_top_level_only):
            if name in sources or name in others:
                continue
            if (file := _find_project_file(name)) is None:
                others.add(name)
                continue
            with suppress(OSError):
                sources[name] = Source(name, PROJECT_SOURCES.read(name, file))
                is_package = Path(file).stem == "__init__"
                pending.append((sources[name], name if is_package else name.rpartition(".")[0]))
    return list(sources.values()), {name for name in others if _package(name) not in sources}


@lru_cache(maxsize=1024)
def _imports(content: bytes, package: str, *, is_top_level_only: bool) -> tuple[str, ...]:
    try:
        tree = ast.parse(content)
    except (SyntaxError, ValueError):  # A module that is never imported may be invalid.
        return ()
    nodes = tree.body if is_top_level_only else ast.walk(tree)
    return tuple(name for node in nodes for name in imported_modules(node, package))


def _find_project_file(name: str) -> str | None:
    """Return the file of a project module without importing it; None for any other module."""
    if name in sys.modules:
        file = _attribute(name, "__file__")
        return file if PROJECT_SOURCES.contains(name, file) else None
    parts, file = name.split("."), ""
    search_path: list[str] | None = None
    for length in range(1, len(parts) + 1):
        try:
            spec = PROJECT_SOURCES.find_spec(".".join(parts[:length]), search_path)
        except (KeyError, ModuleNotFoundError):  # Python 3.15 raises the second one.
            # A nested namespace package can be found only after its parent's import.
            search_path = [str(Path(folder, parts[length - 1])) for folder in search_path or ()]
            file = ""
            continue
        if spec is None or (spec.origin and not PROJECT_SOURCES.contains(name, spec.origin)):
            return None
        file, search_path = spec.origin or "", list(spec.submodule_search_locations or ())
    return file or None


def _versions(modules: set[str]) -> dict[str, str]:
    """Return the versions of Python and of the loaded packages of `modules`, frameworks first."""
    versions = {"python": platform.python_version()}
    packages = set(map(_package, modules)) - set(sys.stdlib_module_names)
    for package in sorted(packages, key=lambda name: (name not in _FRAMEWORKS, name)):
        if not is_roost_module(package):
            versions[package] = _attribute(package, "__version__") or _digest_of_uninstalled(
                name for name in modules if _package(name) == package
            )
    valid = [pair for pair in versions.items() if all(map(_LABEL.fullmatch, pair))]
    return dict(valid[:_MAX_LIBRARIES])


def _digest_of_uninstalled(modules: Iterable[str]) -> str:
    """Return a stand-in for the version of code outside the project, such as in ``../common``."""
    sources = []
    for name in modules:
        if (file := _attribute(name, "__file__")).endswith(".py") and not is_installed(file):
            with suppress(OSError):
                sources.append(Source(name, Path(file).read_bytes()))
    return digest_sources(sources)[:12] if sources else ""


def _attribute(module: str, name: str) -> str:
    """Return a loaded module's text attribute; empty if there is none."""
    value = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return str(value) if isinstance(value, str) else ""


def _package(module: str) -> str:
    return module.partition(".")[0]
