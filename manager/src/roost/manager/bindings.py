"""Loading and validation of a folder of workload bindings (TOML files), without a broker."""

from pathlib import Path

from roost.manager.core.bindings.model import (
    Binding,
    BindingProblem,
    Bindings,
    InvalidBindingsError,
)
from roost.manager.core.bindings.parser import read_binding
from roost.manager.core.bindings.validation import check as check_rules

__all__ = ["Binding", "BindingProblem", "Bindings", "InvalidBindingsError", "binding_files", "load"]

_LEFTOVERS = ("._", ".#")
"""Prefixes of the metadata files of macOS and the lock files of Emacs."""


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
    if not folder.is_dir():
        text = "the folder of workload bindings does not exist; create it, or set ROOST_WORKLOADS"
        raise InvalidBindingsError([BindingProblem(str(folder), 1, text)])
    files: list[Binding] = []
    problems: list[BindingProblem] = []
    for path in binding_files(folder):
        try:
            files.append(read_binding(path.name, path.read_bytes()))
        except OSError as error:
            problems.append(BindingProblem(path.name, 1, f"cannot be read: {error.strerror}"))
        except InvalidBindingsError as error:
            problems.extend(error.problems)
    try:
        bindings = check_rules(files)
    except InvalidBindingsError as error:
        problems.extend(error.problems)
    if problems:
        raise InvalidBindingsError(problems)
    return bindings
