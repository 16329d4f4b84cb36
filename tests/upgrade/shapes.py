"""The schemas of the services' stored state, and checks of their compatibility.

``python -m tests.upgrade.shapes 1`` writes down today's, beside a recorded site.
``python -m tests.upgrade.test_shapes COMMIT`` records those of a release.
"""

import json
import sys
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

from pydantic import TypeAdapter
from roost.chassis.core import migrations_of
from roost.coordinator.core.handle import CoordinatorCore
from roost.ios_bridge.core.handle import BridgeCore
from roost.manager.core.handle import ManagerCore
from roost.model_server.core.handle import ModelServerCore
from roost.proplet.core.handle import PropletCore
from roost.protocol.phone.messages import BridgeCard, BridgeStatus
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.sum_server.core.handle import SumServerCore
from roost.wire.ids import ID_PATTERN

Schema = Mapping[str, Any]
STATES: Final = Path(__file__).parent / "states"
FILE: Final = "shapes.json"
#: What a value may be at most, or must be at least.
_UPPER: Final = ("maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties")
_LOWER: Final = ("minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties")
_IMAGE: Final = rf"((oci://|blob:|file:)\S+|program:{ID_PATTERN})"
WIDER: Final = {r"^(oci://|blob:|file:)\S+$": (rf"^{_IMAGE}$", rf"^{_IMAGE}( {_IMAGE})*$")}
"""Patterns that match all that an earlier one did."""


def cores() -> dict[str, Any]:
    """Return the core of each service."""
    card = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")
    return {
        "manager": ManagerCore(),
        "coordinator": CoordinatorCore.__new__(CoordinatorCore),
        "model-server": ModelServerCore.__new__(ModelServerCore),
        "proplet": PropletCore(card, 1),
        "sum-server": SumServerCore(),
        "ios-bridge": BridgeCore(BridgeCard(status=BridgeStatus.ONLINE, boot_id="b")),
    }


@cache
def shapes() -> dict[str, Any]:
    """Return version and form of what each service stores."""
    return {
        name: {
            "version": 1 + len(migrations_of(core)),
            "states": {kind: _schema(type_) for kind, type_ in core.kinds.items()},
            "effects": {type_.__name__: _schema(type_) for type_ in core.effects},
        }
        for name, core in cores().items()
    }


def _schema(type_: type[Any]) -> Any:
    return _plain(TypeAdapter(type_).json_schema())


def _plain(node: Any) -> Any:
    """Drop what a reader does not look at."""
    if isinstance(node, dict):
        told = {"title", "description"}
        return {
            name: {key: _plain(each) for key, each in value.items()}
            if name in ("properties", "$defs")
            else _plain(value)
            for name, value in node.items()
            if name not in told or not isinstance(value, str)
        }
    return [_plain(each) for each in node] if isinstance(node, list) else node


def incompatibilities(before: Schema, after: Schema) -> Iterator[str]:
    """Yield the parts of the earlier schema that can no longer be read or would be lost.

    Args:
        before: The schema by which states were written, all their fields with them.
        after: The one by which they are read.
    """
    yield from _broken("", before, before.get("$defs", {}), after, after.get("$defs", {}))


def _broken(at: str, old: Schema, olds: Schema, new: Schema, news: Schema) -> Iterator[str]:
    old, new = _found(old, olds), _found(new, news)
    options = [_found(each, news) for each in new.get("anyOf", [new])]
    for each in old.get("anyOf", [old]):
        wanted = _found(each, olds)
        tries = [list(_differs(at, wanted, olds, option, news)) for option in options]
        if all(tries):
            yield from min(tries, key=len)


def _found(schema: Schema, known: Schema) -> Schema:
    return known[schema["$ref"].rsplit("/", 1)[-1]] if "$ref" in schema else schema


def _differs(at: str, old: Schema, olds: Schema, new: Schema, news: Schema) -> Iterator[str]:
    if "enum" in old or "const" in old:
        gone = set(_values(old)) - set(_values(new))
        if gone and ("enum" in new or "const" in new or old.get("type") != new.get("type")):
            yield f"{at}: {', '.join(map(str, sorted(gone)))} is no value any more"
        return
    kinds = (old.get("type"), new.get("type"))
    if kinds[1] and kinds[0] != kinds[1] and kinds != ("integer", "number"):
        yield f"{at}: was {kinds[0]}, is {kinds[1]}"
        return
    yield from _tighter(at, old, new)
    yield from _fields(at, old, olds, new, news)
    for inner in ("items", "additionalProperties"):
        if isinstance(old.get(inner), dict) and isinstance(new.get(inner), dict):
            yield from _broken(f"{at}[]", old[inner], olds, new[inner], news)
    pairs = (old.get("prefixItems", []), new.get("prefixItems", []))
    if len(pairs[0]) != len(pairs[1]):
        yield f"{at}: had {len(pairs[0])} items, has {len(pairs[1])}"
        return
    for place, (one, other) in enumerate(zip(*pairs, strict=True)):
        yield from _broken(f"{at}[{place}]", one, olds, other, news)


def _fields(at: str, old: Schema, olds: Schema, new: Schema, news: Schema) -> Iterator[str]:
    had, has = old.get("properties", {}), new.get("properties", {})
    for name in sorted(set(new.get("required", ())) - set(had)):
        yield f"{at}.{name}: is new and has no default"
    for name in sorted(set(had) - set(has) if has or not new.get("additionalProperties") else ()):
        yield f"{at}.{name}: would be lost"
    for name in sorted(set(had) & set(has)):
        yield from _broken(f"{at}.{name}", had[name], olds, has[name], news)


def _values(schema: Schema) -> list[Any]:
    return [schema["const"]] if "const" in schema else list(schema.get("enum", ()))


def _tighter(at: str, old: Schema, new: Schema) -> Iterator[str]:
    for names, sign in ((_UPPER, 1), (_LOWER, -1)):
        for name in names:
            bound = new.get(name)
            if bound is not None and (name not in old or sign * bound < sign * old[name]):
                yield f"{at}: {name} is {bound}, was {old.get(name, 'none')}"
    before = old.get("pattern")
    if new.get("pattern") not in (None, before, *WIDER.get(before, ())):
        yield f"{at}: has another pattern"


if __name__ == "__main__":
    text = json.dumps(shapes(), indent=1, sort_keys=True)
    (STATES / sys.argv[1] / FILE).write_text(text + "\n", encoding="utf-8")
