"""The options that set a device's alert channels, and their test."""

from typing import TYPE_CHECKING, Final

import click
from roost.cli.options import combine_options

if TYPE_CHECKING:
    from roost.chassis.alerts.probe import ChannelAnswer
    from roost.site.device.local_proplets import LocalProplet

_TEST_TEXT: Final = (
    "This is a test alert from {device}, which will announce here each project that waits for "
    "your decision."
)

device_alert_options = combine_options(
    click.option(
        "--alert-url",
        metavar="URL",
        multiple=True,
        help="Webhook, chat or Apprise URL that is told when a project waits for your decision. "
        "Can be repeated.",
    ),
    click.option(
        "--alert-command",
        metavar="COMMAND",
        help="Shell command that receives the same message on standard input and in ROOST_ALERT.",
    ),
)


def send_test_alerts(device: "LocalProplet") -> list["ChannelAnswer"]:
    """Send a test alert on each of a device's channels, and return their answers."""
    from roost.chassis.alerts.probe import send_test_alert  # noqa: PLC0415 - not for --help
    from roost.site.device.alert_channels import read_alert_settings  # noqa: PLC0415

    return send_test_alert(read_alert_settings(device), _TEST_TEXT.format(device=device.name))
