"""The versions of the built-in binding files, which other Roost packages install as data."""

import tomllib
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

import roost
from roost.manager.core.bindings.documents import Table


@cache
def read_binding_history() -> Mapping[str, Sequence[Table]]:
    """Return the versions of each built-in file by its name, oldest first."""
    files = (
        file
        for part in roost.__path__
        for file in Path(part).glob("*/binding_history/*/[0-9]*.toml")
    )
    history: dict[str, list[Table]] = {}
    for file in sorted(files, key=lambda file: file.name):
        version = tomllib.loads(file.read_text(encoding="utf-8"))
        history.setdefault(f"{file.parent.name}.toml", []).append(version)
    return history
