"""Field tables of messages, in which each type and each shared field is described once."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from roost.wire.topic import Topic

from specs.generate.field_types import Schema, references, type_name
from specs.generate.schemas import json_schema, messages
from specs.generate.tables import EMPTY, markdown

_BASES: Final = {
    "CurvePoint": "RoundComplete",
    "EvaluationStart": "RoundStart",
    "ExperimentStart": "RoundStart",
    "ExperimentState": "RoundComplete",
    "OrderSum": "PrivateSum",
    "PhoneKeys": "DeviceKeys",
    "PhoneReport": "Report",
    "PhoneState": "Presence",
    "PhoneTask": "TaskSpec",
    "RoundState": "RoundComplete",
    "SummingDevice": "DeviceKeys",
    "TaskRequest": "TaskSpec",
    "TaskState": "Report",
}
"""For a type that repeats many fields of another, the type whose table describes them."""

_UNSHARED_FIELDS: Final = ("`message`", "`last_refusal`")
"""Fields whose meaning differs between types, although their definitions are equal."""

_LINKED_TYPES: Final = frozenset({"Reading"})
"""Types that keep their heading, because a page links to it."""

_MAX_INLINE_FIELDS: Final = 6


class _Row(NamedTuple):
    field: str
    type: str
    default: str
    description: str


class MessageTables:
    """The tables of all message sections.

    A type is described in the first section that uses it. A small, flat type that only one field
    uses is described in that field's table.
    """

    def __init__(self, sections: Mapping[str, tuple[str, Sequence[Topic]]]) -> None:
        """Collect the types of `sections`, which maps each name to its page and its topics."""
        self._pages = {section: page for section, (page, _) in sections.items()}
        self._schemas: dict[str, Schema] = {}
        self._sections: dict[str, str] = {}
        self._topics: dict[str, list[str]] = {}
        for section, (_, topics) in sections.items():
            schemas = {name: json_schema(message) for name, message in messages(topics).items()}
            for topic in topics:
                if topic.payload:
                    self._topics.setdefault(topic.payload.__name__, []).append(topic.template)
            parts = [part for root in schemas.values() for part in root.get("$defs", {}).items()]
            for name, schema in [*schemas.items(), *sorted(parts, key=lambda part: part[0])]:
                first = self._schemas.setdefault(name, schema)
                if any(first.get(key) != schema.get(key) for key in ("properties", "enum")):
                    raise ValueError(f"two different types are called {name}")
                if "properties" in schema:
                    self._sections.setdefault(name, section)
        uses = Counter(part for name in self._sections for part in self._parts(name))
        self._inline = {
            name
            for name in self._sections.keys() - self._topics.keys() - _BASES.keys() - _LINKED_TYPES
            if uses[name] == 1
            and not self._parts(name)
            and len(self._fields(name)) <= _MAX_INLINE_FIELDS
        }

    def render(self, section: str) -> str:
        """Return a section's Markdown: its messages, then the types that they contain."""
        page = self._pages[section]
        names = (name for name, home in self._sections.items() if home == section)
        return "\n".join(self._table(name, page) for name in names if name not in self._inline)

    def _fields(self, name: str) -> dict[str, Schema]:
        """Return a type's fields except ``v``, which every message has."""
        return {
            key: field for key, field in self._schemas[name]["properties"].items() if key != "v"
        }

    def _parts(self, name: str) -> list[str]:
        return [part for part in references(self._fields(name)) if part in self._sections]

    def _summary(self, name: str) -> str:
        return str(self._schemas[name].get("description", "")).split("\n")[0].replace("``", "`")

    def _reference(self, name: str, page: str) -> str:
        """Return the text that stands for a named type on a page."""
        if name in self._inline:
            return "object"
        if name == "FailureReason":
            return "[failure reason](task-protocol.md#how-a-task-fails)"
        if name not in self._sections:
            return ", ".join(f"`{value}`" for value in self._schemas[name]["enum"])
        home = self._pages[self._sections[name]]
        return f"[{name}]({'' if home == page else home}#{name.lower()})"

    def _table(self, name: str, page: str) -> str:
        intro, rows = self._summary(name), list(self._rows(name, page))
        if name in self._topics:  # The topic table states the purpose.
            intro = f"Sent on `{'` and `'.join(self._topics[name])}`."
        if base := _BASES.get(name):
            base_rows = list(self._rows(base, page))
            same = {*base_rows, *(row._replace(description=EMPTY) for row in base_rows)}
            same = {row for row in same if row.field not in _UNSHARED_FIELDS}
            shared = [row.field for row in rows if row in same]
            others = [row.field for row in base_rows if row.field not in shared]
            link = self._reference(base, page)
            if len(others) < len(shared):
                exceptions = f" except {', '.join(others)}" if others else ""
                intro += f" It has the fields of {link}{exceptions}"
            else:
                intro += f" It has {', '.join(shared)} as in {link}"
            rows = [row for row in rows if row not in same]
            intro += ", and also these:" if rows else "."
        return f"### {name}\n\n{intro}\n" + (f"\n{_format_rows(rows)}" if rows else "")

    def _rows(self, name: str, page: str, prefix: str = "") -> Iterator[_Row]:
        required = self._schemas[name].get("required", ())
        for key, field in self._fields(name).items():
            kind = type_name(field, lambda part: self._reference(part, page))
            default = "required" if key in required else _default(field)
            description = field.get("description", "")
            part = next((part for part in references(field) if part in self._inline), None)
            if part:
                # A summary's first sentence repeats the field's description.
                subject, _, details = self._summary(part).removesuffix(".").partition(". ")
                description = description or subject[:1].lower() + subject[1:]
                description += f". {details}" if details else ""
            yield _Row(f"`{prefix}{key}`", kind, default, description or EMPTY)
            if part:
                path = ".*" * kind.count("map of") + "[]" * kind.count("list of")
                yield from self._rows(part, page, f"{key}{path}.")


def _format_rows(rows: list[_Row]) -> str:
    """Return a table without empty columns. Sibling fields that differ only in name share a row."""
    names: dict[_Row, list[str]] = {}
    for row in rows:
        parent = row.field.rpartition(".")[0]
        names.setdefault(row._replace(field=parent), []).append(row.field)
    merged = [row._replace(field=", ".join(fields)) for row, fields in names.items()]
    columns = [key for key in _Row._fields if any(getattr(row, key) != EMPTY for row in merged)]
    cells = ([getattr(row, key) for key in columns] for row in merged)
    return markdown([key.capitalize() for key in columns], cells)


def _default(field: Schema) -> str:
    default = field.get("default")
    if default in (None, [], {}):
        return EMPTY
    if isinstance(default, list) and all(value == 0 for value in default):
        return f"{len(default)} zeros"
    return f"`{default}`"
