"""The source files with which a simulation starts."""

import ast
import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from roost.client.errors import UsageError
from roost.client.projects.attachments import LocalAttachments
from roost.train.project.project_imports import imported_modules

if TYPE_CHECKING:
    from roost.projects.dependencies import Dependencies


@dataclass(frozen=True)
class Sources:
    """A script and its project's modules, read once.

    Attributes:
        entry: The script's name within `files`.
        files: The contents by relative path.
        folder: The folder of the original files, or None if the run must write them out.
        project: The name of the project, in whose folder the script runs, or None.
        origin: The project's original folder, which may contain data, or None.
        settings: The project's `[tool.roost]` table.
        attachments: The project's base models and large files, or None.
        dependencies: The project's dependencies, or None if they are unknown.
        requirement_hint: The instruction to declare another dependency, with `{}` for its name.
        left_out_warning: The warning about files that may be missing from the project, or None.
        find_conflict: Asks the index why the dependencies cannot be resolved; None for a script.
    """

    entry: str = ""
    files: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    folder: Path | None = None
    project: str | None = None
    origin: Path | None = None
    settings: Mapping[str, object] = field(default_factory=dict)
    attachments: LocalAttachments | None = None
    dependencies: "Dependencies | None" = None
    requirement_hint: str = ""
    left_out_warning: str | None = None
    find_conflict: Callable[[], str | None] | None = field(default=None, compare=False, repr=False)

    def mention(self, pattern: bytes) -> bool:
        """Return whether a regular expression occurs in the code."""
        return any(re.search(pattern, source) for source in self._code())

    @cached_property
    def uses_cache(self) -> bool:
        """Whether the code refers to `roost.train.cache`, under any name."""
        return any(_uses_cache(source) for source in self._code() if b"cache" in source)

    @cached_property
    def digest(self) -> str:
        """The SHA-256 digest of all files, in hexadecimal."""
        digests = [(name, hashlib.sha256(self.files[name]).digest()) for name in sorted(self.files)]
        return hashlib.sha256(repr(digests).encode()).hexdigest()

    def strings(self) -> Iterator[str]:
        """Yield the string literals of the code."""
        for node in (node for source in self._code() for node in _nodes(source)):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield node.value

    def _code(self) -> Iterator[bytes]:
        return (source for name, source in self.files.items() if name.endswith((".py", self.entry)))


def read_script(script: Path) -> Sources:
    """Read a script and the modules that it imports from its folder.

    Raises:
        UsageError: If one is unreadable.
    """
    file = script.resolve()
    try:
        return Sources(
            file.name, with_imports(file.name, file.read_bytes(), file.parent), file.parent
        )
    except OSError as error:
        raise UsageError(f"cannot read {error.filename}: {error.strerror}") from error


def with_imports(entry: str, source: bytes, folder: Path) -> dict[str, bytes]:
    """Return a script and the modules that it imports from a folder, directly or indirectly."""
    files, pending = {entry: source}, [entry]
    while pending:
        package = ".".join(PurePosixPath(pending[-1]).parent.parts)
        for node in _nodes(files[pending.pop()]):
            for stem in (name.replace(".", "/") for name in imported_modules(node, package)):
                for name in (f"{stem}.py", f"{stem}/__init__.py"):
                    if name not in files and (folder / name).is_file():
                        files[name] = (folder / name).read_bytes()
                        pending.append(name)
    return files


def _nodes(source: bytes) -> list[ast.AST]:
    with suppress(SyntaxError, ValueError):  # Running it reports the error.
        return list(ast.walk(ast.parse(source)))
    return []


def _uses_cache(source: bytes) -> bool:
    imported: dict[str, str] = {}
    owners = set[str]()
    for node in _nodes(source):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            imported |= {alias.asname or alias.name: prefix + alias.name for alias in node.names}
        elif isinstance(node, ast.Attribute) and node.attr == "cache":
            owners.add(ast.unparse(node.value))
    return "roost.train.cache" in imported.values() or "roost.train" in map(imported.get, owners)
