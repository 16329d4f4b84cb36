"""Redacted copies of states, for viewers, who may not read what tasks print (BROKER-095).

An ACL grants whole topics. The publisher of a state that can quote a task's output therefore
publishes it again, without the output, on the same topic followed by ``/redacted``.
"""

import json
from collections.abc import Iterable
from typing import Any, Final

from roost.wire.topic import Topic

REDACTED_SUFFIX: Final = "/redacted"
HIDDEN: Final = "(hidden from viewers)"
"""The replacement for redacted text. An absent field would claim that nothing was printed."""


def topics_with_copies(topics: Iterable[Topic]) -> tuple[Topic, ...]:
    """Select the topics that have redacted copies."""
    return tuple(topic for topic in topics if topic.redact is not None)


def redact_payload(topics: Iterable[Topic], name: str, payload: bytes) -> bytes | None:
    """Return the redacted copy of a message, or None if the topic ``name`` has no copy.

    The copy of an empty or malformed payload is empty, which clears the topic.
    """
    for topic in topics:
        if topic.redact is not None and topic.match(name) is not None:
            try:
                fields = json.loads(payload)
                topic.redact(fields)
                return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()
            except (ValueError, TypeError, AttributeError, RecursionError):
                return b""
    return None


def hide_text(fields: dict[str, Any], *names: str) -> None:
    """Replace the named fields of a JSON object with `HIDDEN`, unless they are absent or empty."""
    fields.update({name: HIDDEN for name in names if fields.get(name)})


def hide_message(fields: dict[str, Any]) -> None:
    """Hide a state's ``message``, which can quote the error of a failed task."""
    hide_text(fields, "message")
