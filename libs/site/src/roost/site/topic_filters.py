"""Convert topic templates to MQTT filters for subscriptions and ACLs."""

import re
from collections.abc import Callable, Iterable
from typing import Final

from roost.wire.topic import covers

_FIELD: Final = re.compile(r"\{(\w+)\}")
ANY: Final = "+"


def template_to_filter(template: str, replace: Callable[[str], str]) -> str:
    """Convert a topic template to an MQTT filter.

    A level that consists of one field becomes ``replace(name)``. A level that mixes a field with
    other text becomes ``+``, because MQTT has no narrower wildcard.
    """
    return "/".join(_level(level, replace) for level in template.split("/"))


def minimal_filters(filters: Iterable[str]) -> list[str]:
    """Return the filters in sorted order, without those that another one covers."""
    minimal = set(filters)
    for topic in sorted(minimal):
        if any(other != topic and covers(other, topic) for other in minimal):
            minimal.remove(topic)
    return sorted(minimal)


def _level(level: str, replace: Callable[[str], str]) -> str:
    match = _FIELD.fullmatch(level)
    if match is not None:
        return replace(match[1])
    return ANY if _FIELD.search(level) else level
