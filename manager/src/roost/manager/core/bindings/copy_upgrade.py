"""Three-way merge of an edited copy of a built-in binding with its current version (BIND-006).

A copy does not record its origin, so the base of the merge is the version that explains it with
the fewest edits. None stands for an absent value, since TOML has no null.
"""

# Stored: 0.5.0

from collections.abc import Sequence
from typing import Any, Final

from roost.manager.core.bindings.documents import (
    Table,
    are_arrays,
    are_tables,
    flatten,
    inherited_defaults,
    match_tables,
    used_fields,
)

_MIN_UNCHANGED: Final = 2 / 3
"""The share of a launch rule's values that a copy has in common with its original."""
_EDIT_COST: Final = 2
_BACKPORT_COST: Final = 1
"""Release notes told users to add new lines to their copies, so that is the likelier edit."""


def upgrade_copy(own: Table, versions: Sequence[Table]) -> Table:
    """Return a valid document with the changes to a built-in file since it was copied, if it was.

    Args:
        own: The user's document.
        versions: Every version of the built-in file, oldest first.
    """
    current = versions[-1]
    if own == current or not any(_is_copy(own, version) for version in versions):
        return own
    base = min(versions, key=lambda version: _distance("", version, own, current))
    return own if base is current else dict(_merge("", base, own, current))


def _is_copy(own: Table, original: Table) -> bool:
    launches, originals = own.get("launch", []), original.get("launch", [])
    for index, other in match_tables("launch", launches, originals).items():
        values, expected = flatten(launches[index]), flatten(originals[other])
        unchanged = sum(values.get(name) == value for name, value in expected.items())
        if unchanged >= _MIN_UNCHANGED * len(expected):
            return True
    return False


def _align(name: str, base: Any, own: Any, current: Any) -> list[tuple[str, Any, Any, Any]]:
    """Return the name and three versions of each child of a table or array; none for a scalar."""
    if are_tables(base or {}, own, current):
        tables = [flatten(t or {}) if name == "defaults" else t or {} for t in (base, own, current)]
        base, own, current = tables
        return [(key, base.get(key), own.get(key), current.get(key)) for key in current | own]
    if not are_arrays(name, base := base or [], own, current := current or []):
        return []
    in_base, in_current = match_tables(name, own, base), match_tables(name, own, current)
    origins = match_tables(name, current, base)
    successors = {old: new for new, old in origins.items() if new not in in_current.values()}
    in_current = {
        i: successors[old] for i, old in in_base.items() if old in successors
    } | in_current
    old, new = dict(enumerate(base)), dict(enumerate(current))
    rows = [
        (name, old.get(in_base.get(index, -1)), table, new.pop(in_current.get(index, -1), None))
        for index, table in enumerate(own)
    ]
    for index, table in new.items():
        rows.insert(index, (name, old.get(origins.get(index, -1)), None, table))
    return rows


def _distance(name: str, base: Any, own: Any, current: Any) -> int:
    """Return the cost of the edits that turn `base` into `own`."""
    if own == base:
        return 0
    if children := _align(name, base, own, current):
        return sum(_distance(*child) for child in children)
    return _BACKPORT_COST if own == current else _EDIT_COST


def _merge(name: str, base: Any, own: Any, current: Any) -> Any:
    """Apply the changes from `base` to `current` to `own`, whose edits win a conflict."""
    if own == base:
        return current
    if not (children := _align(name, base, own, current)):
        return own
    values = [(child[0], value) for child in children if (value := _merge(*child)) is not None]
    if isinstance(own, list):
        return [value for _, value in values]
    merged = dict(values)
    if name == "launch":
        merged["defaults"] = _merge_defaults(base or {}, own, current, merged)
    if name == "limits" and "auto" not in own and {"memory_mb", "out_mb"} & set(own):
        merged.pop("auto", None)  # It would turn the user's maximum into a minimum.
    return merged


def _merge_defaults(base: Table, own: Table, current: Table, merged: Table) -> Table:
    """Return the defaults for the templates that a merged launch rule has ended up with.

    An unused default is not added, because clients take a default as a sign that its field is used.
    """
    old, written, new, defaults = (
        flatten(launch.get("defaults", {})) for launch in (base, own, current, merged)
    )
    used_before, used = ({field for field, *_ in used_fields(rule)} for rule in (own, merged))
    edited = {field: value for field, value in written.items() if value != old.get(field)}
    new |= inherited_defaults(merged, edited)
    return (
        {field: value for field, value in written.items() if field in used}
        | {field: value for field, value in defaults.items() if field in used or field in written}
        | {field: value for field, value in new.items() if field in used - used_before}
        | edited
    )
