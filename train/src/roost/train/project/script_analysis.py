"""Static detection of scripts that never join the round and would only train locally.

The source is parsed, not run. If the result is uncertain, the script is allowed to run, and is told
at exit if it submitted nothing.
"""

import ast
import sys
from collections.abc import Iterator
from importlib.metadata import PackageNotFoundError, distribution, packages_distributions
from pathlib import Path

from roost.train.project.project_imports import ScriptProject, imported_modules
from roost.train.project.project_sources import PROJECT_SOURCES

INTEGRATION_HINT = (
    "add `import roost.train as fl`, and wrap the training code in "
    "`with fl.round(model, samples=n):`"
)
_LIBRARY = "roost.train"
_CALLS = frozenset({"round", "rounds"})
_PARTITION = "partition()"
"""A call without arguments, unlike those of `str.partition` and `np.partition`."""
_DYNAMIC_CODE_NAMES = {
    "import_module", "__import__", "exec", "runpy", "subprocess", "system", "instantiate",
    "LightningCLI",
}  # fmt: skip
"""Names that can run code which static analysis does not see."""


def may_join_round(
    script: Path, source: bytes, project: ScriptProject, calls: frozenset[str] = _CALLS
) -> bool:
    """Return whether a script, or code that it imports, may make one of these library calls."""
    scan = _SourceScan(calls)
    return (
        any(scan.is_opaque or scan.has_joined for _ in _scan_files(script, source, project, scan))
        or scan.may_join
    )


def calls_shard(script: Path, source: bytes, project: ScriptProject) -> bool:
    """Return whether a script, or a project module that it imports, partitions its data."""
    scan = _SourceScan(frozenset({"shard", _PARTITION}))
    return any(scan.has_joined for _ in _scan_files(script, source, project, scan))


def _scan_files(
    script: Path, source: bytes, project: ScriptProject, scan: "_SourceScan"
) -> Iterator[None]:
    """Add a script and the project modules that it imports to a scan, yielding after each."""
    pending, seen = [(script, source, "")], {script}
    while pending:
        _, text, package = pending.pop()
        scan.is_opaque |= b"ROOST_" in text  # it writes its outputs itself
        try:
            tree = ast.parse(text)
        except (SyntaxError, ValueError):
            scan.is_opaque = True  # let running the script report the error
            tree = ast.parse("")
        for node in ast.walk(tree):
            scan.words |= _identifiers(node)
            for name in imported_modules(node, package):
                file = project.file_of(name)
                if file is None:
                    scan.libraries.add(name)
                elif file not in seen and file.suffix == ".py":
                    seen.add(file)
                    parent_package = name if file.stem == "__init__" else name.rpartition(".")[0]
                    pending.append((file, PROJECT_SOURCES.peek(file), parent_package))
        yield


class _SourceScan:
    """The identifiers and libraries seen in a project's files."""

    def __init__(self, calls: frozenset[str]) -> None:
        self._calls = calls
        self.is_opaque = False
        self.words = set[str]()
        self.libraries = set[str]()

    @property
    def has_joined(self) -> bool:
        return bool(self.libraries & {_LIBRARY, "roost"}) and bool(self._calls & self.words)

    @property
    def may_join(self) -> bool:
        if _DYNAMIC_CODE_NAMES & self.words:
            return True
        if self.libraries & {_LIBRARY, "roost"}:
            return False  # it imports the library, and never makes the call
        known = packages_distributions()
        tops = {name.partition(".")[0] for name in self.libraries} - set(sys.stdlib_module_names)
        return any(_may_use_roost(known.get(name, [])) for name in tops)


def _identifiers(line: ast.AST) -> set[str]:
    match line:
        case ast.Call(
            func=ast.Attribute(attr="partition") | ast.Name(id="partition"), args=[], keywords=[]
        ):
            return {_PARTITION}
        case ast.Attribute(attr=word) | ast.Name(id=word) | ast.alias(name=word):
            return {word, word.rpartition(".")[2]}
        case ast.Constant(value=str(word)):
            return {word}
    return set()


def _may_use_roost(distributions: list[str]) -> bool:
    """Return whether a package may join the round: it needs Roost, or is local or unknown."""
    for name in distributions:
        try:
            installed = distribution(name)
        except PackageNotFoundError:
            return True
        needs_roost = any(
            requirement.lower().startswith("roost") for requirement in installed.requires or ()
        )
        if needs_roost or installed.read_text("direct_url.json"):
            return True
    return not distributions
