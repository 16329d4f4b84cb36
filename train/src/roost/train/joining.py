"""Telling a script that would train for itself alone, before it does.

Its text is read and nothing is run. Where text cannot tell, the script has the benefit of the
doubt, and hears at its end that it handed nothing in.
"""

import ast
import sys
from importlib.metadata import PackageNotFoundError, distribution, packages_distributions
from pathlib import Path

from roost.train.sources import Project, imported

LINES = (
    "add `import roost.train as fl`, and put what trains the model into "
    "`with fl.round(model, samples=n):`"
)
_LIBRARY = "roost.train"
_CALLS = frozenset({"round", "rounds"})
#: What may run files that nobody sees in the text.
_HIDING = {"import_module", "__import__", "exec", "runpy", "subprocess", "system", "instantiate",
           "LightningCLI"}  # fmt: skip


def may_join(script: Path, source: bytes, project: Project, calls: frozenset[str] = _CALLS) -> bool:
    """Whether a script makes one of these calls of the library, or may in what it imports."""
    found = _Found(calls)
    left, seen = [(script, source, "")], {script}
    while left:
        _, text, package = left.pop()
        if b"ROOST_" in text:
            return True  # it writes its outputs itself
        try:
            tree = ast.parse(text)
        except (SyntaxError, ValueError):
            return True  # it shall say so itself
        for line in ast.walk(tree):
            found.words |= _words(line)
            for name in imported(line, package):
                file = project.file_of(name)
                if file is None:
                    found.libraries.add(name)
                elif file not in seen and file.suffix == ".py":
                    seen.add(file)
                    within = name if file.stem == "__init__" else name.rpartition(".")[0]
                    left.append((file, file.read_bytes(), within))
        if found.has_joined:
            return True
    return found.may_join


class _Found:
    """What the files of a project name."""

    def __init__(self, calls: frozenset[str]) -> None:
        self._calls = calls
        self.words = set[str]()
        self.libraries = set[str]()

    @property
    def has_joined(self) -> bool:
        return bool(self.libraries & {_LIBRARY, "roost"}) and bool(self._calls & self.words)

    @property
    def may_join(self) -> bool:
        if _HIDING & self.words:
            return True
        if self.libraries & {_LIBRARY, "roost"}:
            return False  # it imports the library, and never makes the call
        known = packages_distributions()
        tops = {name.partition(".")[0] for name in self.libraries} - set(sys.stdlib_module_names)
        return any(_may_lead_there(known.get(name, [])) for name in tops)


def _words(line: ast.AST) -> set[str]:
    match line:
        case ast.Attribute(attr=word) | ast.Name(id=word) | ast.alias(name=word):
            return {word, word.rpartition(".")[2]}
        case ast.Constant(value=str(word)):
            return {word}
    return set()


def _may_lead_there(distributions: list[str]) -> bool:
    """Whether a library may join for the script: it says so, or is somebody's own."""
    for name in distributions:
        try:
            found = distribution(name)
        except PackageNotFoundError:
            return True
        needs = any(each.lower().startswith("roost") for each in found.requires or ())
        if needs or found.read_text("direct_url.json"):
            return True
    return not distributions
