"""`roost site test-alert`: send a test alert on each channel."""

import click
from roost.chassis.alerts.probe import send_test_alert
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site import site_file
from roost.supervisor.alert_options import TEST_TEXT, load_alert_settings
from roost.supervisor.stored_options import merge_options


@click.command("test-alert")
@click.option("--alert-command", metavar="COMMAND", help="Test this command instead.")
@click.option(
    "--alert-url", metavar="URL", multiple=True, help="Test this URL instead. Repeatable."
)
@with_local_options
def test_alert(call: CommandContext, alert_command: str | None, alert_url: tuple[str, ...]) -> int:
    """Send a test alert, and report each channel's answer.

    The channels are those that `roost up` would use in this shell, so the site need not be running.
    The exit code is 1 if a channel fails.
    """
    given: dict[str, object] = {}
    if alert_command or alert_url:
        given = {"alert_command": alert_command or site_file.OFF, "alert_url": list(alert_url)}
    merged = merge_options(given, site_file.load_trusted_options(call.state.site_file), None)
    answers = send_test_alert(load_alert_settings(call.state, merged.alert_settings), TEST_TEXT)
    if not answers:
        raise UsageError(
            f"no alert channel is set in {call.state.site_file} or the environment; add one with "
            f"`roost up --alert-url URL{call.state.option}`"
        )
    for answer in answers:
        call.out.result(answer.to_fields(), str(answer))
    return 0 if all(answer.is_delivered for answer in answers) else 1
