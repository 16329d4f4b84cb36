"""Record the public Python API of a release: ``python -m tests.upgrade.public_api COMMIT``.

Each line of a record is a module, ``module:name`` or ``module:Class.member``. Callables are
followed by their parameter names, as in a signature; ``=`` marks an optional parameter and
``_`` a positional-only one. Lines that start with ``#`` are not checked.
"""

import ast
import inspect
import pkgutil
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).parents[2]
RECORDS = Path(__file__).with_name("api")
PACKAGES = ("roost.client", "roost.train")
_IMPORT = re.compile(r"\bfrom (roost(?:\.\w+)*) import (\([^)]*\)|\w+(?:, \w+)*)")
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
    if not (inspect.isroutine(value) or inspect.isclass(value)):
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


def _describe(module: ModuleType, name: str) -> Iterator[str]:
    value = getattr(module, name)
    yield f"{module.__name__}:{name}{_parameters(value)}"
    if inspect.isclass(value):
        for member in members(value):
            yield f"{module.__name__}:{name}.{member}{_parameters(getattr(value, member, None))}"


def _inventory(checkout: Path) -> Iterator[str]:
    """Yield the lines of a record for the release in `checkout`."""
    sys.path[:] = [
        *map(str, checkout.glob("**/src")),
        *(entry for entry in sys.path if not Path(entry, "roost").is_dir()),
    ]
    for package in PACKAGES:
        if not any(checkout.glob(f"**/src/{package.replace('.', '/')}")):
            continue
        submodules = pkgutil.walk_packages(import_module(package).__path__, f"{package}.")
        for name in (package, *(info.name for info in submodules if "._" not in info.name)):
            module = import_module(name)
            yield name
            for export in _exported(module):
                yield from _describe(module, export)
    page = (checkout / "docs/reference/public-api.md").read_text(encoding="utf-8")
    table = page.partition("## Other modules")[2].partition("\n## ")[0]
    for name, exports in re.findall(r"^\| `(roost[\w.]+)` \|(.*)", table, re.MULTILINE):
        module = import_module(name)
        yield name
        for export in re.findall(r"`(\w+)`", exports) or _exported(module):
            yield from _describe(module, export)
    documents = {*checkout.rglob("*.md"), *checkout.glob("examples/**/*.py")}
    for document in documents | set(checkout.glob("examples/**/*.ipynb")):
        for name, exports in _IMPORT.findall(document.read_text(encoding="utf-8")):
            module = import_module(name)
            yield name
            for export in re.findall(r"\w+", exports):
                if inspect.ismodule(getattr(module, export, module)):
                    yield import_module(f"{name}.{export}").__name__
                else:
                    yield from _describe(module, export)


def record(commit: str) -> None:
    """Write the record of a released commit."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True)
    with tempfile.TemporaryDirectory() as checkout:
        subprocess.run(["tar", "-xC", checkout], input=archive.stdout, check=True)
        lines = sorted(set(_inventory(Path(checkout))))
    RECORDS.mkdir(exist_ok=True)
    (RECORDS / f"{commit}.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(sys.argv[1])
