"""`roost simulation`: list, compare, plot and export stored runs, without a server."""

from pathlib import Path
from typing import Any

import click
from roost.cli.details import print_details, select_rows
from roost.cli.options import CommandContext, with_local_options
from roost.cli.rounds.curve_export import CurveDestinations, export_options
from roost.cli.rounds.progress import format_metrics
from roost.client.errors import NotFound, UsageError
from roost.client.results.baselines import BASELINES
from roost.simulation.runs import comparison
from roost.simulation.runs.device_logs import log_file, read_log
from roost.simulation.runs.locks import is_running
from roost.simulation.runs.results import Run, load_runs
from roost.site.output_file import open_output_file
from roost.site.state_dir import StateDir

_NO_RUNS = "no runs; start one with `roost try`"


@click.group(name="simulation")
def group() -> None:
    """List, inspect, compare and export the runs of `roost try`."""


@group.command("list")
@with_local_options
def list_runs(call: CommandContext) -> None:
    """List the stored runs, oldest first."""
    rows = [_row(run) for run in load_runs(state=call.state.root)]
    call.out.table(list(rows[0]) if rows else [], rows, empty=_NO_RUNS)


@group.command("show")
@click.argument("name", required=False)
@with_local_options
def show(call: CommandContext, name: str | None) -> None:
    """Show a run's settings, result and warnings.

    NAME defaults to the most recent run.
    """
    runs = load_runs(state=call.state.root)
    rows = [
        {
            **_row(run),
            "hyperparams": {
                key.removeprefix("hyperparams."): value
                for key, value in run.settings.items()
                if key.startswith("hyperparams.")
            },
            "result": run.result if call.out.as_json else format_metrics(run.result),
            "best": run.verdict and run.verdict.best and run.verdict.best.topic,
            "folder": str(run.folder),
            "settings": run.settings,
            "notices": [notice.text for notice in run.notices],
        }
        for run in (runs[-1:] if name is None else runs)
    ]
    for row in select_rows(rows, "name", name, noun="run", empty=_NO_RUNS):
        print_details(call.out, [row], [key for key in row if key not in ("settings", "notices")])
        for text in row["notices"]:
            call.out.line(text)


@group.command("logs")
@click.argument("name", required=False)
@click.option(
    "--on", "device", metavar="DEVICE", default="1", help="Number or name of the device to show."
)
@click.option(
    "--round",
    "number",
    type=click.IntRange(min=0),
    metavar="N",
    help="Show only this round. Round 0 creates the initial model.",
)
@click.option("--follow", "-f", is_flag=True, help="Stream the output until the run ends.")
@with_local_options
def logs(
    call: CommandContext, name: str | None, device: str, number: int | None, *, follow: bool
) -> None:
    """Show what a simulated device's script printed, by round.

    NAME defaults to the most recent run. The output includes stdout and stderr.
    """
    runs = load_runs(*filter(None, [name]), state=call.state.root)
    if not runs:
        raise NotFound(_NO_RUNS)
    run, device = runs[-1], f"proplet-{int(device)}" if device.isdecimal() else device
    file, count = log_file(StateDir(run.folder), device), run.settings.get("devices", 0)
    if not file.exists() and device not in (f"proplet-{n + 1}" for n in range(count)):
        raise NotFound(f"run {run.name} has no device {device!r}; use --on 1 to {count}")
    is_empty = True
    for line in read_log(file, number, lambda: follow and is_running(run.folder)):
        is_empty = False
        call.out.result({"device": device, "text": line}, line)
    if is_empty:
        when = "" if number is None else f" in round {number}"
        call.out.note(f"run {run.name} has no output from {device}{when}")


def _row(run: Run) -> dict[str, Any]:
    return {
        "name": run.name,
        "status": run.status,
        "round": sum(bool(row.get("model")) for row in run.history),
        **{name: run.settings.get(name) for name in ("rounds", "devices", "strategy")},
    }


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
        call.out.warn(f"{picture} will contain an SVG image; name it {picture.stem}.svg")
    result = comparison.compare(load_runs(*names, state=call.state.root), metric)
    rows = [{**row, "metric": result.metric} for row in result.rows]
    columns = ["configuration", "seeds", "round", "metric", "mean", "std"]
    call.out.table([*columns, *(name for name in BASELINES if name in rows[0])], rows, empty="")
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
