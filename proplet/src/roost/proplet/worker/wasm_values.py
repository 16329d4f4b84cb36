"""Conversion between text and the arguments and results of exported functions (GUEST-101)."""

import json
import re
from typing import Any

from wasmtime import ValType, component

_JSON_TYPES: dict[str, tuple[type, ...]] = {
    "bool": (bool,),
    "f32": (int, float),
    "f64": (int, float),
    "char": (str,),
    "string": (str,),
    "enum": (str,),
    "list": (list,),
    "tuple": (list,),
    "record": (dict,),
}


def type_name(kind: Any) -> str:
    """Return the name of a core or component value type, such as ``i32`` or ``list``."""
    if isinstance(kind, ValType):
        return str(kind)
    return type(kind).__name__.lower().removesuffix("type")


def parse_argument(kind: Any, text: str) -> Any:
    """Convert an argument: text for a string, character or enum, and otherwise JSON.

    Raises:
        ValueError: If it is not a value of the type.
    """
    is_text = _JSON_TYPES.get(type_name(kind)) == (str,)
    try:
        return _from_json(kind, text if is_text else json.loads(text))
    except (json.JSONDecodeError, OverflowError, RecursionError):
        raise ValueError(f"expected {type_name(kind)}, got {text!r:.60}") from None


def _from_json(kind: Any, value: Any) -> Any:
    name = type_name(kind)
    if name == "option":
        return None if value is None else _from_json(kind.payload, value)
    if re.fullmatch(r"[isu]\d+", name):
        return _integer(name, value)
    if name not in _JSON_TYPES:
        raise ValueError(f"the type {name} is not supported")
    if type(value) not in _JSON_TYPES[name] or not _has_shape(kind, value):
        raise ValueError(f"expected {name}, got {json.dumps(value):.60}")
    if name == "list":
        items = [_from_json(kind.element, item) for item in value]
        return bytes(items) if type_name(kind.element) == "u8" else items
    if name == "tuple":
        return tuple(map(_from_json, kind.elements, value))
    if name == "record":
        record = component.Record()
        vars(record).update({key: _from_json(field, value[key]) for key, field in kind.fields})
        return record
    return float(value) if name in ("f32", "f64") else value


def _has_shape(kind: Any, value: Any) -> bool:
    match type_name(kind):
        case "char":
            return len(value) == 1
        case "enum":
            return value in kind.names
        case "tuple":
            return len(value) == len(kind.elements)
        case "record":
            return set(value) == set(dict(kind.fields))
        case _:
            return True


def _integer(name: str, value: Any) -> int:
    """Check an integer's range. A core type has no sign, so it accepts both ranges."""
    half = 1 << (int(name[1:]) - 1)
    low, high = 0 if name[0] == "u" else -half, (half if name[0] == "s" else 2 * half) - 1
    if type(value) is not int or not low <= value <= high:
        raise ValueError(f"expected an integer from {low} to {high}, got {json.dumps(value):.60}")
    return value


def to_json(kind: Any, value: Any) -> Any:
    """Convert a component's value to JSON. A variant or result becomes ``{case: payload}``."""
    match type_name(kind):
        case "list":
            return [to_json(kind.element, item) for item in value]
        case "tuple":
            return list(map(to_json, kind.elements, value))
        case "record":
            return {key: to_json(field, getattr(value, key)) for key, field in kind.fields}
        case "option":
            return _variant({"none": None, "some": kind.payload}, value).get("some")
        case "variant" | "result" as name:
            cases = dict(kind.cases) if name == "variant" else {"ok": kind.ok, "err": kind.err}
            return _variant(cases, value)
        case name:
            return sorted(value) if name == "flags" else value


def _variant(cases: dict[str, Any], value: Any) -> dict[str, Any]:
    """Identify a value's case. Wasmtime omits the tag if the cases have distinct Python types."""
    classes = {tag: set[type]() if kind else {object} for tag, kind in cases.items()}
    for tag, kind in cases.items():
        if kind:
            kind.add_classes(classes[tag])
    if sum(map(len, classes.values())) > len(set[type]().union(*classes.values())):
        tag, value = value.tag, value.payload
    else:
        actual = object if value is None else type(value)
        tag = next(tag for tag in cases if actual in classes[tag])
    return {tag: to_json(cases[tag], value)}
