"""Record the public Python API of a release: ``python -m tests.upgrade.public_api COMMIT``.

The record holds the names that the release's API reference lists, which include every name that
its guides and examples use. It replaces the record of the previous release.

Each line of a record is a module, ``module:name`` or ``module:Class.member``. Callables are
followed by their parameter names, as in a signature; ``=`` marks an optional parameter and
``_`` a positional-only one.
"""

import ast
import inspect
import pkgutil
import re
import subprocess
import sys
import tempfile
from collections.abc import Collection, Iterator
from importlib import import_module
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).parents[2]
RECORDS = Path(__file__).with_name("api")
PACKAGES = ("roost.client", "roost.client.aio", "roost.train")
"""Packages in which a listed name is also public if they export it."""
_ENTRY = re.compile(r"^::: (roost\.[\w.]+)\n((?: +.*\n)*)", re.MULTILINE)
_MEMBERS = re.compile(r" members:( *\[[^\]]*\]|(?:\n +- \w+)+)")
_TABLE_ROW = re.compile(r"^\| `(roost\.[\w.]+)` \|(.*)", re.MULTILINE)
_PROTOCOL_METHODS = frozenset(
    {"__call__", "__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__aiter__"}
)
_MARKS = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}


def members(cls: type) -> set[str]:
    """Return the public attributes and fields that Roost defines on a class or its bases."""
    bases = [base for base in cls.__mro__ if base.__module__.startswith("roost.")]
    names = {name for base in bases for name in (*vars(base), *inspect.get_annotations(base))}
    names -= {"model_config"}
    return {name for name in names if not name.startswith("_") or name in _PROTOCOL_METHODS}


def signature(value: object) -> inspect.Signature | None:
    """Return the signature of a callable that Roost defines, or None for any other value."""
    if not (callable(value) and (inspect.isroutine(value) or inspect.isclass(value))):
        return None
    if not (getattr(value, "__module__", None) or "").startswith("roost."):
        return None
    if hasattr(value, "__members__") or getattr(value, "_is_protocol", False):
        return None  # The signature of an enum or a protocol is Python's, not Roost's.
    try:
        return inspect.signature(value)
    except ValueError:
        return None


def _parameters(value: object) -> str:
    if (found := signature(value)) is None:
        return ""
    parts: list[str] = []
    for parameter in found.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(p[0] == "*" for p in parts):
            parts.append("*")
        name = "_" if parameter.kind is parameter.POSITIONAL_ONLY else parameter.name
        optional = "" if parameter.default is parameter.empty else "="
        parts.append(_MARKS.get(parameter.kind, "") + name + optional)
    return f"({', '.join(parts)})"


def _exported(module: ModuleType) -> set[str]:
    """Return the names that a module defines, and the Roost names that it re-exports."""
    imported = {}
    for node in ast.walk(ast.parse(inspect.getsource(module))):
        if isinstance(node, ast.Import | ast.ImportFrom):
            is_roost = (getattr(node, "module", None) or "").startswith("roost")
            for alias in node.names:
                is_export = alias.asname == alias.name or hasattr(module, "__path__")
                imported[alias.asname or alias.name] = is_roost and is_export
    names = {
        name
        for name, value in vars(module).items()
        if imported.get(name, True) and not name.startswith("_") and not inspect.ismodule(value)
    }
    return names | set(getattr(module, "__all__", ()))


def _describe(module: ModuleType, name: str, only: Collection[str] = ()) -> Iterator[str]:
    """Yield the lines for a name and, for a class, its members: those in `only`, or else all."""
    value = getattr(module, name)
    yield module.__name__
    yield f"{module.__name__}:{name}{'' if only else _parameters(value)}"
    if inspect.isclass(value):
        for member in members(value) & set(only) if only else members(value):
            yield f"{module.__name__}:{name}.{member}{_parameters(getattr(value, member, None))}"


def _describe_entry(path: str, only: Collection[str]) -> Iterator[str]:
    """Yield the lines for a ``::: path`` entry, whose `members` option is `only`."""
    if inspect.ismodule(value := pkgutil.resolve_name(path)):
        module, names, only = value, only or _exported(value), ()
    else:
        parent, _, name = path.rpartition(".")
        module, names = import_module(parent), [name]
    for name in names:
        yield from _describe(module, name, only)
    for package in map(import_module, PACKAGES):
        if package.__name__.split(".")[1] == path.split(".")[1]:
            for name in _exported(package) & {*names, *only}:
                yield from _describe(package, name, only if name in names else ())


def listed_api(reference: Path) -> set[str]:
    """Return the lines of a record for the names that the pages in `reference` list."""
    lines: set[str] = set()
    for page in reference.rglob("*.md"):
        for path, settings in _ENTRY.findall(page.read_text(encoding="utf-8")):
            only = re.findall(r"\w+", "".join(_MEMBERS.findall(settings)))
            lines.update(_describe_entry(path, only))
    text = (reference / "public-api.md").read_text(encoding="utf-8")
    for path, cell in _TABLE_ROW.findall(text.partition("## Other modules")[2].split("\n## ")[0]):
        module = import_module(path)
        for listed in re.findall(r"`([\w.]+)`", cell) or _exported(module):
            name, *only = listed.split(".")
            lines.update(_describe(module, name, only))
    return lines


def record(commit: str) -> None:
    """Replace the record with that of a released commit."""
    file = RECORDS / f"{commit}.txt"
    if file.exists():
        sys.exit(f"{file} already exists, and the record of a release must not change")
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True)
    with tempfile.TemporaryDirectory() as checkout:
        subprocess.run(["tar", "-xC", checkout], input=archive.stdout, check=True)
        sys.path[:] = [
            *map(str, Path(checkout).glob("**/src")),
            *(entry for entry in sys.path if not Path(entry, "roost").is_dir()),
        ]
        lines = sorted(listed_api(Path(checkout, "docs", "reference")))
    for previous in RECORDS.glob("*.txt"):
        previous.unlink()
    file.write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(sys.argv[1])
