"""`roost device notify`: choose how this device tells its owner about a waiting project."""

from pathlib import Path

import click
from roost.cli.device.alert_options import device_alert_options, set_and_test_channels
from roost.cli.options import CommandContext, device_folder_option, with_local_options
from roost.client.errors import UsageError


@click.command("notify")
@device_alert_options
@device_folder_option
@with_local_options
def notify(
    call: CommandContext,
    alert_command: str | None,
    alert_url: tuple[str, ...],
    directory: Path | None,
) -> int:
    """Get an alert when a request waits for you on this device.

    The command stores the channels that you give, and sends a test alert on all channels. It exits
    with 1 if one fails. The value `off` removes a type of channel. With sudo, a command is tested
    only if you give it again.
    """
    folder = (directory or call.state.device_dir).absolute()
    answers = set_and_test_channels(folder, alert_command, alert_url)
    if not answers and not (alert_command or alert_url):
        raise UsageError(
            "this device has no alert channel to test; add --alert-url or --alert-command"
        )
    if not answers:
        call.out.note("no alert channel is left to test")
    for answer in answers:
        call.out.result(answer.to_fields(), str(answer))
    return 0 if all(answer.is_delivered for answer in answers) else 1
