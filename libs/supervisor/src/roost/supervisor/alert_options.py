"""The alert channels of a state folder: the site's name in alerts, and checks."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from pydantic import ValidationError
from roost.chassis.alerts import apprise_sender
from roost.chassis.alerts.channels import needs_apprise
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.alerts.urls import classify_url, decode_urls
from roost.client.errors import RoostError, UsageError
from roost.site.broker_folder import BrokerFolder
from roost.site.settings import default_site_name
from roost.site.state_dir import StateDir
from roost.wire.message import summarize_validation_error

ALERTING_SERVICES: Final = ("manager", "coordinator", "model-server")
TEST_TEXT: Final = "This is a test alert from `roost site test-alert`. It needs no action."
_SITE_VARIABLE: Final = "ROOST_ALERT_SITE"
_URL_VARIABLE: Final = "ROOST_ALERT_URL"


def with_site_name(state: StateDir, variables: Mapping[str, str]) -> dict[str, str]:
    """Return alert variables that name the site, and the team if the folder is a team's."""
    if name := variables.get(_SITE_VARIABLE) or os.environ.get(_SITE_VARIABLE):
        return {**variables, _SITE_VARIABLE: name}
    with suppress(RoostError, OSError, UnicodeError):  # A site without a listener has no name.
        name = BrokerFolder((state.site or state).broker).site().name
    team = "" if state.site is None else f"/{state.root.name}"
    return {**variables, _SITE_VARIABLE: (name or default_site_name()) + team}


def load_alert_settings(state: StateDir, variables: Mapping[str, str]) -> AlertSettings:
    """Return the settings that services get from these variables and the environment.

    Raises:
        UsageError: If a setting is invalid.
    """
    values: dict[str, Any] = {
        name.removeprefix("ROOST_").lower(): value or None
        for name, value in with_site_name(state, variables).items()
    }
    try:
        return AlertSettings(**values)
    except ValidationError as error:
        raise UsageError(
            f"invalid alert settings (ROOST_…): {summarize_validation_error(error)}"
        ) from None


def describe_missing_extra(variables: Mapping[str, str]) -> str | None:
    """Return a warning if an alert URL needs Apprise and it is not installed, otherwise None."""
    urls: Sequence[str] = ()
    with suppress(ValueError):  # The services report it.
        urls = decode_urls(variables.get(_URL_VARIABLE, os.environ.get(_URL_VARIABLE, "")))
    kinds = sorted({classify_url(url) for url in urls if needs_apprise(url)})
    if not kinds or apprise_sender.is_installed():
        return None
    return f"alerts cannot reach {', '.join(kinds)}, because {apprise_sender.MISSING_EXTRA}"
