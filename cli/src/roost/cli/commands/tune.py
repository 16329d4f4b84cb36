"""`roost tune`: hyperparameter tuning by grid search."""

import json
import shlex
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stdout
from pathlib import Path
from typing import Any

import click
from roost.cli.hyperparams import find_privacy_option, format_assignments
from roost.cli.options import CommandContext, with_broker_options
from roost.cli.project_options import PROJECT_SECTION, pop_project, project_options
from roost.cli.request_fields import merge_request_fields
from roost.cli.rounds.options import TRAINING_SECTIONS, experiment_options, round_options
from roost.cli.rounds.settings_command import SettingsCommand, settings_path
from roost.cli.simulation.options import simulation_options
from roost.client.errors import RoostError, UsageError
from roost.client.formatting import chart
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.projects.folder import read_project
from roost.client.request_parsing import read_request
from roost.client.requests.defaults import select_trainers
from roost.client.requests.partial_request import PartialRequest
from roost.client.requests.validation import check_feature_conflicts
from roost.client.state.device_rows import Row
from roost.client.training_requests import DEFAULT_ROUNDS, parse_request, run_plan
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.protocol.round.feature_compatibility import Feature
from roost.protocol.round.majority_baseline import BASELINE
from roost.protocol.round.unread_settings import describe_unread
from roost.simulation.config import ROUND_S, SimulationConfig
from roost.simulation.program_sources import read_program
from roost.simulation.python_interpreter import find_python
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.record import RunJournal
from roost.simulation.sources import Sources
from roost.simulation.tuning.ranking import (
    TuningMetric,
    find_ineffective,
    rank_trials,
    tuning_advice,
    without_names,
)
from roost.simulation.tuning.runner import TrialRun, Tuner
from roost.simulation.tuning.script_arguments import check_grid
from roost.simulation.tuning.search_grid import (
    DEFAULT_GRID,
    MAX_RUNS,
    STRATEGY,
    Setting,
    apply_trial_setting,
    expand_grid,
    format_trial_setting,
)
from roost.site.output_file import open_output_file
from roost.site.state_dir import StateDir

_WEEK_S = 604_800
_SIMULATION_OPTIONS = ("devices", "workers", "python")
_TUNING = frozenset({Feature.TUNING})
_KEYS_FOR_ONE_RUN = ("promote", "at", "zone", "within")
_KEYS_FOR_REAL_DEVICES = ("dataset", "model", "program", "image", "on", "test-on", "reserve")


class _TuneCommand(SettingsCommand):
    def select_unused(
        self, keys: Collection[str], given: Mapping[str, Any]
    ) -> tuple[Collection[str], str | None]:
        """Ignore the file's keys for real devices in a simulation, and the other way round."""
        script, note = given.get("script"), None
        if script is not None and "data" not in given:
            wants_simulation = any(name in given for name in _SIMULATION_OPTIONS)
            if wants_simulation or "dataset" not in keys or not Path(script).is_dir():
                return (*_KEYS_FOR_ONE_RUN, *_KEYS_FOR_REAL_DEVICES), None
            note = "its dataset selects real devices; to simulate instead, add --devices 4"
        return (*_KEYS_FOR_ONE_RUN, *_SIMULATION_OPTIONS), note


@click.command(
    "tune",
    cls=_TuneCommand,
    sections={
        "Search": "--vary --seeds --keep-all --picture",
        "Simulation": "--devices --workers --python",
        **TRAINING_SECTIONS,
        **PROJECT_SECTION,
    },
)
@click.argument("script", required=False, type=click.Path(exists=True, path_type=Path))
@click.argument("args", nargs=-1)
@click.option(
    "--vary",
    multiple=True,
    metavar="NAME=A,B,…",
    show_default=DEFAULT_GRID[0],
    help="Values of a hyperparameter, or of `strategy`, to try. Can be repeated: each combination "
    "is tried.",
)
@click.option(
    "--seeds",
    type=click.IntRange(1, MAX_RUNS),
    default=1,
    help="Run each setting with this many random seeds, and average the results.",
)
@click.option("--keep-all", is_flag=True, help="Disable pruning: run every setting to the end.")
@click.option(
    "--picture",
    type=click.Path(dir_okay=False, path_type=Path),
    default=Path("tune.svg"),
    help="SVG file to plot the learning curves in.",
)
@simulation_options
@experiment_options
@round_options
@project_options
@with_broker_options
def tune(
    call: CommandContext,
    vary: tuple[str, ...],
    seeds: int,
    keep_all: bool,
    picture: Path,
    file: Path | None,
    **options: Any,
) -> None:
    """Tune hyperparameters with a grid search.

    Each setting runs as an experiment on the same devices, starting from a copy of the model's
    first version, or of the version given by --model. Settings that are far behind after a quarter
    or half of the rounds are pruned.

    With SCRIPT, the devices are simulated as in `roost try`, and no site has to be running. Put --
    before the script's ARGS. A project folder with --dataset is sent to the real devices instead.

    Options default to [tool.roost.experiment] in the pyproject.toml of SCRIPT or of this folder.
    """
    settings = expand_grid(vary or DEFAULT_GRID, seeds)
    simulated = {name: options.pop(name) for name in ("script", "args", *_SIMULATION_OPTIONS)}
    script, args = simulated["script"], simulated["args"]
    is_deployed = script is not None and script.is_dir() and options["data"] is not None
    folder = str(script) if is_deployed else None
    options["project"] = pop_project(call, folder, options, args, settings_path())
    fields = merge_request_fields(file, options)
    if options["fresh"] is False and (is_deployed or script is None) and not _has_version(fields):
        raise UsageError(
            "--no-fresh (fresh = false) has no effect on trials; to start them from the latest "
            f"version, use --model {fields.get('model_uri') or fields.get('data') or 'NAME'}@latest"
        )
    for name in filter(find_privacy_option, settings[0]):
        call.out.warn(
            f"--vary {name} varies a hyperparameter, which gives no privacy protection; "
            f"only --{find_privacy_option(name)} does"
        )
    if fields.get("promote"):
        raise UsageError(
            "cannot promote trials; omit --promote, and run `roost model promote` afterwards"
        )
    with ExitStack() as stack:
        if is_deployed:
            _check_project(call, script, args, settings)
        elif script is not None:
            call, fields = stack.enter_context(_simulate(call, fields, settings, **simulated))
        elif given := [name for name in _SIMULATION_OPTIONS if _is_given(name)]:
            raise UsageError(f"--{given[0]} needs a script to simulate: roost tune SCRIPT …")
        request = _base_request(call, fields, len(settings) * seeds)
        tuning = Tuner(call, request)
        call.out.note(
            f"training {len(settings)} settings for {request.rounds} rounds, as experiments "
            f"{request.experiment_id}-1 to -{len(settings) * seeds}"
        )
        tuning.run(settings, seeds, prune=not keep_all)
        assert tuning.metric is not None
        _report_results(call, tuning, tuning.metric, picture)


def _has_version(fields: dict[str, Any]) -> bool:
    return not {"/", "@"}.isdisjoint(str(fields.get("model_uri")))


def _is_given(option: str) -> bool:
    source = click.get_current_context().get_parameter_source(option)
    return source is not click.core.ParameterSource.DEFAULT


def _check_project(
    call: CommandContext, folder: Path, args: tuple[str, ...], grid: list[Setting]
) -> None:
    """Reject a search on real devices that is bound to fail, before any owner is asked."""
    if given := [name for name in _SIMULATION_OPTIONS if _is_given(name)]:
        raise UsageError(f"cannot combine --{given[0]} with --dataset, which selects real devices")
    project = read_project(folder)
    sources = Sources(
        files=project.files, project=project.name, settings=project.settings.model_dump()
    )
    check_grid(sources, args, grid, call.out.note)


@contextmanager
def _simulate(
    call: CommandContext,
    fields: dict[str, Any],
    grid: list[Setting],
    python: str | None,
    **given: Any,
) -> Iterator[tuple[CommandContext, dict[str, Any]]]:
    """Run a site with simulated devices; yield the context and request fields that address it.

    Raises:
        UsageError: If another option selects a site, a model or a program, or this is Windows.
    """
    others = {
        "--broker": call.broker,
        "--dataset": fields.get("data"),
        "--program or --image": fields.get("program") or fields.get("task_wasm_image"),
        "--model": fields.get("model_uri"),
    }
    if option := next((name for name, value in others.items() if value is not None), None):
        raise UsageError(f"cannot combine {option} with a script, which runs on simulated devices")
    if sys.platform == "win32":
        raise UsageError("simulated devices need Linux or macOS: run `roost tune SCRIPT` in WSL")
    from roost.simulation.simulated_site import simulated_site  # noqa: PLC0415 - not on Windows

    interpreter = find_python(python)
    sources = read_program(given["script"], call.out.line, settings_path())
    simulation = SimulationConfig(
        python=interpreter,
        rounds=fields.get("rounds", DEFAULT_ROUNDS),
        update_type="sum" if fields.get("sum_of") else fields.get("update_type"),
        stay=False,  # Otherwise the trials would share the script's variables.
        sources=sources,
        hyperparams=fields.get("hyperparams", {}),
        isolate=check_grid(sources, given["args"], grid, call.out.note),
        **given,
    )
    for line in simulation.describe_arguments():
        call.out.note(line)
    if simulation.hyperparams:
        fields = {**fields, "hyperparams": simulation.hyperparams}
    site = StateDir(call.state.root / "tune")
    own: dict[str, Any] = {"experiment_id": "tune", "timeout_s": ROUND_S}
    if "labels" not in fields:
        own["participants"] = select_trainers(
            simulation.proplets, read_request("experiment", fields)
        )
    program = {"model_uri": simulation.name, "task_wasm_image": simulation.image}
    with lock_run(site.root):
        remove_tree(site.root)
        with (
            redirect_stdout(sys.stderr),  # for a custom strategy's output
            simulated_site(call.out, site, simulation, RunJournal()) as connect,
        ):

            class SimulatedContext(CommandContext):
                @contextmanager
                def connect(self) -> Iterator[BrokerConnection]:
                    with connect() as connection:
                        yield connection

            yield SimulatedContext(call.out, site, None, call.timeout_s), own | fields | program


def _base_request(call: CommandContext, fields: dict[str, Any], runs: int) -> PartialRequest:
    """Build the experiment request that all hyperparameter tuning trials share."""
    fresh = {} if _has_version(fields) else {"fresh": True}
    given = parse_request("experiment", {"experiment_id": generate_id("tune"), **fields, **fresh})
    check_feature_conflicts(given, _TUNING)
    exact = given.replace(timeout_is_default=False)  # A hung trial must not hold up the others.
    with call.connect() as connection:
        request = run_plan(connection, exact, call.timeout_s, call.out.note, _TUNING)
    # A device trains for the runs in turn, so scale the timeout by their number.
    return request.replace(
        timeout_is_default=None,
        guest_s=request.guest_s if "guest_s" in request.model_fields_set else request.timeout_s,
        timeout_s=min(_WEEK_S, request.timeout_s * runs),
        deadline_s=request.deadline_s and min(_WEEK_S, request.deadline_s * runs),
    )


def _report_results(
    call: CommandContext, tuning: Tuner, measure: TuningMetric, picture: Path
) -> None:
    """Print the results table, plot the learning curves, and suggest the next step."""
    trials = [entry.trial for entry in tuning.entries]
    ranking = rank_trials(trials, measure)
    all_trials = [*ranking, *(trial for trial in trials if trial not in ranking)]
    rows = [_row(tuning.entries[trials.index(trial)], measure) for trial in all_trials]
    call.out.table(list(dict.fromkeys(name for row in rows for name in row)), rows, empty="")
    best = ranking[0]
    if best.stop_reason is not None:
        raise RoostError("no hyperparameter setting ran to completion")
    curves = {
        format_trial_setting(t.setting): [sorted(c.items()) for c in t.curves if c] for t in ranking
    }
    pruned = [
        format_trial_setting(trial.setting) for trial in ranking if trial.stop_reason is not None
    ]
    are_shares = measure.name == "accuracy" and max(t.value(measure) for t in ranking) <= 1
    split = "test set" if measure.is_test else "held out"
    svg = chart.draw(f"{measure.name}, {split}", curves, pruned, are_shares=are_shares)
    with open_output_file(picture) as out:
        out.write(svg.encode())
    ineffective = find_ineffective(trials, best)
    read = tuning.entries[trials.index(best)].results[0].read_settings or ()
    if len(ineffective) == len(best.setting):
        raise RoostError(f"cannot compare settings: {describe_unread(ineffective, read)}")
    if unread := sorted({*best.unread, *ineffective}):
        call.out.warn(describe_unread(unread, read))
    best, *_ = distinct = without_names(all_trials, ineffective)
    notes = [*tuning_advice(distinct, measure, tuning.request.rounds)]
    applied = apply_trial_setting(tuning.request, best.setting).hyperparams
    hyperparams = {name: value for name, value in applied.items() if name not in unread}
    strategy = ["--strategy", best.setting[STRATEGY]] if STRATEGY in best.setting else []
    options = shlex.join([*strategy, "--hyperparams", json.dumps(hyperparams)])
    summary = {"best": best.setting, "advice": notes, "options": options, "picture": str(picture)}
    lines = [
        f"\nBest: {format_trial_setting(best.setting)}",
        *notes,
        f"To train with it: {shlex.join([*strategy, *format_assignments(hyperparams)])}",
    ]
    call.out.result(summary, "\n  ".join([*lines, f"The curves are in {picture}"]))


def _row(entry: TrialRun, measure: TuningMetric) -> Row:
    trial, values = entry.trial, entry.trial.values(measure)
    row: Row = {**trial.setting, f"best {measure.name}": trial.value(measure) if values else None}
    if not entry.experiments:  # Its request was rejected.
        return {**row, "best version": None, "message": trial.stop_reason}
    baselines = [result[BASELINE] for result in entry.rows[0] if BASELINE in result]
    if baselines and measure.name == "accuracy":
        row["majority class"] = baselines[-1]
    if len(entry.experiments) > 1:
        row |= {"least": min(values, default=None), "most": max(values, default=None)}
    first = trial.curves[0]
    model_by_round = {result["round"]: result["model"] for result in entry.rows[0]}
    version = model_by_round[measure.best_round(first)] if first else None
    if entry.results and (best := entry.results[0].best) and best.round in first:
        version = best.topic
    return {**row, "best version": version, "message": trial.stop_reason}
