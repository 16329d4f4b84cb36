"""`roost program files`: the checkpoints and logs that projects wrote on this device."""

from pathlib import Path

import click
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site.device.project_approvals import find_devices
from roost.site.device.project_files import copy_layers, delete_layers, find_layers


@click.command("files")
@click.argument("experiment", required=False)
@click.option(
    "-o", "--output", type=click.Path(path_type=Path), help="Copy the files to this new folder."
)
@click.option("--delete", is_flag=True, help="Delete the files.")
@on_option("proplet", show_default="all on this machine", help="Proplet that has the files.")
@dir_option
@with_local_options
def files(
    call: CommandContext,
    experiment: str | None,
    output: Path | None,
    proplet: str | None,
    folder: Path | None,
    *,
    delete: bool,
) -> None:
    """List, copy or delete the files that projects wrote.

    A project keeps its checkpoints, logs and caches on the device, separately for each EXPERIMENT.
    """
    if experiment is None and (output or delete):
        raise UsageError("specify the experiment; `roost program files` lists them")
    layers = find_layers(find_devices(call.state, proplet, folder), experiment)
    if output is not None:
        copy_layers(layers, output)
        call.out.result({"copied": str(output)}, f"copied the files of {experiment} to {output}")
    if delete:
        delete_layers(layers)
        call.out.result({"deleted": experiment}, f"deleted the files of {experiment}")
    if not (output or delete):
        rows = [
            {
                "experiment": layer.record.series,
                "program": layer.record.program,
                "proplet": name,
                "mb": round(layer.record.size / 10**6, 1),
            }
            for name, layer in layers
        ]
        columns = ("experiment", "program", "proplet", "mb")
        call.out.table(columns, rows, empty="no project has written files on this machine")
