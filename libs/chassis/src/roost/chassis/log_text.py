"""The fields of the text log format, which is for people. The JSON format keeps every value."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

SUMMARY: Final = "_summary"
"""The key of an event's summary: the fields that the text format shows instead of all others."""
_STRUCTLOG_KEYS: Final = ("event", "level", "timestamp", "exc_info")
_DIGEST: Final = re.compile(r"\b([0-9a-f]{12})[0-9a-f]{52}\b")
_WORD: Final = re.compile(r"[\w./-]+")
_PROSE_FIELDS: Final = frozenset({"why", "message", "problem", "text"})
_MIN_WHOLE_NUMBER: Final = 100


def simplify_fields(_logger: Any, _method: str, event: Mapping[str, Any]) -> dict[str, Any]:
    """Flatten, shorten and sort an event's fields. This is a structlog processor."""
    own = {name: event[name] for name in _STRUCTLOG_KEYS if name in event}
    own["timestamp"] = re.sub(r"(\.\d{3})\d+Z", r"\1Z", own["timestamp"])
    fields = event.get(SUMMARY) or {name: event[name] for name in event if name not in own}
    return dict(sorted(_flatten("", fields), key=_rank)) | own


def _flatten(prefix: str, fields: Mapping[Any, Any]) -> Iterator[tuple[str, str]]:
    """Yield each value that is not None as text, under a name such as ``metrics.loss``."""
    for key, value in fields.items():
        name = prefix + (str(key) if _WORD.fullmatch(str(key)) else repr(key))
        if isinstance(value, Mapping):
            yield from _flatten(f"{name}.", value)
        elif value is not None:
            yield name, _escape(_format_value(value, is_prose=name in _PROSE_FIELDS))


def _format_value(value: object, *, is_prose: bool) -> str:
    if isinstance(value, float):
        return f"{value:.0f}" if _MIN_WHOLE_NUMBER <= abs(value) < 2**53 else f"{value:.3g}"
    if isinstance(value, list | tuple):
        return ",".join(_format_value(item, is_prose=is_prose) for item in value)
    # A sentence may contain a command, which needs the whole digest.
    return str(value) if is_prose else _DIGEST.sub(r"\1", str(value))


def _escape(text: str) -> str:
    """Escape the characters that control a terminal. The renderer quotes the value if needed."""
    if text.isprintable() or not set(text).isdisjoint(" \t=\r\n\"'"):  # Quoting also escapes.
        return text
    return repr(text)[1:-1]


def _rank(field: tuple[str, str]) -> int:
    """Sort the subject's ids first, then the reason code, and sentences last."""
    name = field[0]
    if name.endswith("_id") or name in {"task", "key"}:
        return 0
    return 1 if name == "reason" else 3 if name in _PROSE_FIELDS else 2
