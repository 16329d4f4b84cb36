"""The placeholders in a stream's topics, and the prefix for a device's local broker."""

from typing import Final

from roost.wire.topic import overlaps

PROPLET_FIELD: Final = "{proplet}"
SENSOR_FIELD: Final = "{sensor}"
"""A level that devices read as ``+``, and in which a sensor may publish only its user name."""
LOCAL_PREFIX: Final = "$local/"
"""The prefix of topics on the local broker. Releases without that feature reject it."""


def is_local(topic: str) -> bool:
    """Return whether a topic or filter belongs to the device's local broker."""
    return topic.startswith(LOCAL_PREFIX)


def widen(topic: str) -> str:
    """Return the filter that covers a topic for every device and sensor."""
    levels = topic.split("/")
    return "/".join(
        "+" if PROPLET_FIELD in level or level == SENSOR_FIELD else level for level in levels
    )


def expand_filter(topic: str, proplet: str) -> str:
    """Return the filter to which one device subscribes for a declared input topic."""
    levels = topic.replace(PROPLET_FIELD, proplet).split("/")
    return "/".join("+" if level == SENSOR_FIELD else level for level in levels)


def may_overlap(first: str, second: str) -> bool:
    """Return whether two declared topics could match the same message on any device."""
    return is_local(first) == is_local(second) and overlaps(widen(first), widen(second))
