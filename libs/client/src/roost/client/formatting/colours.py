"""ANSI colours for terminals."""

import os
from typing import TextIO


def supports_colour(stream: TextIO) -> bool:
    """Return whether the stream is a terminal and NO_COLOR is unset (see no-color.org)."""
    return not os.environ.get("NO_COLOR") and stream.isatty()


def colourize(text: str, code: str) -> str:
    """Return `text` in the ANSI colour `code`."""
    return f"\x1b[{code}m{text}\x1b[0m"
