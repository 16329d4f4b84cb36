"""The options that set a device's alert channels, and their test."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
from roost.chassis.storage.private_state import is_root
from roost.cli.options import combine_options

if TYPE_CHECKING:
    from roost.chassis.alerts.probe import ChannelAnswer

_TEST_TEXT: Final = (
    "This is a test alert from {device}, which will announce here each project that waits for "
    "your decision."
)

device_alert_options = combine_options(
    click.option(
        "--alert-url",
        metavar="URL",
        multiple=True,
        help="Webhook, chat or Apprise URL that is told when a request waits for your decision. "
        "Can be repeated.",
    ),
    click.option(
        "--alert-command",
        metavar="COMMAND",
        help="Shell command that receives the same message on standard input and in ROOST_ALERT.",
    ),
)


def set_and_test_channels(
    folder: Path, command: str | None, urls: Sequence[str]
) -> list["ChannelAnswer"]:
    """Store any given channels of the device enrolled in a folder, and test all of its channels."""
    from roost.chassis.alerts.probe import send_test_alert  # noqa: PLC0415 - not for --help
    from roost.site.device import alert_channels, local_proplets  # noqa: PLC0415

    device = local_proplets.require_enrolled_device(folder)
    if command or urls:
        alert_channels.set_alert_channels(device, command, urls)
    settings = alert_channels.read_alert_settings(device)
    if not command and is_root() and device.state.stat().st_uid != 0:
        # The proplet's user can change the stored command, so root must not run it.
        settings = settings.model_copy(update={"alert_command": None})
    return send_test_alert(settings, _TEST_TEXT.format(device=device.name))
