"""The channels that a service's settings define."""

import hashlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from roost.chassis.alerts.apprise_sender import notify
from roost.chassis.alerts.senders import DeliveryError, post_text, run_command
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.alerts.urls import WEBHOOK, classify_url

COMMAND: Final = "command"
SUBJECT_KIND: Final = "channel"
"""The word before a channel's name in problems and alerts."""


@dataclass(frozen=True)
class Channel:
    """A destination of alerts.

    Attributes:
        name: Its type, numbered from the second of a type, such as ``slack-2``. It has no secret.
        key: A digest of its command or URL, which identifies it across restarts. It is private.
        sender: Sends a text and returns the answer.
    """

    name: str
    key: str = field(repr=False)
    sender: Callable[[str], str] = field(repr=False)

    def deliver(self, text: str) -> str:
        """Make one attempt to send an alert, and return the channel's answer.

        Raises:
            DeliveryError: If the channel did not accept the alert.
        """
        try:
            return self.sender(text)
        except DeliveryError:
            raise
        except Exception as error:  # noqa: BLE001 - a library's message may quote the URL
            raise DeliveryError(f"unexpected {type(error).__name__}") from None


def create_channels(settings: AlertSettings) -> list[Channel]:
    """Return the configured channels: the command, then the URLs in their order."""
    targets = [(COMMAND, settings.alert_command, run_command)] if settings.alert_command else []
    channels, counts = [], Counter[str]()
    for kind, target, send in (
        *targets,
        *((classify_url(url), url, _choose_sender(url)) for url in settings.alert_urls),
    ):
        counts[kind] += 1
        name = kind if counts[kind] == 1 else f"{kind}-{counts[kind]}"
        key = hashlib.sha256(f"{kind} {target}".encode(errors="replace")).hexdigest()
        channels.append(Channel(name, key, partial(send, target, settings.alert_site_name)))
    return channels


def needs_apprise(url: str) -> bool:
    """Return whether a URL needs the `alerts` extra."""
    return classify_url(url) != WEBHOOK


def _choose_sender(url: str) -> Callable[[str, str, str], str]:
    return notify if needs_apprise(url) else post_text
