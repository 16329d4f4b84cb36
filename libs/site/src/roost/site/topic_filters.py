"""Convert topic templates to MQTT filters for subscriptions and ACLs."""

import re
from collections.abc import Callable
from typing import Final

_FIELD: Final = re.compile(r"\{(\w+)\}")
ANY: Final = "+"


def template_to_filter(template: str, replace: Callable[[str], str]) -> str:
    """Convert a topic template to an MQTT filter.

    A level that consists of one field becomes ``replace(name)``. A level that mixes a field with
    other text becomes ``+``, because MQTT has no narrower wildcard.
    """
    return "/".join(_level(level, replace) for level in template.split("/"))


def _level(level: str, replace: Callable[[str], str]) -> str:
    match = _FIELD.fullmatch(level)
    if match is not None:
        return replace(match[1])
    return ANY if _FIELD.search(level) else level
