"""Extracting the text of nested values, such as the messages of a chat (rule DATASET-028)."""

from typing import Any, Final

_TEXT_KEYS: Final = ("content", "text", "value", "message", "body", "parts")


def extract_text(value: Any) -> str | None:
    """Return the text in a list or an object, without roles or times; None if it has no text."""
    if isinstance(value, dict):
        texts = (extract_text(value[key]) for key in _TEXT_KEYS if key in value)
        return next((text for text in texts if text is not None), None)
    if not isinstance(value, list):
        return value if isinstance(value, str) else None
    parts = [text for item in value if (text := extract_text(item)) is not None]
    # Strings mixed with objects are the plain and formatted spans of one message.
    strings = sum(isinstance(item, str) for item in value)
    separator = " " if strings == len(value) else "" if strings else "\n"
    return separator.join(parts) if parts or not value else None
