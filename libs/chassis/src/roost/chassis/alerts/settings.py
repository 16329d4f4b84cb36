"""The alert settings, which all services that send alerts share."""

import socket
from typing import Annotated

from pydantic import AfterValidator, Field, SecretStr
from roost.chassis.alerts.urls import decode_urls
from roost.chassis.settings import StatefulServiceSettings


def _check_urls(setting: SecretStr) -> SecretStr:
    decode_urls(setting.get_secret_value())
    return setting


class AlertSettings(StatefulServiceSettings):
    """The settings of a service that sends alerts."""

    alert_command: str | None = Field(
        default=None,
        repr=False,
        description="shell command that sends the alerts; it receives the text on stdin and in "
        "ROOST_ALERT, and the site's name in ROOST_ALERT_SITE",
    )
    alert_url: Annotated[SecretStr, AfterValidator(_check_urls)] | None = Field(
        default=None,
        description="webhook URL that receives each alert by POST, such as an ntfy topic, or with "
        "the `alerts` extra a chat's webhook or an Apprise URL; for several, use a JSON array",
    )
    alert_after_min: float = Field(
        default=10.0, ge=1, description="minutes that a problem must last before its alert is sent"
    )
    alert_info: bool = Field(
        default=True,
        description="also send the alerts that need no action, such as a candidate that is "
        "rejected within noise of the incumbent",
    )
    alert_site: str | None = Field(
        default=None,
        description="name of the site in alerts; default: the site's name, else the host name",
    )

    @property
    def alert_urls(self) -> list[str]:
        """The URLs in `alert_url`."""
        return decode_urls(self.alert_url.get_secret_value()) if self.alert_url else []

    @property
    def alert_after_s(self) -> float | None:
        """The seconds after which a problem is alerted, or None without an alert channel."""
        return 60 * self.alert_after_min if self.alert_command or self.alert_url else None

    @property
    def alert_site_name(self) -> str:
        """The name of the site in alerts."""
        return self.alert_site or self.site or socket.gethostname()
