"""`roost data list` and `roost data show`: the datasets of this machine's proplets."""

from collections.abc import Iterator
from pathlib import Path

import click
from roost.cli.commands.datasets.policy_options import find_proplet
from roost.cli.details import print_details, select_rows
from roost.cli.device.dataset_descriptions import describe_folder
from roost.cli.device_options import on_option
from roost.cli.options import CommandContext, combine_options, with_local_options
from roost.cli.output import DATASET_HEADINGS
from roost.client.errors import UsageError
from roost.proplet.adapters.data.mounts import find_mounts
from roost.proplet.file_names import RULES_FILE_NAME
from roost.site.device import local_proplets, mount_rules
from roost.site.device.local_proplets import LocalProplet

_COLUMNS = ("proplet", "mount", "kind", "contents", "terms")
_NO_DATA = "no local proplet has data; add some with `roost data import`"

_scope_options = combine_options(
    on_option("proplet", show_default="all proplets", help="Show the data of this proplet."),
    click.option(
        "--data-dir",
        "data",
        type=click.Path(path_type=Path, exists=True, file_okay=False),
        metavar="DIR",
        help="Plain data folder to show, instead of a device's.",
    ),
    click.option(
        "--dir", "device_dir", type=click.Path(path_type=Path), help="Folder of an enrolled device."
    ),
)


@click.command("list")
@_scope_options
@with_local_options
def list_(
    call: CommandContext, proplet: str | None, data: Path | None, device_dir: Path | None
) -> None:
    """List the datasets of this machine's proplets."""
    rows = _find_datasets(call, proplet, data, device_dir)
    call.out.table(_COLUMNS, rows, headings=DATASET_HEADINGS, empty=_NO_DATA)


@click.command("show")
@click.argument("name", required=False)
@_scope_options
@with_local_options
def show(
    call: CommandContext,
    name: str | None,
    proplet: str | None,
    data: Path | None,
    device_dir: Path | None,
) -> None:
    """Show a dataset's contents and folder on this machine."""
    rows = _find_datasets(call, proplet, data, device_dir)
    rows = select_rows(rows, "mount", name, noun="dataset", empty=_NO_DATA)
    for row in rows:
        if (folder := Path(str(row["folder"]))).is_symlink():
            row["link_to"] = str(folder.readlink())
    fields = ("mount", "proplet", "kind", "contents", "classes", "terms", "folder", "link_to")
    print_details(call.out, rows, fields, DATASET_HEADINGS)


def _find_datasets(
    call: CommandContext, proplet: str | None, data: Path | None, device_dir: Path | None
) -> list[dict[str, object]]:
    devices = {local.name: local for local in local_proplets.find_local_proplets(call.state)}
    if device_dir is not None:
        if proplet or data:
            raise UsageError("--dir cannot be combined with --on or --data-dir")
        device = local_proplets.require_enrolled_device(device_dir)
        devices = {device.name: device}
    elif data is not None:
        devices = {str(data): find_proplet(call, None, data / RULES_FILE_NAME)}
    elif proplet is not None:
        if proplet not in devices:
            raise UsageError(f"this machine has no proplet {proplet!r}; omit --on to see all")
        devices = {proplet: devices[proplet]}
    return [row for name, device in devices.items() for row in _rows(name, device)]


def _rows(name: str, proplet: LocalProplet) -> Iterator[dict[str, object]]:
    for mount in sorted(find_mounts(proplet.data)):
        try:
            terms = mount_rules.read_terms(proplet, mount).kind.value
        except UsageError:  # `roost data policy` names the fault.
            terms = "unreadable"
        folder = proplet.data / mount
        location = {"proplet": name, "mount": mount, "folder": str(folder)}
        yield {**location, **describe_folder(folder), "terms": terms}
