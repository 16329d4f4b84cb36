"""Protection of chats from the mentions, links and markup that an alert may quote.

Apprise escapes Markdown and HTML for the services that declare those formats. It leaves mentions
and bare links as they are, and passes text unchanged to some services that render Markdown.
"""

import re
from typing import Final

MAX_CHARS: Final = 1900
"""The length of a message that, with its title, fits Discord's limit of 2,000 characters."""
_BREAK: Final = "\u200b"
"""A zero-width space, which makes a chat read markup as ordinary text."""
_MENTION: Final = re.compile(
    r"(?<![A-Za-z0-9])@(?=[\w&*\[])|@(?=everyone|here|channel|all\b|room)|<(?=[!#]|/?at\b)",
    re.IGNORECASE,
)
"""The start of a mention. The @ of ``model@3`` is none, so a command can still be copied."""
_LINK: Final = re.compile(r"\](?=\()|\b(?:https?:(?=//)|www(?=\.))", re.IGNORECASE)


def as_inert_text(text: str) -> str:
    """Return text that mentions nobody and has no links."""
    return _shorten(_break_after(_LINK, _break_after(_MENTION, text)))


def as_code_block(text: str) -> str:
    """Return a Markdown code block that mentions nobody, and that the text cannot close."""
    content = _break_after(re.compile("`(?=`)"), _break_after(_MENTION, text))
    return f"```\n{_shorten(content)}\n```"


def _break_after(pattern: re.Pattern[str], text: str) -> str:
    return pattern.sub(lambda match: match[0] + _BREAK, text)


def _shorten(text: str) -> str:
    """Cut the middle of a long text, because an alert starts with its subject and ends in a fix."""
    half = MAX_CHARS // 2
    return text if len(text) <= MAX_CHARS else f"{text[:half]} … {text[-half:]}"
