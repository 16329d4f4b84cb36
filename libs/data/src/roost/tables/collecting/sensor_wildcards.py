"""Topics in which `*` stands for the name of one sensor (TABLE-058)."""

import re
from fnmatch import fnmatchcase
from typing import Final

from roost.wire.topic_syntax import matches, overlaps

WILDCARD: Final = "*"


def to_filter(pattern: str) -> str:
    """Return the MQTT filter that receives a pattern's topics, such as `a/+` for `a/*_air`."""
    if WILDCARD not in pattern:
        return pattern
    return "/".join("+" if WILDCARD in level else level for level in pattern.split("/"))


def matches_pattern(pattern: str, topic: str) -> bool:
    """Return whether a topic matches an MQTT filter in which `*` is any text within a level."""
    return matches(to_filter(pattern), topic) and all(
        fnmatchcase(level, re.sub(r"[?[]", r"[\g<0>]", wanted))
        for wanted, level in zip(pattern.split("/"), topic.split("/"), strict=False)
        if WILDCARD in wanted
    )


def patterns_overlap(first: str, second: str) -> bool:
    """Return whether two filters overlap, or one pattern includes the other."""
    pair = (first, second)
    return overlaps(*pair) or matches_pattern(*pair) or matches_pattern(second, first)
