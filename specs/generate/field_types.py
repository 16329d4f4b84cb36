"""Short names for the types in JSON Schemas."""

from collections.abc import Callable, Iterator
from typing import Any, Final, TypeAlias

from pydantic import TypeAdapter
from roost.wire.ids import DerivedId, Id, Sha256

from specs.generate.tables import markdown

Schema: TypeAlias = dict[str, Any]

_MAX_INTEGER: Final = 2**53 - 1
"""The bound of every integer (WIRE-061), which the tables omit."""

_PATTERNS: Final = {
    TypeAdapter(Id).json_schema()["pattern"]: "id",
    TypeAdapter(DerivedId).json_schema()["pattern"]: "derived id",
    TypeAdapter(Sha256).json_schema()["pattern"]: "SHA-256",
}
"""Display names of string types, by pattern."""

_SUBPATTERNS: Final = {
    r"((oci://|blob:|file:)\S+|program:[A-Za-z0-9][A-Za-z0-9._-]{0,63})": "IMAGE",
    "[A-Za-z0-9][A-Za-z0-9-]{0,31}(?:_[A-Za-z0-9-]{1,32}){0,3}": "MODEL",
    "[A-Za-z0-9][A-Za-z0-9._-]{0,63}": "ID",
}
"""Names of frequent parts of patterns, outermost first."""

_ALIASES: Final = {
    "integer (≥ 0)": "count",
    "number (≥ 0, ≤ 604800)": "duration",
    "number (> 0, ≤ 604800)": "positive duration",
    "string (at most 4096 characters)": "text",
    r"string (at most 1024 characters, matches `^[^+#\x00]+$`)": "topic",
    "string (matches `^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)": "file name",
    "string (at most 64 characters)": "short text",
    "string (matches `^04[0-9a-f]{128}$`)": "public key",
    "string (matches `^[0-9a-f]{128}$`)": "signature",
}
"""Names of frequent types, by definition."""


def alias_table() -> str:
    """Return the table that defines the names of frequent types."""
    rows = [(name, text) for text, name in _ALIASES.items()]
    rows += [(f"`{name}` in a pattern", f"`{text}`") for text, name in _SUBPATTERNS.items()]
    return markdown(("Name", "Definition"), rows)


def references(node: Any) -> Iterator[str]:
    """Yield the name of each type that a part of a schema refers to."""
    if isinstance(node, dict):
        if "$ref" in node:
            yield node["$ref"].rsplit("/", 1)[-1]
        node = list(node.values())
    if isinstance(node, list):
        for child in node:
            yield from references(child)


def type_name(field: Schema, reference: Callable[[str], str]) -> str:
    """Name a field's type briefly. `reference` returns the text for a named type."""
    if "$ref" in field:
        return reference(next(references(field)))
    if "anyOf" in field:
        options = (option for option in field["anyOf"] if option.get("type") != "null")
        return " or ".join(type_name(option, reference) for option in options)
    if "enum" in field:
        return ", ".join(f"`{value}`" for value in field["enum"])
    kind = str(field.get("type", "any"))
    if kind == "array" and isinstance(field.get("items"), dict):
        return f"list of {type_name(field['items'], reference)}"
    for values in (field.get("additionalProperties"), *field.get("patternProperties", {}).values()):
        if isinstance(values, dict):
            return f"map of {type_name(values, reference)}"
    definition = _PATTERNS.get(field.get("pattern")) or kind + bounds(field)
    for pattern, name in _SUBPATTERNS.items():
        definition = definition.replace(pattern, name)
    return _ALIASES.get(definition, definition)


def bounds(field: Schema) -> str:
    """Return a field's constraints in parentheses, or an empty string if it has none."""
    names = {
        "minimum": "≥ {}",
        "exclusiveMinimum": "> {}",
        "maximum": "≤ {}",
        "exclusiveMaximum": "< {}",
    }
    constraints = [
        text.format(_number(field[name]))
        for name, text in names.items()
        if name in field and abs(field[name]) < _MAX_INTEGER
    ]
    pattern = field.get("pattern", "")
    if "maxLength" in field:
        constraints.append(f"at most {field['maxLength']} characters")
    if pattern:
        constraints.append(f"matches `{pattern}`")
    return f" ({', '.join(constraints)})" if constraints else ""


def _number(value: float) -> str:
    """Format a bound briefly, without rounding it."""
    short = f"{value:g}"
    return short if float(short) == value else str(value)
