"""Parsing and classification of alert URLs. No error quotes a URL, which is usually a secret."""

import json
import re
from collections.abc import Sequence
from typing import Final

WEBHOOK: Final = "webhook"
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]{0,31})://")
_CHAT_ADDRESSES: Final = {
    "slack": r"hooks\.slack(-gov)?\.com/",
    "discord": r"((ptb|canary)\.)?discord(app)?\.com/api/(v\d+/)?webhooks/",
    "teams": r"[\w.-]+\.webhook\.office\.com/|outlook\.office(365)?\.com/webhook"
    r"|[\w.-]+\.(logic\.azure|powerplatform|appsplatform)\.[\w.:-]+/"
    r"([^?]*/)?workflows/[\w-]+/triggers/manual/paths/invoke",
}
"""Webhook addresses that reject plain text. They must be recognized without Apprise installed."""


def check_urls(urls: object) -> list[str]:
    """Return a list of URLs without duplicates.

    Raises:
        ValueError: If the value is not a list of URLs.
    """
    if not isinstance(urls, list) or not all(
        isinstance(url, str) and _SCHEME.match(url) and "\0" not in url for url in urls
    ):
        raise ValueError("must start with http:// or https://, or be an Apprise URL like slack://")
    return list(dict.fromkeys(urls))


def decode_urls(setting: str) -> list[str]:
    """Return the URLs in ``ROOST_ALERT_URL``: one URL, which may contain commas, or a JSON array.

    Raises:
        ValueError: If the setting is neither.
    """
    if not setting.startswith("["):
        return check_urls([setting] if setting else [])
    try:
        urls = json.loads(setting)
    except (ValueError, RecursionError):
        raise ValueError('must be one URL, or a JSON array such as ["URL", "URL"]') from None
    return check_urls(urls)


def encode_urls(urls: Sequence[str]) -> str:
    """Return the value of ``ROOST_ALERT_URL`` for these URLs."""
    return urls[0] if len(urls) == 1 else json.dumps(list(urls))


def classify_url(url: str) -> str:
    """Return the type of a URL's channel: a chat service's name, `WEBHOOK`, or the URL's scheme."""
    scheme, _, address = url.lower().partition("://")
    if scheme not in ("http", "https"):
        return scheme
    matches = (name for name, pattern in _CHAT_ADDRESSES.items() if re.match(pattern, address))
    return next(matches, WEBHOOK)
