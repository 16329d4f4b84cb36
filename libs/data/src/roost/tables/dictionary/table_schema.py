"""Data dictionaries as Frictionless Table Schemas, versions 1 and 2 (rule DICT-001)."""

import datetime as dt
import json
import math
from collections.abc import Mapping
from dataclasses import replace
from hashlib import sha256
from typing import Any, Final

from roost.tables.diagnostics import TableError
from roost.tables.dictionary.eligibility import Eligibility
from roost.tables.parsing.categories import normalize_nfc
from roost.tables.parsing.dates import parse_date_as_epoch_days
from roost.tables.public_columns import DataDictionary, PublicColumn
from roost.wire.notes import NoteCallback
from roost.wire.refusal import RejectedError
from roost.wire.spelling import FieldTree, check_fields, find_near_miss, flat_fields

POLICY_KEY: Final = "roost:policy"
REDCAP_KEY: Final = "roost:redcap"
FORM_KEY: Final = "roost:form"
HEADING_KEY: Final = "roost:heading"
NOTE_KEY: Final = "roost:note"
_ONCE_KEY: Final = "roost:once"
ELIGIBILITY_KEY: Final = "roost:eligibility"
_LABELS_KEY: Final = "roost:labelResults"
_EXTENSIONS: Final[dict[str, tuple[type, str]]] = {
    POLICY_KEY: (dict, "an object"),
    REDCAP_KEY: (bool, "true or false"),
    _ONCE_KEY: (list, "a list of field names"),
    ELIGIBILITY_KEY: (str, 'a condition, such as "age >= 18"'),
    _LABELS_KEY: (bool, "true or false"),
}
_DESCRIPTIVE_KEYS: Final = frozenset({"$schema", "name", "title", "description"})
_KINDS: Final = {
    "number": "number", "integer": "number", "year": "number", "boolean": "yes/no",
    "date": "date", "datetime": "date", "time": "time", "string": "text", "any": "text",
    "array": "text", "list": "text", "object": "text", "geopoint": "text", "geojson": "text",
    "duration": "text", "yearmonth": "text",
}  # fmt: skip
_TYPES: Final = {"yes/no": "boolean", "words": "string", "text": "string"}
_BOOLEAN_KEYS: Final = {"trueValues": "yes", "falseValues": "no"}
_BOUND_KEYS: Final = ("minimum", "maximum")
_FIELD_KEYS: Final = frozenset({
    "name", "title", "description", "example", "type", "unit", "categories", "constraints",
    "missingValues", *_BOOLEAN_KEYS, FORM_KEY, HEADING_KEY, NOTE_KEY,
})  # fmt: skip
_SCHEMA_KEYS: Final[FieldTree] = {
    **flat_fields(("missingValues", "primaryKey", *_EXTENSIONS)),
    "fields": {
        **flat_fields(_FIELD_KEYS),
        "constraints": flat_fields(("required", "enum", *_BOUND_KEYS)),
    },
}
_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


def parse_table_schema(schema: Any, warn: NoteCallback = lambda _: None) -> DataDictionary:
    """Convert a decoded Table Schema, and report the ignored parts of its fields to `warn`.

    Raises:
        TableError: If the schema is invalid.
    """
    try:
        check_fields(schema, _SCHEMA_KEYS)
    except RejectedError as error:
        raise TableError(error.detail) from None
    if not isinstance(schema, dict) or not isinstance(schema.get("fields"), list):
        raise TableError('a Table Schema must be a JSON object with the list "fields"')
    _check_top_level(schema, warn)
    columns = []
    for number, field in enumerate(schema["fields"], 1):
        if not isinstance(field, dict) or not isinstance(field.get("name"), str):
            raise TableError(f'field {number} must be an object with a "name"')
        try:
            missing = schema.get("missingValues", [])
            columns.append(_parse_field({"missingValues": missing, **field}, warn))
        except (ValueError, OverflowError) as error:
            raise TableError(f"field {field['name']!r}: {error}") from error
    key = schema.get("primaryKey") or ""
    person, *visit = map(_text, key if isinstance(key, list) else [key])
    dictionary = DataDictionary(
        tuple(columns),
        person,
        schema.get(POLICY_KEY, {}),
        visit=tuple(visit),
        once=tuple(map(_text, schema.get(_ONCE_KEY, ()))),
        eligibility=_text(schema.get(ELIGIBILITY_KEY, "")),
        is_redcap=schema.get(REDCAP_KEY, False),
        labels_results=schema.get(_LABELS_KEY, False),
    )
    Eligibility(dictionary)  # Rejects invalid criteria.
    if visit:
        warn(f"{person} identifies a person, because it comes first in the primary key")
    return dictionary


def _check_top_level(schema: Mapping[str, Any], warn: NoteCallback) -> None:
    for key, (expected, description) in _EXTENSIONS.items():
        if key in schema and not isinstance(schema[key], expected):
            raise TableError(f'"{key}" must be {description}')
    unprefixed = [key.removeprefix("roost:") for key in _EXTENSIONS]
    ignored = sorted(schema.keys() - _SCHEMA_KEYS.keys() - _DESCRIPTIVE_KEYS)
    for key in ignored:
        if intended := key if key in unprefixed else find_near_miss(key, unprefixed):
            raise TableError(f"unknown field {key!r} (did you mean 'roost:{intended}'?)")
    if ignored:
        warn(f"these properties of the schema are ignored: {', '.join(ignored)}")


def _text(value: Any) -> str:
    return normalize_nfc(" ".join(str(value).split()))


def _labeled_values(parent: Mapping[str, Any], key: str) -> list[tuple[str, str]]:
    """Return the value and label of each element of a list; a bare value is its own label."""
    items = parent.get(key, [])
    if isinstance(items, list):
        entries = [item if isinstance(item, dict) else {"value": item} for item in items]
        if all(isinstance(entry.get("value"), str | int | float) for entry in entries):
            return [(_text(e["value"]), _text(e.get("label") or e["value"])) for e in entries]
    raise ValueError(f'"{key}" must be a list of values, or of objects with a "value"')


def _parse_field(field: Mapping[str, Any], warn: NoteCallback) -> PublicColumn:
    name, type_name = _text(field["name"]), str(field.get("type", "string"))
    if type_name not in _KINDS:
        raise ValueError(f"the type must be one of {', '.join(_KINDS)}, got {type_name!r}")
    if _KINDS[type_name] == "text" and type_name not in ("string", "any"):
        return PublicColumn(name, "text")
    kind, constraints = _KINDS[type_name], field.get("constraints", {})
    if not isinstance(constraints, dict):
        raise ValueError('"constraints" must be an object')  # noqa: TRY004 - a value in a file
    codes = _labeled_values(field, "categories") or _labeled_values(constraints, "enum")
    if kind == "yes/no":
        codes = [
            (value, level)
            for key, level in _BOOLEAN_KEYS.items()
            for value, _ in _labeled_values(field, key)
        ]
    elif codes:
        kind = "words"
    bound_keys = _BOUND_KEYS if kind in ("number", "date") else ()
    if unchecked := sorted(constraints.keys() - {"required", "enum", *bound_keys}):
        warn(f"{name}: these constraints are not checked: {', '.join(unchecked)}")
    if ignored := sorted(field.keys() - _FIELD_KEYS):
        warn(f"{name}: these properties are ignored: {', '.join(ignored)}")
    bounds = None
    if any(constraints.get(key) is not None for key in bound_keys):
        bounds = (
            _parse_bound(constraints.get("minimum"), kind, -math.inf),
            _parse_bound(constraints.get("maximum"), kind, math.inf),
        )
    return PublicColumn(
        name,
        kind,
        unit=_text(field.get("unit") or "") if kind == "number" else "",
        levels=tuple(sorted({level for _, level in codes})) if kind == "words" else (),
        bounds=bounds,
        title=_text(field.get("title") or ""),
        codes=tuple(codes),
        missing=tuple(value for value, _ in _labeled_values(field, "missingValues") if value),
        required=constraints.get("required") is True,
        integer=kind == "number" and type_name != "number",
        form=_text(field.get(FORM_KEY) or ""),
        heading=_text(field.get(HEADING_KEY) or ""),
        note=_text(field.get(NOTE_KEY) or ""),
    )


def _parse_bound(value: Any, kind: str, default: float) -> float:
    if value is None:
        return default
    bound = parse_date_as_epoch_days(str(value), None) if kind == "date" else float(str(value))
    if bound is None or not math.isfinite(bound):
        raise ValueError(f"a limit must be a number, or a date as YYYY-MM-DD, got {value!r}")
    return bound


def format_value(value: float, kind: str) -> str | float:
    """Return a number as JSON writes it, or days since 1970 as an ISO 8601 date."""
    if kind == "date":
        text = (_EPOCH + dt.timedelta(seconds=round(value * 86_400))).isoformat()
        return text.removesuffix("+00:00").removesuffix("T00:00:00")
    return int(value) if value.is_integer() else value


def format_field(column: PublicColumn) -> dict[str, Any]:
    """Return a column as a field of a Table Schema."""
    constraints: dict[str, Any] = {"required": True} if column.required else {}
    for key, bound in zip(_BOUND_KEYS, column.bounds or (), strict=False):
        if math.isfinite(bound):
            constraints[key] = format_value(bound, column.kind)
    field: dict[str, Any] = {
        "name": column.name,
        "title": column.title,
        "type": "integer" if column.integer else _TYPES.get(column.kind, column.kind),
        "unit": column.unit,
        "constraints": constraints,
        "missingValues": column.missing and ["", *column.missing],
        FORM_KEY: column.form,
        HEADING_KEY: column.heading,
        NOTE_KEY: column.note,
    }
    if column.kind == "words":
        constraints["enum"] = [code for code, _ in column.codes]
        if any(code != level for code, level in column.codes):
            field["categories"] = [{"value": code, "label": level} for code, level in column.codes]
    else:
        for key, wanted in _BOOLEAN_KEYS.items():
            field[key] = [code for code, level in column.codes if level == wanted]
    return {key: value for key, value in field.items() if value}


def format_table_schema(dictionary: DataDictionary) -> dict[str, Any]:
    """Return a dictionary as a Table Schema."""
    schema = {
        "fields": [format_field(column) for column in dictionary.columns],
        "primaryKey": dictionary.id and [dictionary.id, *dictionary.visit],
        _ONCE_KEY: list(dictionary.once),
        ELIGIBILITY_KEY: dictionary.eligibility,
        REDCAP_KEY: dictionary.is_redcap,
        _LABELS_KEY: dictionary.labels_results,
        POLICY_KEY: dict(dictionary.policy),
    }
    return {key: value for key, value in schema.items() if value}


def columns_digest(*columns: PublicColumn) -> str:
    """Return 12 hexadecimal digits that identify the definitions of columns."""
    return _digest(
        [format_field(replace(column, form="", heading="", note="")) for column in columns]
    )


def only_adds_categories(old: DataDictionary, new: DataDictionary) -> bool:
    """Return whether a dictionary differs from an older one only by added categories and codes."""
    if len(old.columns) != len(new.columns):
        return False
    reduced = tuple(
        replace(after, levels=before.levels, codes=before.codes)
        if {*before.levels} <= {*after.levels} and {*before.codes} <= {*after.codes}
        else after
        for before, after in zip(old.columns, new.columns, strict=True)
    )
    return dictionary_digest(replace(new, columns=reduced)) == dictionary_digest(old)


def coding_digest(column: PublicColumn) -> str:
    """Return the digest of the name, type, unit and codes, on which a mapping's rules depend."""
    return columns_digest(PublicColumn(column.name, column.kind, column.unit, codes=column.codes))


def dictionary_digest(dictionary: DataDictionary) -> str:
    """Return the digest of a dictionary's columns, and of any rules for visits and eligibility."""
    columns = columns_digest(*dictionary.columns)
    rules = [dictionary.key, sorted(dictionary.once), dictionary.eligibility]
    return _digest([columns, *rules]) if any(rules) else columns


def _digest(value: object) -> str:
    return sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:12]
