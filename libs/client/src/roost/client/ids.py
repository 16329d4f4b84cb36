"""Generating IDs and validating user-supplied ones."""

import re
import secrets
import time
from typing import Final

from roost.client.errors import UsageError

SITE_PROGRAM: Final = "site"
"""The program through which a whole site participates in another Roost's rounds."""


class GeneratedId(str):
    """An id that the user did not choose."""

    __slots__ = ()


def generate_id(prefix: str) -> str:
    """Generate an ID from the prefix, the date, the time and two random bytes."""
    return f"{prefix}-{time.strftime('%m%d-%H%M%S')}-{secrets.token_hex(2)}"


def require_id(kind: str, text: object) -> str:
    """Return `text` if it is a valid ID. It may come from a JSON file and be of any type.

    Raises:
        UsageError: If it is not a valid ID.
    """
    from roost.wire.ids import ID_PATTERN  # noqa: PLC0415 - imports pydantic

    if not isinstance(text, str) or not re.fullmatch(rf"{ID_PATTERN}(:{ID_PATTERN})*", text):
        raise UsageError(
            f"invalid {kind} id {text!r}: use 1 to 64 letters, digits, dots, dashes and "
            "underscores, starting with a letter or a digit"
        )
    return text
