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
from roost.wire.topic_syntax import (
    MAX_TOPIC_BYTES,
    MAX_TOPIC_LEVELS,
    covers,
    find_filter_error,
    find_mqtt_string_error,
    find_topic_error,
    matches,
    overlaps,
)

__all__ = [
    "MAX_TOPIC_BYTES",
    "MAX_TOPIC_LEVELS",
    "OBSERVER",
    "Topic",
    "covers",
    "find_filter_error",
    "find_mqtt_string_error",
    "find_topic_error",
    "matches",
    "overlaps",
]

OBSERVER: Final = "observer"
"""The reader role of every person and service. Unlike ``anyone``, it excludes devices."""

_FIELD = re.compile(r"\{(\w+)\}")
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
        redact_for_devices: For a redacted state that devices also need, the function that removes
            everything else from its JSON object.
    """

    template: str
    payload: type[Message] | None
    writers: tuple[str, ...]
    readers: tuple[str, ...]
    retained: bool = False
    about: str = ""
    patterns: tuple[tuple[str, str], ...] = ()
    redact: Callable[[dict[str, Any]], None] | None = None
    redact_for_devices: Callable[[dict[str, Any]], None] | None = None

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
