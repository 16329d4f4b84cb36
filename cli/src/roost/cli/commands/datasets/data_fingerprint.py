"""`roost data fingerprint`: show how other owners name this machine's proplets as partners."""

from pathlib import Path

import click
from roost.cli.commands.datasets.data_sent import select_proplets
from roost.cli.device_options import on_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError


@click.command("fingerprint")
@on_option(
    "proplet",
    show_default="all local proplets, including this device if it has enrolled",
    help="Show only this proplet's fingerprint.",
)
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    help="Folder of a device that enrolled with --dir.",
)
@with_local_options
def fingerprint(call: CommandContext, proplet: str | None, directory: Path | None) -> None:
    """Show this device's name and key fingerprint, for --partner.

    Give it to the other owners directly, not through the operator of the server, who could
    substitute another device. It changes if the device is reinstalled or restored.
    """
    from roost.proplet.adapters.secure_sum.key_store import SumKeys  # noqa: PLC0415 - slow to import
    from roost.sums.partners import format_partner  # noqa: PLC0415 - as above

    for local in select_proplets(call, proplet, directory, None):
        try:
            key = SumKeys(local.state / "sums").signing_key_if_generated
        except OSError as error:
            raise UsageError(
                f"cannot read {error.filename}: {error.strerror}; if the device enrolled with "
                "sudo, use sudo"
            ) from error
        if key is None:
            raise UsageError(f"{local.name} has no key yet: start it once, and repeat this command")
        partner = format_partner(local.name, key)
        call.out.result({"proplet": local.name, "partner": partner}, partner)
