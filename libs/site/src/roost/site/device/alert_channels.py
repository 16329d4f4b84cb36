"""The channels on which a device tells its owner about a waiting project (PROJ-100)."""

import json
from collections.abc import Sequence

from roost.chassis.alerts.channels import create_channels
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.alerts.urls import check_urls, encode_urls
from roost.client.errors import UsageError
from roost.proplet.adapters.owner_alerts import CHANNELS_FILE, load_alert_settings
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.private_files import write_private
from roost.wire.service_messages import FailingChannel

OFF = "off"


def check_alert_urls(urls: Sequence[str]) -> list[str]:
    """Return the URLs that `--alert-url` gives, without `OFF`, or raise `UsageError`."""
    try:
        return check_urls([url for url in urls if url != OFF])
    except ValueError as error:
        raise UsageError(f"--alert-url {error}") from None


def read_alert_settings(proplet: LocalProplet) -> AlertSettings:
    """Return the alert settings that a proplet uses.

    Raises:
        UsageError: If they are unreadable or invalid.
    """
    file, variables = proplet.state / CHANNELS_FILE, proplet.settings
    try:
        return load_alert_settings(proplet.state, proplet.name, variables)
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from error
    except (ValueError, TypeError):
        raise UsageError(
            f"{file} or a ROOST_ALERT_… setting of {proplet.name} is invalid; delete it, and run "
            "`roost device notify` again"
        ) from None


def set_alert_channels(proplet: LocalProplet, command: str | None, urls: Sequence[str]) -> None:
    """Replace a proplet's alert command, its URLs or both. `OFF` removes a type of channel.

    Raises:
        UsageError: If a URL is invalid, or the file cannot be written.
    """
    current, file = read_alert_settings(proplet), proplet.state / CHANNELS_FILE
    new_urls = check_alert_urls(urls) if urls else current.alert_urls
    stored = {
        "alert_command": None if command == OFF else command or current.alert_command,
        "alert_url": encode_urls(new_urls) if new_urls else None,
    }
    try:
        proplet.state.mkdir(parents=True, exist_ok=True)
        write_private(file, json.dumps(stored).encode())
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from error


def list_channels(settings: AlertSettings) -> tuple[str, ...]:
    """Return the names of the channels, which contain no secret."""
    return tuple(channel.name for channel in create_channels(settings))


def find_failing_channels(settings: AlertSettings) -> tuple[FailingChannel, ...]:
    """Return the channels that refused the proplet's last attempt. Their durations are 0."""
    return AlertDispatcher(settings, lambda: 0.0).failing_channels()
