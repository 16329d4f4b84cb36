"""Operations on the TOML documents of binding files, before they are parsed into rules."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from roost.chassis.toml import Path

Table = dict[str, Any]

IDENTIFYING_KEYS: Final[Mapping[str, tuple[tuple[str, ...], ...]]] = {
    "launch": (("topic",),),
    "forward": (("from", "to"), ("from",)),
    "follow": (("topic",),),
    "schedule": (("name",),),
    "service": (("name",),),
    "inputs": (("name",), ("topic",)),
    "outputs": (("file",), ("topic",)),
    "reject": (("when",), ("reason",)),
}
"""For each array of tables, the keys that identify a table, then those to try if none matches."""
_PLACEHOLDER: Final = re.compile(r"\{([\w.-]+)(?:\[\w+])?((?:\|[\w.-]+)*)}")


def are_tables(*values: object) -> bool:
    """Return whether every value is a table."""
    return all(isinstance(value, dict) for value in values)


def are_arrays(name: str, *values: object) -> bool:
    """Return whether every value of the key `name` is an array of identifiable tables."""
    return name in IDENTIFYING_KEYS and all(
        isinstance(value, list) and are_tables(*value) for value in values
    )


def match_tables(
    name: str, left: Sequence[Table], right: Sequence[Table], *, exact: bool = False
) -> dict[int, int]:
    """Map indexes in `left` to those of the same tables in `right`, two versions of array `name`.

    With `exact`, a table whose first identifying keys differ is another table.
    """
    matches: dict[int, int] = {}
    for keys in IDENTIFYING_KEYS[name][: 1 if exact else None]:
        taken = set(matches.values())
        free: dict[str, list[int]] = {}
        for index in reversed(range(len(right))):
            if index not in taken and keys[0] in right[index]:
                free.setdefault(_identity(right[index], keys), []).append(index)
        for index, table in enumerate(left):
            if index not in matches and (candidates := free.get(_identity(table, keys))):
                matches[index] = candidates.pop()
    return matches


def _identity(table: Table, keys: Sequence[str]) -> str:
    values = map(table.get, keys)
    return repr([sorted(value.items()) if isinstance(value, dict) else value for value in values])


def flatten(table: Table, prefix: str = "") -> Table:
    """Return the values of nested tables under dotted names."""
    flat: Table = {}
    for name, value in table.items():
        flat |= flatten(value, f"{prefix}{name}.") if are_tables(value) else {prefix + name: value}
    return flat


def used_fields(value: Any, name: str = "") -> Iterator[tuple[str, ...]]:
    """Yield each message field whose default a launch rule may use, followed by its fallbacks."""
    if isinstance(value, str):
        for field, fallbacks in _PLACEHOLDER.findall(value):
            yield tuple((field + fallbacks).split("|"))
    elif isinstance(value, list):
        for item in value:
            yield from used_fields(item)
    elif isinstance(value, dict) and name != "defaults":
        for key, item in value.items():
            yield from [(key,)] if name in {"only_if", "unless"} else used_fields(item, key)


def inherited_defaults(launch: Table, edited: Table) -> Table:
    """Return the defaults that make `edited` ones effective: ``{a|b}`` reads only that of ``a``."""
    return {
        field: edited[fallback]
        for field, *fallbacks in used_fields(launch)
        for fallback in reversed(fallbacks)
        if fallback in edited
    }


def relocate_lines(merged: Table, own: Table, lines: Mapping[Path, int]) -> dict[Path, int]:
    """Return the lines of the user's document `own` by their paths in a merged document."""

    def paths(new: Any, old: Any, new_path: Path, old_path: Path) -> Iterator[tuple[Path, Path]]:
        yield new_path, old_path
        steps: Mapping[Any, Any] = {}
        if are_tables(new, old):
            steps = {key: key for key in old if key in new}
        elif are_arrays(name := str(new_path[-1]), new, old):
            steps = match_tables(name, new, old)
        for to, source in steps.items():
            yield from paths(new[to], old[source], (*new_path, to), (*old_path, source))

    return {new: lines[old] for new, old in paths(merged, own, (), ()) if old in lines}
