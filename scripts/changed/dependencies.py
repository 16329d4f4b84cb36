"""The files that each Python file depends on, found in its text without importing it."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from posixpath import basename, dirname
from typing import Final

_IMPORT: Final = re.compile(r"\n[ ]*(?:from ([\w.]+) import (\([^)]*\)|.*)|import ([\w.]+))")
#: A string that may name a file or a module, such as "docs/index.md" or "roost.cli".
_QUOTED_NAME: Final = re.compile(r'"([\w./-]+)"')
#: A string that matches more files than this, such as "pyproject.toml", names none of them.
_MAX_NAMESAKES: Final = 3


def _module_name(path: str) -> str:
    below_root = path.partition("/src/")[2] or path
    return below_root.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _imported_names(path: str, text: str) -> Iterator[str]:
    """Yield the absolute dotted names that a file imports, including the enclosing packages."""
    for origin, members, plain in _IMPORT.findall(f"\n{text}"):
        module = plain or origin.lstrip(".")
        if dots := len(origin) - len(origin.lstrip(".")):
            package = _module_name(f"{dirname(path)}/module.py").split(".")[:-dots]
            module = ".".join(filter(None, [*package, module]))
        yield from (f"{module}.{member}" for member in re.findall(r"\w+", members))
        while module:
            yield module
            module = module.rpartition(".")[0]


def find_dependents(paths: Iterable[str], sources: Mapping[str, str]) -> dict[str, set[str]]:
    """Map each file to the Python files that import it, name it in a string or use its fixtures.

    Args:
        paths: All files of the repository, including the files that the change has deleted.
        sources: The text of each Python file that exists.
    """
    modules: dict[str, str] = {}
    namesakes = defaultdict(list)
    for path in paths:
        namesakes[basename(path)].append(path)
        if path.endswith(".py"):
            modules[_module_name(path)] = path
    dependents = defaultdict(set)
    for path, text in sources.items():
        used = {modules[name] for name in _imported_names(path, text) if name in modules}
        for name in set(_QUOTED_NAME.findall(text)):
            if "." in name:
                used.update(modules[n] for n in (name, f"{name}.__main__") if n in modules)
            named = [f for f in namesakes.get(basename(name), ()) if f"/{f}".endswith(f"/{name}")]
            used.update(named if len(named) <= _MAX_NAMESAKES else {name}.intersection(named))
        folder = path
        while basename(path).startswith("test_") and (folder := dirname(folder)):
            used.add(f"{folder}/conftest.py")
        for file in used:
            dependents[file].add(path)
    return dict(dependents)
