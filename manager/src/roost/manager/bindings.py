"""Loading and validation of a folder of workload bindings (TOML files), without a broker."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from roost.manager.binding_history import read_binding_history
from roost.manager.core.bindings.documents import Table
from roost.manager.core.bindings.model import (
    Binding,
    BindingProblem,
    Bindings,
    InvalidBindingsError,
)
from roost.manager.core.bindings.parser import parse_binding
from roost.manager.core.bindings.source import BindingSource
from roost.manager.core.bindings.validation import check as check_rules

__all__ = [
    "Binding",
    "BindingProblem",
    "Bindings",
    "InvalidBindingsError",
    "LoadedFolder",
    "binding_files",
    "load",
    "load_folder",
]

_LEFTOVERS = ("._", ".#")
"""Prefixes of the metadata files of macOS and the lock files of Emacs."""


@dataclass(frozen=True, slots=True)
class LoadedFolder:
    """The valid bindings of one folder.

    Attributes:
        bindings: The rules in effect.
        documents: The documents that another folder's files can extend, by file name.
        replaced: The names of the folder's files and of those that they extend.
        warnings: Misspelled defaults, and copies of built-in files that could not be upgraded.
    """

    bindings: Bindings
    documents: Mapping[str, Table]
    replaced: frozenset[str]
    warnings: tuple[str, ...]


def binding_files(folder: Path) -> list[Path]:
    """Return a folder's ``*.toml`` files, whatever the case of the suffix, sorted by name."""
    return sorted(
        path
        for path in folder.glob("*")
        if path.suffix.lower() == ".toml" and not path.name.startswith(_LEFTOVERS)
    )


def load(folder: Path) -> Bindings:
    """Load the workload bindings from every ``*.toml`` file in a folder, in name order.

    Raises:
        InvalidBindingsError: If there are problems; lists all of them with file and line.
    """
    return load_folder(folder, {}).bindings


def load_folder(folder: Path, builtin: Mapping[str, Table]) -> LoadedFolder:
    """Load a folder like `load`. Its files may also extend the documents in `builtin`."""
    if not folder.is_dir():
        text = "the folder of workload bindings does not exist; create it, or set ROOST_WORKLOADS"
        raise InvalidBindingsError([BindingProblem(str(folder), 1, text)])
    sources: dict[str, BindingSource] = {}
    files: dict[str, Binding] = {}
    problems: list[BindingProblem] = []
    for path in binding_files(folder):
        with _collect(problems, path.name):
            source = sources[path.name] = BindingSource.read(path.name, path.read_bytes())
            if not source.extends:
                files[path.name] = parse_binding(source)
    warnings = _upgrade_copies(sources, files)
    documents = {name: sources[name].document for name in files}
    installed = {name: versions[-1] for name, versions in read_binding_history().items()}
    bases = {**installed, **builtin, **documents}
    extended = {name: str(source.extends) for name, source in sources.items() if source.extends}
    files = {name: binding for name, binding in files.items() if name not in extended.values()}
    for name in extended:
        with _collect(problems, name):
            files[name] = parse_binding(sources[name].extended(bases))
            problems += files[name].typos
    with _collect(problems, str(folder)):
        bindings = check_rules(files[name] for name in sorted(files))
    if problems:
        raise InvalidBindingsError(problems)
    warnings += tuple(str(typo) for binding in bindings.files for typo in binding.typos)
    return LoadedFolder(bindings, documents, frozenset({*sources, *extended.values()}), warnings)


def _upgrade_copies(
    sources: dict[str, BindingSource], files: dict[str, Binding]
) -> tuple[str, ...]:
    """Upgrade the copies of built-in files in place, and return a warning for each failure.

    A copy that would become invalid stays as written, so that an upgrade never stops the manager.
    """
    warnings = []
    for name in files:
        source = sources[name].upgraded(read_binding_history().values())
        if source is sources[name]:
            continue
        try:
            binding = parse_binding(source)
            check_rules((files | {name: binding}).values())
        except InvalidBindingsError as error:
            warnings.append(
                f"{name} ignores newer request fields, because it cannot be merged with the "
                f"current built-in binding: {error.problems[0]}. Rewrite it with `extends`, or add "
                "`extends = false` to use it as written"
            )
        else:
            sources[name], files[name] = source, binding
    return tuple(warnings)


@contextmanager
def _collect(problems: list[BindingProblem], file: str) -> Iterator[None]:
    """Add the block's errors to `problems` instead of raising them."""
    try:
        yield
    except OSError as error:
        problems.append(BindingProblem(file, 1, f"cannot be read: {error.strerror}"))
    except InvalidBindingsError as error:
        problems.extend(error.problems)
