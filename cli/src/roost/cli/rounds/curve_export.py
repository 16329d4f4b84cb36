"""The options and destinations of the commands that export a learning curve."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import click
from roost.cli.options import combine_options
from roost.cli.output import CommandOutput
from roost.client.curve_export import export_to_mlflow, export_to_tensorboard, write_csv
from roost.client.errors import UsageError
from roost.client.experiments import CurveRow
from roost.client.mlflow_destination import describe_destination
from roost.site.output_file import open_output_file

export_options = combine_options(
    click.option(
        "--csv",
        "table",
        type=click.Path(path_type=Path),
        help="Write a CSV file, or - for standard output.",
    ),
    click.option(
        "--tensorboard",
        "events",
        type=click.Path(path_type=Path, file_okay=False),
        help="Write TensorBoard event files into this folder.",
    ),
    click.option(
        "--mlflow",
        metavar="URL",
        help="Write a run to this MLflow server, or to a database in this folder.",
    ),
)


@dataclass(frozen=True)
class CurveDestinations:
    """The values of `--csv`, `--tensorboard` and `--mlflow`."""

    table: Path | None
    events: Path | None
    mlflow: str | None

    def __post_init__(self) -> None:
        """Raise `UsageError` if there is no destination."""
        if self.table is None and self.events is None and self.mlflow is None:
            raise UsageError(
                "specify a destination: --csv FILE, --tensorboard FOLDER or --mlflow URL"
            )

    def write(
        self,
        out: CommandOutput,
        name: str,
        rows: Sequence[CurveRow],
        settings: Mapping[str, object],
    ) -> None:
        """Write the curve of an experiment or a simulation to each destination."""
        if self.table is not None:
            with open_output_file(self.table) as file:
                write_csv(rows, file)
        if self.events is not None:
            export_to_tensorboard(rows, self.events)
        written = [str(path) for path in (self.table, self.events) if path and str(path) != "-"]
        if self.mlflow is not None:
            run = export_to_mlflow(rows, name, settings, self.mlflow, time.time())
            written.append(f"run {run} at {describe_destination(self.mlflow)}")
        if written:
            summary = {"experiment_id": name, "rounds": len(rows), "written": written}
            out.result(summary, f"{len(rows)} rounds written: {', '.join(written)}")
