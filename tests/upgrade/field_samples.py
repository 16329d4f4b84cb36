"""Deterministic JSON samples of a type, which together use every field, variant and enum value.

Each value derives from its field's name, so a value that lands in the wrong field is noticed.
"""

import hashlib
import json
import random
import re
from collections.abc import Iterator
from itertools import zip_longest

from pydantic import TypeAdapter, ValidationError

_START = {
    "experiment_id": "e", "rounds": 2, "model_uri": "fl/models/m_v0", "participants": ["a"],
    "task_wasm_image": "file:x", "k_of_n": 1, "timeout_s": 300.0,
}  # fmt: skip
EXAMPLES = {
    "CellRange.cells": [6],
    "CellRange.columns": [3],
    "CellRange.counts": [2],
    "Experiment.payload": [json.dumps(_START)],
    "Manifest.chunks": [3],
    "Manifest.v": [2],
    "TaskStream.topics": [["sensors/air"], ["$local/air"]],
    "objective": ["max:f1"],
}
"""Values for the fields whose rules are not in their types, by `Class.field` or by `field`."""
_ATTEMPTS = 2000
_CLASSES = ("dataclass", "model", "named-tuple")


def class_fields(schema: dict) -> dict[str, dict]:
    """Return the pydantic core schema of each stored field of a class, by name."""
    while "fields" not in schema or schema["type"] == "dataclass":
        schema = schema["schema"]
    fields = schema["fields"]
    named = fields.items() if isinstance(fields, dict) else ((f["name"], f) for f in fields)
    return {name: f["schema"] for name, f in named if not f.get("serialization_exclude")}


def class_schemas(schema: dict | list | tuple) -> Iterator[dict]:
    """Yield the core schema of every class that a core schema contains, at any depth."""
    if isinstance(schema, dict):
        if schema.get("type") in _CLASSES:
            yield schema
        schema = list(schema.values())
    for part in schema:
        if isinstance(part, dict | list | tuple):
            yield from class_schemas(part)


class Sampler:
    """A generator of samples, which builds those of each class once."""

    def __init__(self) -> None:
        self._definitions: dict[str, dict] = {}
        self._objects: dict[type, list] = {}

    def samples(self, schema: dict, field: str) -> list:
        """Return the samples of a core schema, for the field with the name `Class.field`."""
        self._definitions |= {each["ref"]: each for each in schema.get("definitions", ())}
        match schema["type"]:
            case "definition-ref":
                return self.samples(self._definitions[schema["schema_ref"]], field)
            case "dataclass" | "model" | "named-tuple":
                if schema["cls"] not in self._objects:
                    self._objects[schema["cls"]] = []  # This ends the recursion of a type.
                    self._objects[schema["cls"]] = self._build_objects(schema)
                return self._objects[schema["cls"]]
            case "definitions" | "default" | "nullable" | "function-after" | "function-before":
                return self.samples(schema["schema"], field)
            case "union":
                return [value for each in schema["choices"] for value in self.samples(each, field)]
            case "tuple" | "list" | "frozenset" | "set" | "dict":
                return self._build_collections(schema, field)
        return _scalars(schema, field)

    def _build_collections(self, schema: dict, field: str) -> list:
        if schema["type"] == "dict":
            key, *_ = self.samples(schema["keys_schema"], f"{field}.key")
            return [{str(key): value} for value in self.samples(schema["values_schema"], field)]
        items = schema["items_schema"]
        if isinstance(items, dict) or "variadic_item_index" in schema:
            item = items if isinstance(items, dict) else items[0]
            length = max(1, schema.get("min_length", 1))
            columns = [self.samples(item, f"{field}.{n}") for n in range(length)]
        else:
            columns = [self.samples(item, f"{field}.{n}") for n, item in enumerate(items)]
        return (
            [
                [
                    column[0] if value is None else value
                    for column, value in zip(columns, row, strict=True)
                ]
                for row in zip_longest(*columns)
            ]
            if all(columns)
            else []
        )

    def _build_objects(self, schema: dict) -> list:
        """Pack the samples of a class's fields into few objects that its validators accept."""
        name, fields = schema["cls"].__name__, class_fields(schema)
        options = {
            field: EXAMPLES.get(f"{name}.{field}") or self.samples(each, f"{name}.{field}")
            for field, each in fields.items()
        }
        required = {field for field, each in fields.items() if each["type"] != "default"}
        search = _ObjectSearch(schema["cls"], options, required)
        objects = search.pack() if fields else [{}]
        is_positional = schema["type"] == "named-tuple"
        return [[each[f] for f in fields] for each in objects] if is_positional else objects


class _ObjectSearch:
    """A search for valid combinations, because some fields require or exclude others."""

    def __init__(self, type_: type, options: dict[str, list], required: set[str]) -> None:
        self._adapter, self._options, self._required = TypeAdapter(type_), options, required
        self._random = random.Random(0)

    def pack(self) -> list[dict]:
        """Return objects that together have every option that some valid object can have."""
        unused = {field: list(values) for field, values in self._options.items()}
        objects = []
        for field, values in unused.items():
            while values:
                if (found := self._find(field, values.pop(0))) is None:
                    continue
                for other, others in unused.items():
                    if other != field and others and self._is_valid(found | {other: others[0]}):
                        found[other] = others.pop(0)
                objects.append(found)
        return objects

    def _find(self, field: str, value: object) -> dict | None:
        """Return a valid object with a value, with as few optional fields as chance finds."""
        for attempt in range(_ATTEMPTS):
            share = min(attempt / 200, 0.3)
            found = {
                name: self._random.choice(values) if attempt else values[-1]
                for name, values in self._options.items()
                if values and (name in self._required or self._random.random() < share)
            } | {field: value}
            if self._is_valid(found):
                return found
        return None

    def _is_valid(self, fields: dict) -> bool:
        try:
            self._adapter.validate_json(json.dumps(fields))
        except ValidationError:
            return False
        return True


def _scalars(schema: dict, field: str) -> list:
    digest = hashlib.sha512(field.encode()).hexdigest()
    match schema["type"]:
        case "bool":
            return [True, False]
        case "enum":
            return [member.value for member in schema["members"]]
        case "literal":
            return list(schema["expected"])
        case "int" | "float":
            return [_number(schema, int(digest[:8], 16))]
        case "any":
            return [{field: [1, 0.5, True, None]}]
        case "str" | "bytes":
            return _texts(schema, field, digest)[:1]
    raise NotImplementedError(f"{field}: add the schema type {schema['type']!r} to {__file__}")


def _number(schema: dict, seed: int) -> float:
    low = schema.get("ge", schema.get("gt", 0))
    span = min(schema.get("le", schema.get("lt", low + 9999)) - low, 9999)
    if schema["type"] == "int":
        return low + 1 + seed % max(span - 1, 1)
    return round(low + span * (1 + seed % 9973) / 9975, 6)


def _texts(schema: dict, field: str, digest: str) -> list[str]:
    """Return the candidates, one for each kind of pattern, that a string schema accepts."""
    name, hexadecimal = field.partition(".")[2] or field, "0" * 56 + digest[:8]
    candidates = (
        *EXAMPLES.get(name, ()), field, name, f"{name[:20].replace('_', '-')}", f"v{digest[:4]}",
        f"file:{name}", f"program:{name}", hexadecimal, f"a/{hexadecimal}", f"a:{hexadecimal[32:]}",
        hexadecimal * 2, f"04{hexadecimal * 2}",
    )  # fmt: skip
    lengths = range(schema.get("min_length", 0), schema.get("max_length", 999) + 1)
    pattern = schema.get("pattern", "")
    return [text for text in candidates if len(text) in lengths and re.search(pattern, text)]
