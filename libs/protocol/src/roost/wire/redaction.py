"""Redacted copies of states, for viewers, who may not read what tasks print (BROKER-095).

An ACL grants whole topics. The publisher of a state that can quote a task's output therefore
publishes it again, without the output, on the same topic followed by ``/redacted``.

If devices need part of a state, ``/redacted`` holds only that part, because released devices know
no other copy (BROKER-161). The copy for viewers is then on ``/viewer``.
"""

import json
from collections.abc import Callable, Iterable
from typing import Any, Final

from roost.wire.topic import Topic

REDACTED_SUFFIX: Final = "/redacted"
VIEWER_SUFFIX: Final = "/viewer"
HIDDEN: Final = "(hidden from viewers)"
"""The replacement for redacted text. An absent field would claim that nothing was printed."""


def topics_with_copies(topics: Iterable[Topic]) -> tuple[Topic, ...]:
    """Select the topics that have redacted copies."""
    return tuple(topic for topic in topics if topic.redact is not None)


def copy_suffixes(topic: Topic) -> tuple[str, ...]:
    """Return the suffixes of a topic's copies, the most detailed first."""
    return tuple(_redactions(topic))


def redact_copies(topics: Iterable[Topic], name: str, payload: bytes) -> dict[str, bytes]:
    """Return the copies of a message on the topic ``name`` by suffix, the most detailed first."""
    topic = _find_topic(topics, name)
    redactions = {} if topic is None else _redactions(topic)
    return {suffix: _apply(redact, payload) for suffix, redact in redactions.items()}


def redact_payload(topics: Iterable[Topic], name: str, payload: bytes) -> bytes | None:
    """Return the viewers' copy of a message, or None if the topic ``name`` has no copy."""
    topic = _find_topic(topics, name)
    return None if topic is None or topic.redact is None else _apply(topic.redact, payload)


def _find_topic(topics: Iterable[Topic], name: str) -> Topic | None:
    for topic in topics:
        if topic.redact is not None and topic.match(name) is not None:
            return topic
    return None


def _redactions(topic: Topic) -> dict[str, Callable[[dict[str, Any]], None]]:
    if topic.redact is None:
        return {}
    if topic.redact_for_devices is None:
        return {REDACTED_SUFFIX: topic.redact}
    return {VIEWER_SUFFIX: topic.redact, REDACTED_SUFFIX: topic.redact_for_devices}


def _apply(redact: Callable[[dict[str, Any]], None], payload: bytes) -> bytes:
    """Redact a payload. The copy of an empty or malformed one is empty, which clears the topic."""
    try:
        fields = json.loads(payload)
        redact(fields)
        return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()
    except (ValueError, TypeError, AttributeError, RecursionError):
        return b""


def hide_text(fields: dict[str, Any], *names: str) -> None:
    """Replace the named fields of a JSON object with `HIDDEN`, unless they are absent or empty."""
    fields.update({name: HIDDEN for name in names if fields.get(name)})


def hide_message(fields: dict[str, Any]) -> None:
    """Hide a state's ``message``, which can quote the error of a failed task."""
    hide_text(fields, "message")
