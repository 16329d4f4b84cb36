"""`roost device trust`: let the site use this device's data without asking its owner."""

from pathlib import Path

import click
from roost.cli.commands.programs.program_review import scope_options, select_devices
from roost.cli.device.decision_note import note_option
from roost.cli.options import CommandContext, no_sandbox_option, with_local_options
from roost.client.errors import UsageError
from roost.site.device import consent_withdrawal, site_trust
from roost.site.device.allowed_programs import describe_missing_sandbox


@click.command("trust")
@click.option("--off", is_flag=True, help="Stop trusting the site, and stop what relied on it.")
@no_sandbox_option
@note_option
@scope_options
@with_local_options
def trust(
    call: CommandContext, proplet: str | None, folder: Path | None, *, off: bool, no_sandbox: bool
) -> None:
    """Trust this device's site, so that nothing waits for your approval.

    Use this if you own both the site and the device. Any guest or project may then read and send
    the datasets that have no terms of their own. Your own terms and privacy budgets still apply.
    """
    if off and no_sandbox:
        raise UsageError("specify only one of --off and --no-sandbox")
    for device in select_devices(call, proplet, folder):
        preserved = [] if off else consent_withdrawal.preserve_withdrawals(device.proplet)
        site_trust.set_site_trust(device.proplet.state, trusted=not off, no_sandbox=no_sandbox)
        name = device.proplet.name
        text = site_trust.describe_trust(device.proplet) or (
            "You do not trust the site. A dataset without terms of its own has the default terms, "
            "and everything else waits for your approval."
        )
        call.out.result({"proplet": name, "trusts_site": not off}, f"{name}: {text}")
        for withdrawal in preserved:
            call.out.note(
                f"Trust does not apply to {withdrawal.dataset!r}, because you withdrew a consent "
                "there. It now has its own terms, which `roost data policy` shows."
            )
        if not off and device.decisions().wrappers:
            call.out.note("Projects still wait for you, because each needs your choice of wrapper.")
        elif not off and (warning := describe_missing_sandbox(device.find_missing_sandbox())):
            fix = "" if no_sandbox else ". Projects run only if you repeat this with --no-sandbox"
            call.out.warn(f"{warning}{fix}")
