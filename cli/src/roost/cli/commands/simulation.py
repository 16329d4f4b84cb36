"""`roost simulation`: list, compare, plot and export stored runs, without a server."""

from pathlib import Path

import click
from roost.cli.options import CommandContext, with_local_options
from roost.cli.rounds.curve_export import CurveDestinations, export_options
from roost.client.errors import UsageError
from roost.simulation.runs import comparison
from roost.simulation.runs.results import load_runs
from roost.site.output_file import open_output_file


@click.group(name="simulation")
def group() -> None:
    """List, compare and export the runs of `roost try`."""


@group.command("list")
@with_local_options
def list_runs(call: CommandContext) -> None:
    """List the stored runs, oldest first."""
    rows = [
        {
            "name": run.name,
            "status": run.status,
            "round": sum(bool(row.get("model")) for row in run.history),
            **{name: run.settings.get(name) for name in ("rounds", "devices", "strategy")},
        }
        for run in load_runs(state=call.state.root)
    ]
    call.out.table(list(rows[0]) if rows else [], rows, empty="no runs; start one with `roost try`")


@group.command("compare")
@click.argument("names", metavar="[NAME]…", nargs=-1)
@click.option(
    "--metric", metavar="NAME", show_default="accuracy, else loss", help="Metric to compare."
)
@click.option(
    "--picture",
    type=click.Path(dir_okay=False, path_type=Path),
    help="SVG file to plot the learning curves in.",
)
@with_local_options
def compare(
    call: CommandContext, names: tuple[str, ...], metric: str | None, picture: Path | None
) -> None:
    """Compare runs, averaged over their seeds.

    A NAME can be a pattern, such as 'fedavg-*'. Without one, all runs are compared.
    """
    if picture is not None and picture.suffix.lower() in (".png", ".jpg", ".jpeg", ".pdf"):
        call.out.note(f"warning: {picture} will contain an SVG image; name it {picture.stem}.svg")
    result = comparison.compare(load_runs(*names, state=call.state.root), metric)
    rows = [{**row, "metric": result.metric} for row in result.rows]
    call.out.table(["configuration", "seeds", "round", "metric", "mean", "std"], rows, empty="")
    if picture is not None:
        with open_output_file(picture) as out:
            out.write(result.svg.encode())


@group.command("export")
@click.argument("name")
@export_options
@with_local_options
def export(
    call: CommandContext, name: str, table: Path | None, events: Path | None, mlflow: str | None
) -> None:
    """Export a learning curve to CSV, TensorBoard or MLflow."""
    destinations = CurveDestinations(table, events, mlflow)
    run, *others = load_runs(name, state=call.state.root)
    if others:
        raise UsageError(f"{name!r} matches several runs; name one, such as {run.name!r}")
    destinations.write(call.out, run.name, run.history, run.settings)
