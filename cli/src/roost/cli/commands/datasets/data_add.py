"""`roost data add`: offer a folder as a dataset, without converting or copying it."""

import shlex
from pathlib import Path

import click
from roost.cli.commands.datasets import data_import
from roost.cli.commands.datasets.new_dataset import announce_dataset
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, with_broker_options
from roost.client.demo import MOUNT
from roost.client.errors import UsageError
from roost.site.device import local_proplets
from roost.site.device.offered_folders import offer_folder
from roost.site.device.unit_access import describe_inaccessible_data


@click.command("add")
@click.argument("source", metavar="FOLDER", type=click.Path(path_type=Path, exists=True))
@click.option("--dataset", "mount", default=MOUNT, metavar="NAME", help="Name of the dataset.")
@on_option("proplet", help="Proplet that gets the dataset.")
@dir_option
@click.option("--replace", is_flag=True, help="Offer it instead of the dataset's current folder.")
@with_broker_options
def add(
    call: CommandContext,
    source: Path,
    mount: str,
    proplet: str | None,
    folder: Path | None,
    *,
    replace: bool,
) -> None:
    """Offer a folder as it is, for `fl.data_folder`.

    The dataset is a link to FOLDER, so programs also see later changes. They can read everything
    in it, and change nothing. For Roost's built-in training, use `roost data import` instead.
    """
    if not source.is_dir():
        raise UsageError(
            f"{source} is a file, but a dataset is a folder; move it to a separate folder, and "
            "offer that"
        )
    data = None if folder is None else local_proplets.require_enrolled_device(folder).data
    device = local_proplets.read_enrolled_device(call.state.device_dir)
    if proplet is None and data is None and device is not None:
        data = device.data
    if (proplet is None) == (data is None):
        raise UsageError("specify exactly one of --dir and --on")
    data = data_import.check_destination(call, proplet, data, mount)
    data = data or data_import.find_data_folder(call, proplet or "")
    proplets = local_proplets.find_local_proplets(call.state, folder)
    is_new = not (data / mount).is_dir()
    offer_folder(source, data / mount, proplets, replace=replace)
    words = ("--on", proplet) if proplet else ("--dir", str(folder)) if folder else ()
    call.out.result(
        {"mount": mount, "folder": str(source.resolve())},
        f"{source.resolve()} is the dataset {mount!r}; to withdraw it, run "
        f"`{shlex.join(('roost', 'data', 'remove', mount, *words))}{call.state.option}`",
    )
    announce_dataset(call, data / mount, f"offered {source.resolve()}", is_new=is_new)
    for warning in describe_inaccessible_data(source, data):
        call.out.note(warning)
    data_import.await_dataset(call, mount, proplet)
    review = shlex.join(("roost", "program", "review", *words))
    call.out.line(f"When a project arrives, read its code: {review}{call.state.option}")
