"""compose.yaml as Compose reads it: merged, interpolated, and checked for what Roost demands."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

ROOT = Path(__file__).parents[2]
COMPOSE = ROOT / "compose.yaml"
DEMO = ROOT / "deploy" / "demo"
_VARIABLE = re.compile(r"\$(?:(\$)|\{(\w+)(?::-([^}]*))?\})")


def read(environment: Mapping[str, str] | None = None, file: Path = COMPOSE) -> dict[str, Any]:
    """Return the whole file, with an operator's environment put in."""
    text = YAML(typ="safe").load(file.read_text(encoding="utf-8").replace("!reset ", ""))
    found: dict[str, Any] = _interpolated(text, environment or {})
    return found


def _interpolated(value: Any, environment: Mapping[str, str]) -> Any:
    if isinstance(value, str):
        return _VARIABLE.sub(lambda m: "$" if m[1] else environment.get(m[2]) or m[3] or "", value)
    if isinstance(value, list):
        return [_interpolated(each, environment) for each in value]
    if isinstance(value, Mapping):
        return {key: _interpolated(each, environment) for key, each in value.items()}
    return value


def mounts(service: Mapping[str, Any]) -> list[tuple[str, str, bool]]:
    """Return (source, target, read-only) of each of a service's volumes."""
    found = []
    for volume in service.get("volumes", ()):
        if isinstance(volume, str):
            source, target, *mode = volume.split(":")
            found.append((source, target, mode == ["ro"]))
        else:
            found.append((volume["source"], volume["target"], volume.get("read_only", False)))
    return found


@cache
def builds() -> dict[str, dict[str, Any]]:
    """Return the build section of each image, by tag."""
    services = read()["services"].values()
    return {service["image"]: service["build"] for service in services if "build" in service}
