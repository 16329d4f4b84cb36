"""`roost data remove`: withdraw a dataset from this device."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click
from roost.cli.commands.datasets.data_sent import select_proplets
from roost.cli.device.decision_note import note_option
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import UsageError
from roost.site.device.local_proplets import LocalProplet

if TYPE_CHECKING:
    from roost.site.device.dataset_removal import Removal


@click.command("remove")
@click.argument("dataset")
@on_option("proplet", help="Proplet that has the dataset, if this machine has several.")
@dir_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@note_option
@with_local_options
def remove(
    call: CommandContext, dataset: str, proplet: str | None, folder: Path | None, *, yes: bool
) -> None:
    """Withdraw a dataset, and delete what was derived from it.

    Stops the dataset's collector and tasks. Then deletes the data, its removed rows and collected
    readings, and the state, caches and writable layers of its tasks. A folder that you offered with
    `roost data add` is never deleted. Your decisions, the terms and the privacy ledger stay, and
    apply if you import this name again. If the command is interrupted, repeat it.
    """
    from roost.site.device import dataset_removal  # noqa: PLC0415 - slow to import

    device = select_one_proplet(call, proplet, folder)
    if not yes:
        plan = dataset_removal.plan_removal(device, dataset)
        call.out.note(_describe(f"Removing {dataset!r} from {device.name} deletes:", plan))
        if not sys.stdin.isatty() or call.out.as_json:
            raise UsageError("nothing was deleted; to confirm, repeat the command with --yes")
        click.confirm("Remove it?", abort=True, err=True)
    done = dataset_removal.remove_dataset(device, dataset)
    deleted = [{"what": item.what, "path": str(item.path)} for item in done.items]
    call.out.result(
        {"dataset": dataset, "proplet": device.name, "deleted": deleted, "kept": done.kept},
        _describe(f"removed {dataset!r} from {device.name}, and deleted:", done),
    )


def select_one_proplet(call: CommandContext, name: str | None, folder: Path | None) -> LocalProplet:
    """Return the only proplet that `--on` and `--dir` select, or raise `UsageError`."""
    device, *others = select_proplets(call, name, folder, None)
    if others:
        names = ", ".join(other.name for other in (device, *others))
        raise UsageError(f"this machine has several proplets ({names}); choose one with --on")
    return device


def _describe(title: str, removal: "Removal") -> str:
    items = (f"  {item.what}: {item.path}" for item in removal.items)
    return "\n".join((title, *items, *removal.kept))
