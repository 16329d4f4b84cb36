"""Validation and matching of MQTT topics and filters, with only the standard library."""

import re
from typing import Final

MAX_TOPIC_BYTES: Final = 4096
MAX_TOPIC_LEVELS: Final = 100
# The last two code points of each Unicode plane are noncharacters.
_NO_CHARACTERS = "".join(
    chr(plane + last) for plane in range(0, 0x110000, 0x10000) for last in (0xFFFE, 0xFFFF)
)
_UNSENDABLE = re.compile(f"[\x00-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef{_NO_CHARACTERS}]")


def find_mqtt_string_error(text: str) -> str | None:
    """Return why a broker would disconnect a client that sends this text, or None if it is valid.

    MQTT 5.0, section 1.5.4 allows the disconnect. A client that resends unacknowledged messages
    would then never stay connected again.
    """
    is_plain = text.isascii() and text.isprintable()  # fast path, since this runs per message
    if not is_plain and _UNSENDABLE.search(text):
        return "it contains characters that MQTT does not allow"
    return None


def find_topic_error(topic: str) -> str | None:
    """Return why a broker would disconnect a client that uses this topic or filter, or None."""
    problem = find_mqtt_string_error(topic)
    if problem is not None:
        return problem
    if not 0 < len(topic.encode()) <= MAX_TOPIC_BYTES:
        return f"it must be 1 to {MAX_TOPIC_BYTES} bytes long"
    if topic.count("/") >= MAX_TOPIC_LEVELS:
        return f"it has more than {MAX_TOPIC_LEVELS} levels"
    return None


def find_filter_error(topic_filter: str) -> str | None:
    """Return why an MQTT topic filter is invalid (MQTT 5.0, section 4.7.1), or None if valid."""
    levels = topic_filter.split("/")
    if any("+" in level and level != "+" for level in levels):
        return "+ must be a whole level"
    if any("#" in level and level != "#" for level in levels) or "#" in levels[:-1]:
        return "# must be the whole last level"
    return find_topic_error(topic_filter)


def has_wildcard(name: str) -> bool:
    """Return whether a topic or filter contains an MQTT wildcard."""
    return "+" in name or "#" in name


def matches(topic_filter: str, topic: str) -> bool:
    """Return whether an MQTT filter matches a topic (MQTT 5.0, section 4.7)."""
    filter_levels, levels = topic_filter.split("/"), topic.split("/")
    if levels[0].startswith("$") and filter_levels[0] in ("+", "#"):
        return False
    for index, level in enumerate(filter_levels):
        if level == "#":
            return True
        if index >= len(levels) or level not in ("+", levels[index]):
            return False
    return len(filter_levels) == len(levels)


def overlaps(filter_a: str, filter_b: str) -> bool:
    """Return whether any topic matches both MQTT filters."""
    a, b = filter_a.split("/"), filter_b.split("/")
    for index in range(max(len(a), len(b))):
        left = a[index] if index < len(a) else None
        right = b[index] if index < len(b) else None
        if "#" in (left, right):
            return True
        if left is None or right is None:
            return False
        if left != right and "+" not in (left, right):
            return False
    return True


def covers(wide: str, narrow: str) -> bool:
    """Return whether the filter ``wide`` matches every topic that ``narrow`` matches."""
    samples = [narrow]
    if narrow.endswith("#"):  # test one level, two levels, and none if there is a parent level
        samples += [f"{narrow}/#", *filter(None, [narrow[:-2]])]
    return all(matches(wide, sample) for sample in samples)
