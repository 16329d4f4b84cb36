"""The precedence of the options of `roost up`: command line, environment, then `roost.toml`."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from roost.chassis.alerts.urls import encode_urls
from roost.site.site_file import KEYS, OFF, Options, parse_option, suspends_phones

ALERT_VARIABLES: Final = {
    "alert_command": "ROOST_ALERT_COMMAND",
    "alert_url": "ROOST_ALERT_URL",
    "alert_after": "ROOST_ALERT_AFTER_MIN",
    "alert_info": "ROOST_ALERT_INFO",
    "alert_site": "ROOST_ALERT_SITE",
}
_VARIABLES: Final = {**ALERT_VARIABLES, "dashboard_port": "ROOST_DASHBOARD_PORT"}
_PUBLIC_DETAILS: Final = ("public_listen", "public_cert", "public_key")
_SET_BY_CLUSTER: Final = ("listen", "hosts", "broker", "phones")


@dataclass(frozen=True)
class MergedOptions:
    """The options of one start.

    Attributes:
        stored: The options of the file that apply.
        changes: The options to write to the file once the site has started.
        notes: The reason for each option of the file that does not apply.
    """

    stored: Options
    changes: Options
    notes: tuple[str, ...]

    @property
    def values(self) -> Options:
        """The options in effect."""
        return {**self.stored, **self.changes}

    @property
    def dashboard_port(self) -> str | None:
        """The dashboard's port, `auto` or `off`, or None if no option sets it."""
        port = self.values.get("dashboard_port", "")
        return OFF if port is None else str(port) or None

    @property
    def alert_settings(self) -> dict[str, str]:
        """The alert options as environment variables; empty for those that are turned off."""
        return {
            ALERT_VARIABLES[key]: _format_variable(value)
            for key, value in self.values.items()
            if key in ALERT_VARIABLES
        }


def _format_variable(value: object) -> str:
    if isinstance(value, list):
        return encode_urls(value)
    return "" if value is None else str(value)


def merge_options(
    given: Mapping[str, object],
    file: Options,
    broker: str | None,
    *,
    has_cluster: bool = False,
    phones_use_https: bool = False,
) -> MergedOptions:
    """Combine the command line with the file.

    Args:
        given: The command-line options by key; None for those that were omitted.
        file: The options in the file.
        broker: The value of `--broker`, or None.
        has_cluster: Whether the site uses a cluster, whose declaration holds its addresses.
        phones_use_https: Whether the phone bridge used HTTPS when it last ran.

    Raises:
        UsageError: If a command-line option is invalid.
    """
    changes = {key: parse_option(key, given[key]) for key in KEYS if given.get(key) is not None}
    changes = _implied_changes(changes, file, broker) | changes
    values = {**file, **changes}
    is_suspended = suspends_phones(values, used_https=phones_use_https)
    ignored = {
        key: f"{variable} is set"
        for key, variable in _VARIABLES.items()
        if os.environ.get(variable)
    }
    if has_cluster:
        ignored |= dict.fromkeys(_SET_BY_CLUSTER, "this site uses a cluster")
    elif not values.get("listen"):
        ignored |= dict.fromkeys(("public_url", "broker"), "listen is off")
        if is_suspended:
            ignored["phones"] = "listen is off; `roost up --phones` accepts them over plain HTTP"
    if not os.environ.get("ROOST_STORE_URL"):
        ignored["broker"] = "ROOST_STORE_URL is not set"
    stored = {key: value for key, value in file.items() if key not in changes}
    notes = tuple(
        f"{key} does not apply, because {why}" for key, why in ignored.items() if stored.get(key)
    )
    stored = {key: value for key, value in stored.items() if key not in ignored}
    if not {**stored, **changes}.get("public_url"):
        stored = {key: value for key, value in stored.items() if key not in _PUBLIC_DETAILS}
    return MergedOptions(stored, changes, notes)


def _implied_changes(changes: Options, file: Options, broker: str | None) -> Options:
    """Return the changes without which the stored options would contradict the given ones."""
    dropped: list[str] = []
    implied: Options = {}
    if "listen" in changes or broker is not None:  # A standby's listener belongs to its broker.
        if {**file, **changes}.get("listen") and broker and broker.startswith("mqtt"):
            implied["broker"] = broker
        else:
            dropped.append("broker")
    if str(changes.get("public_listen")).startswith("http://") or any(
        changes.get(key, True) is None for key in ("public_cert", "public_key")
    ):
        dropped += ["public_cert", "public_key"]
    is_proxied = str(file.get("public_listen")).startswith("http://")
    if is_proxied and changes.get("public_url") and changes.get("public_cert"):
        dropped.append("public_listen")
    return {key: None for key in dropped if file.get(key)} | implied
