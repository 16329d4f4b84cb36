"""Interpreting a registry's rate limit and temporary failure responses."""

from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from typing import Final

from roost.images.auth import LOGIN_HINT
from roost.wire.json import read_json

_TOO_MANY: Final = 429
_MAX_CHARACTERS: Final = 300


def parse_retry_after(headers: Mapping[str, str]) -> float | None:
    """Return the seconds in a ``Retry-After`` header, or None if it is missing or invalid.

    A date is taken relative to the response's ``Date`` header, because a device may have no clock.
    """
    retry_after = headers.get("Retry-After", "").strip()
    if retry_after.isascii() and retry_after.isdigit():
        return float(retry_after[:9])
    try:
        wait = parsedate_to_datetime(retry_after) - parsedate_to_datetime(headers.get("Date", ""))
    except (ValueError, TypeError):
        return None
    return max(0.0, wait.total_seconds())


def describe_busy_response(
    status: int, body: bytes, asked_s: float | None, *, has_login: bool
) -> str:
    """Describe why a registry is unavailable, with its own error message and a possible fix."""
    detail = _message(body)
    description = f"{status} ({detail})" if detail else str(status)
    if asked_s is not None:
        description += f" and asks to retry after {asked_s:.0f} s"
    if status == _TOO_MANY and not has_login:
        description += f"; logging in may raise the rate limit: {LOGIN_HINT}"
    return description


def _message(body: bytes) -> str:
    """Return a response's error message (OCI Distribution 1.1, "Error Codes"), or ""."""
    try:
        message = read_json(body)["errors"][0]["message"]
    except (ValueError, LookupError, TypeError):
        return ""
    return " ".join(message.split())[:_MAX_CHARACTERS] if isinstance(message, str) else ""
