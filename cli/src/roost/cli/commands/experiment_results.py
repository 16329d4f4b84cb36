"""`roost experiment results` and `report`, for experiments and stored simulations."""

from contextlib import nullcontext
from pathlib import Path

import click
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.rounds.only_experiment import find_only_experiment
from roost.client.errors import NoBroker, NotFound
from roost.client.experiments import Experiments
from roost.client.results.record import RESULT_COLUMNS, ExperimentRecord
from roost.client.results.report import render_report
from roost.site.output_file import is_stream, open_output_file

_OR_SIMULATION = ", or name a run from `roost simulation list`"


@click.command("results")
@click.argument("name", required=False)
@with_broker_options
def results(call: CommandContext, name: str | None) -> None:
    """List every metric by version, device and split.

    NAME is an experiment's id, or a run from `roost simulation list`. The default is the site's
    only experiment.
    """
    if name is None:
        name = find_only_experiment(call, _OR_SIMULATION)
        call.out.note(f"results of experiment {name}")
    record, _ = _load(call, name)
    if record.gap:
        call.out.warn(record.gap)
    rows = record.rows()
    for row in () if call.out.as_json else rows:
        row["version"] = "(alone)" if row["version"] is None else row["version"]
        row["device"] = row["device"] or "(mean)"
    call.out.table(RESULT_COLUMNS, rows, empty=f"{name} has reported no metrics")


@click.command("report")
@click.argument("name", required=False)
@click.option(
    "-o",
    "--output",
    type=click.Path(dir_okay=False, allow_dash=True, path_type=Path),
    show_default="NAME.html",
    help="File to write, or - for standard output.",
)
@with_broker_options
def report(call: CommandContext, name: str | None, output: Path | None) -> None:
    """Write a self-contained HTML report.

    NAME is an experiment's id, or a run from `roost simulation list`. The report has the learning
    curves, each device's comparison with training alone (--local-baselines), the participants,
    code, settings, privacy spent and notices. The default is the site's only experiment.
    """
    name = find_only_experiment(call, _OR_SIMULATION) if name is None else name
    record, kind = _load(call, name)
    path, html = output or Path(f"{name}.html"), render_report(record, f"{kind} {name}")
    with open_output_file(path) as file:
        file.write(html.encode(errors="replace"))
    if record.gap:
        call.out.warn(record.gap)
    if not is_stream(path):
        call.out.result({"report": str(path)}, f"report of {kind.lower()} {name} written: {path}")


def _load(call: CommandContext, name: str) -> tuple[ExperimentRecord, str]:
    """Return the record and the kind of the named experiment, or else of the named simulation."""
    try:
        with call.connect() as connection:
            return Experiments(lambda: nullcontext(connection))(name).results(), "Experiment"
    except (NoBroker, NotFound) as error:
        from roost.simulation.runs.results import load_runs  # noqa: PLC0415 - slow to import

        state = call.local_state or call.state
        if runs := [run for run in load_runs(state=state.root) if run.name == name]:
            return runs[-1].results(), "Simulation"
        if isinstance(error, NoBroker):
            raise
        raise NotFound(
            f"unknown experiment or simulation {name!r}; see `roost experiment list` and "
            "`roost simulation list`"
        ) from None
