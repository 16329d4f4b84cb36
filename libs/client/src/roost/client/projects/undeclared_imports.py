"""Finding the installed packages that a project imports but that devices would not install.

The check is static and offline. It misses dynamic imports, and the optional imports of libraries.
"""

import ast
import json
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from importlib.metadata import Distribution, distributions
from pathlib import PurePosixPath
from typing import Final

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from roost.client.projects.folder import ProjectFolder
from roost.client.projects.requirements import read_requirements
from roost.projects.dependencies import package_name

_PRINT_PATH: Final = "import json, sys; print(json.dumps(sys.path))"
_TOP_LEVEL: Final = re.compile(r"^(\w+)(?:/|\.py,|\.[^/,]*(?:so|pyd),)", re.MULTILINE)
_CATCHES_IMPORT: Final = re.compile(r"\b(ImportError|ModuleNotFoundError|Exception)\b")


def warn_undeclared_imports(
    project: ProjectFolder, python: str, env: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning for each imported package that no declared requirement installs (PROG-097).

    Args:
        project: The project.
        python: The interpreter that runs it.
        env: The interpreter's environment variables.
    """
    try:
        requirements = read_requirements(project).dependencies.requirements
    except (OSError, ValueError) as error:
        yield f"warning: real devices cannot install this project's dependencies: {error}"
        return
    declared = set(map(package_name, requirements))
    imports = _find_library_imports(project)
    if not (modules := {name for name in imports if canonicalize_name(name) not in declared}):
        return
    with suppress(OSError, ValueError, subprocess.SubprocessError):  # This is only advice.
        command = [python, "-P", "-c", _PRINT_PATH]
        output = subprocess.check_output(command, env=env, timeout=60)  # noqa: S603 - the user's interpreter
        path = json.loads(output.strip().rpartition(b"\n")[2])
        required = _find_closure(requirements, path)
        modules = modules.difference(*map(_list_modules, filter(None, required.values())))
        # A variant, such as opencv-python-headless, provides the same modules.
        absent = [f"{name}-" for name, package in required.items() if package is None]
        for package in distributions(path=path) if modules else ():
            if provided := modules & _list_modules(package):
                modules -= provided
                name, module = canonicalize_name(str(package.name)), min(provided)
                if not any(a.startswith(f"{name}-") or name.startswith(a) for a in absent):
                    yield (
                        f"warning: on a real device, {imports[module]} cannot import {module}; "
                        f"add {name} to the project's dependencies"
                    )


def _find_closure(requirements: Iterable[str], path: list[str]) -> dict[str, Distribution | None]:
    """Return the direct and transitive requirements by name; None means not installed."""
    packages, seen = dict[str, Distribution | None](), set[tuple[str, str]]()
    pending = list(map(Requirement, requirements))
    while pending:
        requirement = pending.pop()
        name = canonicalize_name(requirement.name)
        for extra in ("", *requirement.extras):
            if (name, extra) in seen:
                continue
            seen.add((name, extra))
            package = packages[name] = next(iter(distributions(name=name, path=path)), None)
            for text in (package.requires if package else None) or ():
                if not extra and "extra ==" in text:  # Parsing these would take most of the time.
                    continue
                with suppress(ValueError):  # Old packages have invalid metadata.
                    needed = Requirement(text)
                    if not needed.marker or needed.marker.evaluate({"extra": extra}):
                        pending.append(needed)
    return packages


def _list_modules(package: Distribution) -> set[str]:
    listed = (package.read_text("top_level.txt") or "").split()
    return set(listed or _TOP_LEVEL.findall(package.read_text("RECORD") or ""))


def _find_library_imports(project: ProjectFolder) -> dict[str, str]:
    """Return the third-party modules that the entry point reaches, each with an importing file."""
    roots = [PurePosixPath(project.entry).parent, PurePosixPath(), PurePosixPath("src")]
    libraries, pending, seen = dict[str, str](), [project.entry], {project.entry}
    while pending:
        file, imports = pending.pop(), []
        with suppress(SyntaxError, ValueError, RecursionError):  # Running it reports the error.
            imports = list(_required_imports(ast.parse(project.files[file])))
        for level, name in imports:
            parts = name.split(".")
            own = project.files.keys() & {
                f"{root.joinpath(*parts[: depth + 1])}{suffix}"
                for root in (PurePosixPath(file).parents[level - 1 : level] if level else roots)
                for depth in range(len(parts))
                for suffix in (".py", "/__init__.py")
            }
            pending += sorted(own - seen)
            seen |= own
            if not (own or level or parts[0] == "roost" or parts[0] in sys.stdlib_module_names):
                libraries.setdefault(parts[0], file)
    return libraries


def _required_imports(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the relative level and the dotted name of each import that is not optional."""
    if isinstance(node, ast.Import):
        yield from ((0, alias.name) for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        yield from ((node.level, f"{node.module or ''}.{alias.name}") for alias in node.names)
    elif not (isinstance(node, ast.expr) or _guards_imports(node)):
        for child in ast.iter_child_nodes(node):
            yield from _required_imports(child)


def _guards_imports(node: ast.AST) -> bool:
    if isinstance(node, ast.Try):
        caught = (handler.type for handler in node.handlers)
        return any(not kind or _CATCHES_IMPORT.search(ast.unparse(kind)) for kind in caught)
    if isinstance(node, ast.With):
        return any(_CATCHES_IMPORT.search(ast.unparse(item)) for item in node.items)
    return isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)
