"""Binding files that hold only their differences from another file (BIND-005)."""

from typing import Final

from roost.chassis.toml import Path
from roost.manager.core.bindings.documents import (
    IDENTIFYING_KEYS,
    Table,
    are_arrays,
    are_tables,
    flatten,
    inherited_defaults,
    match_tables,
)

_REMOVE: Final = "remove"


class ExtensionError(ValueError):
    """The difference at `path` refers to something that the extended file lacks."""

    def __init__(self, path: Path, text: str) -> None:
        super().__init__(text)
        self.path = path


def extend(base: Table, own: Table, path: Path = ()) -> Table:
    """Return the table `base` with the user's differences applied.

    Raises:
        ExtensionError: If `own` changes or removes something that `base` lacks.
    """
    merged = dict(base)
    for name, value in own.items():
        here, inherited = (*path, name), base.get(name)
        if name == _REMOVE and isinstance(value, list):
            for key in map(str, value):
                if key not in base:
                    raise ExtensionError(
                        here, f"cannot remove {key!r:.80}; the extended table has {', '.join(base)}"
                    )
                merged.pop(key, None)
        elif name == "defaults" and are_tables(value, inherited):
            edited = flatten(value)
            edited = inherited_defaults(base, edited) | edited
            merged[name] = extend(flatten(base[name]), edited, here)
        elif are_tables(value, inherited):
            merged[name] = extend(base[name], value, here)
        elif value and are_arrays(name, value, inherited):
            merged[name] = _extend_array(name, base[name], value, here)
        else:
            merged[name] = value
    return merged


def _extend_array(name: str, base: list[Table], own: list[Table], path: Path) -> list[Table]:
    matches, merged = match_tables(name, own, base, exact=True), dict(enumerate(base))
    for index, table in enumerate(own):
        is_removed = table.get(_REMOVE) is True
        if index in matches and is_removed:
            del merged[matches[index]]
        elif index in matches:
            merged[matches[index]] = extend(base[matches[index]], table, (*path, index))
        elif is_removed or (name == "launch" and "key" not in table):
            keys = IDENTIFYING_KEYS[name][0]
            known = (" and ".join(f"{key} = {other.get(key)!r}" for key in keys) for other in base)
            raise ExtensionError(
                (*path, index),
                f"this table matches no '{name}' of the extended file; write {', or '.join(known)}",
            )
        else:
            merged[len(base) + index] = table
    return list(merged.values())
