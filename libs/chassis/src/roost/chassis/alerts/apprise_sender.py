"""Delivery of one alert through Apprise, an optional dependency that is imported on first use."""

import logging
import re
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

from roost.chassis.alerts.chat_text import as_code_block, as_inert_text
from roost.chassis.alerts.senders import TIMEOUT_S, DeliveryError, silence_url_loggers
from roost.chassis.alerts.urls import classify_url

if TYPE_CHECKING:
    from apprise import AppriseResult, NotifyBase

MISSING_EXTRA: Final = (
    "Apprise is not installed: install Roost with the `alerts` extra, or run `pip install apprise`"
)
_MIN_VERSION: Final = (2, 5)
_RENDERS_TEXT_AS_MARKDOWN: Final = frozenset({"Discord", "Guilded", "Mattermost", "Stoat", "Zulip"})
_NOT_CHATS: Final = frozenset({"E-Mail", "Form", "JSON", "Syslog", "XML"})
_MAX_SITE_CHARS: Final = 64


def is_installed() -> bool:
    """Return whether Apprise is installed, without importing it."""
    return find_spec("apprise") is not None


def notify(url: str, site: str, text: str) -> str:
    """Send an alert to an Apprise URL or a chat's webhook address, and return the answer.

    Raises:
        DeliveryError: If Apprise is missing, the URL is invalid or the service refuses the alert.
    """
    service = _load_service(url)
    import apprise  # noqa: PLC0415 - optional

    name = str(service.service_name)
    if name in _RENDERS_TEXT_AS_MARKDOWN:
        text = as_code_block(text)
    elif name not in _NOT_CHATS:
        text = as_inert_text(text)
    sender = apprise.Apprise()
    sender.add(service)
    with sender.notify(
        text,
        title=f"Roost {site[:_MAX_SITE_CHARS]}",
        body_format=apprise.NotifyFormat.TEXT,
        timeout=TIMEOUT_S,
        log_level=logging.WARNING,
    ) as result:
        if not result:
            raise DeliveryError(_describe_failure(result))
    return "accepted"


def _load_service(url: str) -> "NotifyBase":
    silence_url_loggers()
    try:
        import apprise  # noqa: PLC0415 - optional
    except ImportError:
        raise DeliveryError(MISSING_EXTRA) from None
    if tuple(map(int, re.findall(r"\d+", apprise.__version__)[:2])) < _MIN_VERSION:
        raise DeliveryError("Apprise is too old: run `pip install --upgrade apprise`")
    asset = apprise.AppriseAsset(
        app_id="Roost",
        app_desc="Roost",
        app_url="",
        image_url_mask="",  # Otherwise, each reader would load an icon from Apprise's repository.
        image_url_logo="",
        http_redirects=False,  # A login page would count as success.
    )
    service = apprise.Apprise.instantiate(_adapt_url(url), asset=asset)
    if service is not None:
        return service
    if classify_url(url) in ("teams", "msteams"):
        raise DeliveryError(
            "Apprise does not support this Teams URL; create a webhook with the Workflows app, "
            "and use its whole URL"
        )
    raise DeliveryError("Apprise does not accept this URL; compare it with Apprise's documentation")


def _adapt_url(url: str) -> str:
    """Return a URL in the form that Apprise needs."""
    kind = classify_url(url)
    if kind == "discord":  # Discord has more spellings of an address than Apprise recognizes.
        url = re.sub(r"//(?:\w+\.)?(discord\w*\.com/api)(?:/v\d+)?/", r"//\1/", url, count=1)
        return re.sub(r"(?<=[?&])thread_id=", "thread=", url)
    if kind == "slack" and "blocks=" not in url:  # Only a block can be marked as plain text.
        return f"{url}{'&' if '?' in url else '?'}blocks=yes"
    return url


def _describe_failure(result: "AppriseResult") -> str:
    """Classify a failure. Apprise's own messages are not repeated, because they can quote a URL."""
    messages = " ".join(entry.message for entry in result.logs())
    if status := re.search(r"\berror=([1-5]\d\d)\b", messages):
        return f"HTTP {status[1]}"
    if result.timeout_count:
        return f"timed out after {TIMEOUT_S:g} s"
    if "connection error" in messages.lower():
        return "the connection or the login failed"
    return "the service did not accept the alert; `apprise -vv -b test URL` shows why"
