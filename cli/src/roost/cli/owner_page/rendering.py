"""HTML rendering for the owner's page. Every value is shown as text, with nothing hidden in it."""

import base64
import hashlib
import json
import re
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from importlib.resources import files
from typing import Final

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup
from roost.client.formatting.quantities import shorten_digests
from roost.site.device.project_review import reveal
from roost.wire.notes import NoteLike
from roost.wire.quantities import format_count, format_size
from starlette.responses import HTMLResponse

_PACKAGE: Final = "roost.cli.owner_page"
_STYLE: Final = files(_PACKAGE).joinpath("templates/style.css").read_text("utf-8")
STYLE_HASH: Final = f"sha256-{base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()}"
"""The source expression by which the Content-Security-Policy allows the inline style sheet."""
_REVEALED: Final = re.compile(r"(<U\+[0-9A-F]{4,6}>|<[0-9]+ blanks>)")
_COMMAND: Final = re.compile(r"`([^`]+)`")


def render(template: str, status: int = HTTPStatus.OK, **values: object) -> HTMLResponse:
    """Fill in a template from the `templates` folder."""
    return HTMLResponse(_TEMPLATES.get_template(f"{template}.html").render(values), status)


def render_message(title: str, text: str, status: int) -> HTMLResponse:
    """Render a page that reveals neither the device's name nor the page's address."""
    return render("message", status, title=title, text=text, root=None, notice=None)


def _as_text(value: object) -> object:
    """Make the hidden characters of a value visible. Jinja then escapes the result."""
    return value if isinstance(value, Markup) else reveal(str(value))


def _wrap_matches(text: str, pattern: re.Pattern[str], element: Markup) -> Markup:
    """Escape a text, and put the group of each match into an HTML element."""
    parts = enumerate(pattern.split(reveal(text)))
    return Markup().join(element.format(part) if index % 2 else part for index, part in parts)


def _format_code(line: str) -> Markup:
    """Highlight the characters that `reveal` replaced in a line of code."""
    return _wrap_matches(line, _REVEALED, Markup("<mark>{}</mark>"))


def _format_sentence(note: NoteLike) -> Markup:
    """Turn a message for the terminal into a sentence, with its commands in code style."""
    message = str(note)
    text = message[:1].upper() + message[1:] + ("" if message.endswith(".") else ".")
    lines = (_wrap_matches(line, _COMMAND, Markup("<code>{}</code>")) for line in text.split("\n"))
    return Markup("<br>").join(lines)


def _format_details(text: str) -> str:
    """Show a JSON object as a list of its names and values, and any other text as it is."""
    with suppress(ValueError):
        if isinstance(facts := json.loads(text), dict):
            return " · ".join(
                f"{name.replace('_', ' ')}: {_format_value(value)}" for name, value in facts.items()
            )
    return text


def _format_value(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return f"({_format_details(json.dumps(value))})"
    if isinstance(value, list):
        return ", ".join(map(_format_value, value)) or "none"
    return "none" if value is None else shorten_digests(str(value))


def _format_time(at: float | None) -> str:
    return f"{datetime.fromtimestamp(at).astimezone():%Y-%m-%d %H:%M}" if at else "Time unknown"


_TEMPLATES: Final = Environment(
    loader=PackageLoader(_PACKAGE),
    autoescape=True,
    finalize=_as_text,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.globals["style"] = Markup(_STYLE)  # noqa: S704 - the package's own file
_TEMPLATES.filters.update(
    code=_format_code,
    sentence=_format_sentence,
    details=_format_details,
    time=_format_time,
    size=format_size,
    counted=format_count,
)
