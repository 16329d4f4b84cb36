"""The options that select the dataset whose mapping applies to a local table."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import click
from roost.cli.device_options import dir_option, on_option
from roost.cli.options import CommandContext, combine_options
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.site.device.local_proplets import (
    LocalProplet,
    get_local_proplet,
    read_enrolled_device,
    require_enrolled_device,
)
from roost.tables import ReadOptions, Schema
from roost.tables.prediction_input import find_dataset
from roost.wire.notes import NoteLike

SECTION = {"A device's own format": "--dataset --dir --on --data-dir --no-mapping"}
options = combine_options(
    click.option(
        "--dataset",
        metavar="NAME",
        show_default="this device's dataset with these columns",
        help="Read the table with the headings, codes and units stored for this dataset.",
    ),
    dir_option,
    on_option("proplet", help="Local proplet that has the dataset."),
    click.option(
        "--data-dir",
        type=click.Path(path_type=Path, exists=True, file_okay=False),
        help="Data folder that has the dataset.",
    ),
    click.option(
        "--no-mapping",
        is_flag=True,
        help="Ignore stored mappings, because the table is already harmonized.",
    ),
)


@dataclass(frozen=True)
class SiteSelection:
    """The device, its data folder and the dataset that the options select; None for each absent."""

    device: LocalProplet | None
    data: Path | None
    dataset: str | None

    @classmethod
    def pop(cls, call: CommandContext, given: dict[str, Any]) -> Self:
        """Remove and resolve the options. Raise `UsageError` if they select nothing."""
        folder, proplet, data, dataset, is_ignored = map(
            given.pop, ("folder", "proplet", "data_dir", "dataset", "no_mapping")
        )
        if sum(map(bool, (folder, proplet, data))) > 1:
            raise UsageError("specify only one of --dir, --on and --data-dir")
        device = (
            require_enrolled_device(folder)
            if folder
            else read_enrolled_device(call.state.device_dir)
        )
        if device is None and call.state.is_enrolled and not (proplet or data or is_ignored):
            call.out.warn("this device's stored codes and units apply only with sudo")
        if proplet:
            device = get_local_proplet(call.state, proplet)
            if not device.data.is_dir():
                raise UsageError(f"this machine has no data of the proplet {proplet}")
        data = None if is_ignored else data or (device.data if device else None)
        if dataset and data is None:
            raise UsageError("--dataset needs --dir, --on or --data-dir, and excludes --no-mapping")
        return cls(device, data, dataset and require_id("dataset", dataset))

    def find(
        self, table: Path, schema: Schema, reading: ReadOptions, model: str, notes: list[NoteLike]
    ) -> Path | None:
        """Return the folder of the dataset whose mapping applies to a table, if any."""
        if self.data is None:
            return None
        if self.dataset:
            return self.data / self.dataset
        if folder := find_dataset(self.data, table, schema, reading, model, notes):
            notes.clear()
            notes.append(
                f"read with the codes and units of the dataset {folder.name!r}; for a table that "
                "is already harmonized, add --no-mapping"
            )
        return folder
