"""`roost guest allow-http|forbid-http`: outbound HTTP for components on this machine."""

from pathlib import Path

import click
from roost.cli.device.decision_note import note_option
from roost.cli.device_options import dir_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site.device import allowed_programs
from roost.site.device.http_grants import list_http_grants, set_http_grant
from roost.site.device.local_proplets import require_enrolled_device


@click.command("allow-http")
@click.argument("subject", required=False)
@dir_option
@note_option
@with_local_options
def allow_http(call: CommandContext, subject: str | None, folder: Path | None) -> None:
    """Let a component send HTTP requests from this machine.

    SUBJECT is the component's file or digest, or the public key file of a signer. Without it, list
    the grants. A grant includes loopback and the local network, and opens no protected data.
    """
    files = _programs_files(call, folder)
    if subject is not None:
        for file in files:
            set_http_grant(file, subject, is_granted=True)
        call.out.note(
            "These components can reach every host that this machine can, including loopback and "
            "the local network. They cannot read protected data."
        )
    rows = [{"grant": g, "folder": str(f.parent)} for f in files for g in list_http_grants(f)]
    call.out.table(("grant", "folder"), rows, empty="no component may use HTTP here")


@click.command("forbid-http")
@click.argument("subject")
@dir_option
@note_option
@with_local_options
def forbid_http(call: CommandContext, subject: str, folder: Path | None) -> None:
    """Withdraw the HTTP access of a component or signer."""
    files = _programs_files(call, folder)
    if not sum(set_http_grant(file, subject, is_granted=False) for file in files):
        raise UsageError(f"{subject} has no grant here; `roost guest allow-http` lists them")
    call.out.result(
        {"withdrawn": subject}, f"{subject} has no HTTP access from its next start or restart"
    )


def _programs_files(call: CommandContext, folder: Path | None) -> list[Path]:
    if folder is not None:
        return [require_enrolled_device(folder).programs[0]]
    if not allowed_programs.has_local_proplet(call.state):
        raise UsageError("found no proplet here; use sudo or --dir if you did so to enroll")
    return list(allowed_programs.shared_program_files(call.state))
