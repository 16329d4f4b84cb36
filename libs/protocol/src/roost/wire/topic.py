"""Declarative topic definitions. Topic strings appear only in tables built from these.

A template such as ``tasks/{task_id}/state`` can format the topic of one task, give the filter that
subscribes to all tasks, and extract the ids from a received topic. Subscriptions, JSON Schemas, the
ACL file and the topic reference are generated from the same tables.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from roost.wire.ids import DERIVED_SEPARATOR, ID_PATTERN, MAX_DERIVED_LENGTH
from roost.wire.message import Message

MAX_TOPIC_BYTES: Final = 4096
MAX_TOPIC_LEVELS: Final = 100
_FIELD = re.compile(r"\{(\w+)\}")
# The last two code points of each Unicode plane are noncharacters.
_NO_CHARACTERS = "".join(
    chr(plane + last) for plane in range(0, 0x110000, 0x10000) for last in (0xFFFE, 0xFFFF)
)
_UNSENDABLE = re.compile(f"[\x00-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef{_NO_CHARACTERS}]")
_ID = rf"{ID_PATTERN}(?:{DERIVED_SEPARATOR}{ID_PATTERN})*"


@dataclass(frozen=True)
class Topic:
    """A topic template with its payload type and permissions.

    Attributes:
        template: Topic with ``{id}`` fields, each of which is a whole level or part of one.
        payload: The JSON message type, or None for raw bytes or a format detected from the content.
        writers: Roles that publish to the topic.
        readers: Roles that subscribe to the topic.
        retained: Whether the broker retains the last message.
        about: One-sentence description for the topic reference.
        patterns: Regular expressions for fields that are not plain ids, by field name.
        redact: For a state that can quote a task's output, the function that removes the output
            from its JSON object. Viewers read only the redacted copy (`roost.wire.redaction`).
    """

    template: str
    payload: type[Message] | None
    writers: tuple[str, ...]
    readers: tuple[str, ...]
    retained: bool = False
    about: str = ""
    patterns: tuple[tuple[str, str], ...] = ()
    redact: Callable[[dict[str, Any]], None] | None = None

    @cached_property
    def filter(self) -> str:
        """The MQTT subscription filter that covers every topic of this template."""
        levels = self.template.split("/")
        return "/".join("+" if "{" in level else level for level in levels)

    @cached_property
    def _regex(self) -> re.Pattern[str]:
        patterns = dict(self.patterns)
        parts = _FIELD.split(self.template)
        literal, names = parts[0::2], parts[1::2]
        regex = re.escape(literal[0])
        for name, text in zip(names, literal[1:], strict=True):
            regex += rf"(?P<{name}>{patterns.get(name, _ID)})" + re.escape(text)
        return re.compile(regex)

    def format(self, **ids: str | int) -> str:
        """Return the topic with the given ids filled in.

        Raises:
            ValueError: If an id is invalid, so that the topic would not match this template.
        """
        topic = self.template.format_map(ids)
        if self.match(topic) is None:
            raise ValueError(f"{ids} are not valid ids for the topic {self.template}")
        return topic

    def match(self, topic: str) -> Mapping[str, str] | None:
        """Return the ids in a topic that matches this template, or None for any other topic.

        A template without fields returns an empty mapping, so compare the result with None. Ids
        longer than ``MAX_DERIVED_LENGTH`` do not match, as they become file names and topics.
        """
        match = self._regex.fullmatch(topic)
        if match is None:
            return None
        ids = match.groupdict()
        return ids if max(map(len, ids.values()), default=0) <= MAX_DERIVED_LENGTH else None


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
