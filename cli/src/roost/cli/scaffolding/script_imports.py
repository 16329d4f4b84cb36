"""Inferring a script's dependencies from its imports, without running it."""

import ast
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.wire.notes import Note, NoteCallback

_PACKAGE_NAMES: Final = {
    "Bio": "biopython", "PIL": "pillow", "bs4": "beautifulsoup4", "cv2": "opencv-python-headless",
    "dateutil": "python-dateutil", "dotenv": "python-dotenv", "hydra": "hydra-core",
    "imblearn": "imbalanced-learn", "mpl_toolkits": "matplotlib", "skimage": "scikit-image",
    "sklearn": "scikit-learn", "yaml": "pyyaml",
}  # fmt: skip
"""Well-known packages whose modules have other names."""


@dataclass
class ScriptScan:
    """The libraries and functions that a script and its local modules use.

    Attributes:
        libraries: The imported top-level modules, apart from local, standard and optional ones.
        calls: The last part of the name of each function that is called.
    """

    libraries: set[str] = field(default_factory=set)
    calls: set[str] = field(default_factory=set)


def scan_script(script: Path, folder: Path) -> ScriptScan:
    """Scan a script, and the modules that it imports from its project's folder.

    Raises:
        UsageError: If one of the files is not valid Python.
    """
    scan, pending, seen = ScriptScan(), [script], {script}
    while pending:
        file = pending.pop()
        try:
            tree = ast.parse(file.read_bytes())
        except (SyntaxError, ValueError) as error:
            raise UsageError(f"cannot read the imports of {file}: {error}") from None
        calls = (node.func for node in ast.walk(tree) if isinstance(node, ast.Call))
        scan.calls |= {getattr(call, "attr", getattr(call, "id", "")) for call in calls}
        for level, name in _required_imports(tree):
            roots = file.parents[level - 1 : level] or (script.parent, folder, folder / "src")
            parts = name.split(".")
            if local := list(_find_local_files(roots, parts)):
                pending += set(local) - seen
                seen.update(local)
            elif not level and not any(any((root / parts[0]).glob("**/*.py")) for root in roots):
                scan.libraries.add(parts[0])
    scan.libraries -= sys.stdlib_module_names
    return scan


def find_packages(modules: set[str], note: NoteCallback) -> dict[str, str]:
    """Return the package that provides each module, and report those that are uncertain."""
    installed, packages = packages_distributions(), {}
    for module in sorted(modules - {"roost"}):
        providers = sorted(set(installed.get(module, ())))
        if len(providers) == 1:
            packages[module] = providers[0]
        elif module in _PACKAGE_NAMES:
            packages[module] = _PACKAGE_NAMES[module]
        elif providers:
            note(
                Note.warning(
                    f"{', '.join(providers)} all provide {module}; declare the one you use"
                )
            )
        else:
            packages[module] = module.strip("_")
            note(
                Note.warning(
                    f"{module} is not installed here; check that its package has that name"
                )
            )
    return packages


def _required_imports(node: ast.AST) -> Iterator[tuple[int, str]]:
    """Yield the level and dotted name of each import, except optional ones and those for typing."""
    children = list(ast.iter_child_nodes(node))
    match node:
        case ast.Import(names=names):
            yield from ((0, alias.name) for alias in names)
        case ast.ImportFrom(module=module, names=names, level=level):
            yield from ((level, f"{module or ''}.{alias.name}".lstrip(".")) for alias in names)
        case ast.If(test=test) if ast.unparse(test).removeprefix("typing.") == "TYPE_CHECKING":
            children = list(node.orelse)
        case ast.Try(handlers=handlers) if any(map(_tolerates_missing_module, handlers)):
            children = [*handlers, *node.finalbody]
    for child in children:
        yield from _required_imports(child)


def _tolerates_missing_module(handler: ast.ExceptHandler) -> bool:
    caught = ast.unparse(handler.type) if handler.type else ""
    is_caught = "ImportError" in caught or "ModuleNotFoundError" in caught
    return is_caught and not any(isinstance(node, ast.Raise) for node in handler.body)


def _find_local_files(roots: Sequence[Path], parts: list[str]) -> Iterator[Path]:
    """Yield the project files that importing a dotted name runs."""
    for root in roots:
        for length in range(1, len(parts) + 1):
            path = root.joinpath(*parts[:length])
            yield from filter(Path.is_file, (path.with_suffix(".py"), path / "__init__.py"))
