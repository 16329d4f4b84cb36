"""Static discovery of a script's project modules and imports, without running them."""

import ast
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path


class ScriptProject:
    """The files in a script's folder, which unlike libraries may change between tasks.

    Args:
        folder: The script's folder, which may also contain a virtual environment.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._libraries = {Path(sysconfig.get_path(name)) for name in ("purelib", "platlib")}

    def has(self, file: str | None) -> bool:
        """Return whether a module's file belongs to the project."""
        path = Path(file or "")
        return path.is_relative_to(self._folder) and not any(
            map(path.is_relative_to, self._libraries)
        )

    def file_of(self, name: str) -> Path | None:
        """Return the file of a project module; None for libraries and missing modules."""
        first, *rest = name.split(".")
        # A module that is missing, or on which a library's finder fails, is not in the project.
        with suppress(Exception):
            spec: ModuleSpec | None = find_spec(first)
            for part in rest:
                if spec is None:
                    return None
                # Not `find_spec`, which would run the package.
                search_path = spec.submodule_search_locations
                spec = PathFinder.find_spec(f"{spec.name}.{part}", search_path)
            if spec is not None and spec.has_location and self.has(spec.origin):
                return Path(str(spec.origin))
        return None


def imported_modules(line: ast.AST, package: str) -> Iterator[str]:
    """Yield the modules that an import statement may load, parent packages first.

    Args:
        line: A syntax tree node.
        package: The package that contains its file; empty for a script.
    """
    names = []
    if isinstance(line, ast.Import):
        names = [alias.name for alias in line.names]
    elif isinstance(line, ast.ImportFrom):
        with suppress(ImportError):  # a relative import beyond the top-level package
            module = resolve_name("." * line.level + (line.module or ""), package)
            names = [module, *(f"{module}.{alias.name}" for alias in line.names)]
    for name in names:
        parts = name.split(".")
        yield from (".".join(parts[:n]) for n in range(1, len(parts) + 1))
