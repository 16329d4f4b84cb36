"""The precedence of the options of `roost up`: command line, environment, then `roost.toml`."""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from roost.site.site_file import KEYS, Options, parse_option

ALERT_VARIABLES: Final = {
    "alert_command": "ROOST_ALERT_COMMAND",
    "alert_url": "ROOST_ALERT_URL",
    "alert_after": "ROOST_ALERT_AFTER_MIN",
    "alert_info": "ROOST_ALERT_INFO",
}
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
    def alert_settings(self) -> dict[str, str]:
        """The alert options as environment variables; empty for those that are turned off."""
        return {
            ALERT_VARIABLES[key]: "" if value is None else str(value)
            for key, value in self.values.items()
            if key in ALERT_VARIABLES
        }


def merge_options(
    given: Mapping[str, object], file: Options, broker: str | None, *, has_cluster: bool = False
) -> MergedOptions:
    """Combine the command line with the file.

    Args:
        given: The command-line options by key; None for those that were omitted.
        file: The options in the file.
        broker: The value of `--broker`, or None.
        has_cluster: Whether the site uses a cluster, whose declaration holds its addresses.

    Raises:
        UsageError: If a command-line option is invalid.
    """
    changes = {key: parse_option(key, given[key]) for key in KEYS if given.get(key) is not None}
    changes = _implied_changes(changes, file, broker) | changes
    values = {**file, **changes}
    ignored = {
        key: f"{variable} is set"
        for key, variable in ALERT_VARIABLES.items()
        if os.environ.get(variable)
    }
    if has_cluster:
        ignored |= dict.fromkeys(_SET_BY_CLUSTER, "this site uses a cluster")
    elif not values.get("listen"):
        ignored |= dict.fromkeys(("public_url", "broker"), "listen is off")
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
    if file.get("listen") and file.get("phones") and changes.get("listen", True) is None:
        implied["phones"] = False  # The bridge would fall back to plain HTTP on every address.
    if str(changes.get("public_listen")).startswith("http://") or any(
        changes.get(key, True) is None for key in ("public_cert", "public_key")
    ):
        dropped += ["public_cert", "public_key"]
    is_proxied = str(file.get("public_listen")).startswith("http://")
    if is_proxied and changes.get("public_url") and changes.get("public_cert"):
        dropped.append("public_listen")
    return {key: None for key in dropped if file.get(key)} | implied
