"""`roost try`: run a training script on simulated devices."""

import shlex
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from roost.cli.options import CommandContext, slow_option, with_local_options
from roost.cli.request_fields import merge_request_fields
from roost.cli.rounds.options import (
    epsilon_option,
    hyperparam_options,
    local_baselines_option,
    parse_per_round,
    secure_aggregation_option,
    strategy_option,
    update_type_option,
    work_option,
)
from roost.cli.rounds.settings_command import settings_path
from roost.cli.rounds.tracking import TrackingTargets, tracking_options
from roost.cli.simulation.options import simulation_options
from roost.cli.simulation.script_options import NOTES, ScriptCommand
from roost.cli.simulation.script_runner import debug_simulation, run_simulation
from roost.client.errors import UsageError
from roost.client.requests.defaults import parse_sample_size
from roost.client.requests.strategy_syntax import parse_strategy
from roost.protocol.round.planning.quorum import choose_quorum
from roost.simulation.config import MAX_ROUNDS, MAX_STAYING_DEVICES, RayCluster, SimulationConfig
from roost.simulation.debugging import DebugSession
from roost.simulation.program_sources import read_program
from roost.simulation.python_interpreter import find_python
from roost.simulation.runs.locks import lock_run
from roost.simulation.runs.store import RunStore, generate_name
from roost.simulation.seeds import report_seeds, seeded_simulations
from roost.site.state_dir import StateDir

_MAX_SEEDS = 100


@click.command(
    "try",
    cls=ScriptCommand,
    sections={
        "Simulation": "--devices --per-round --workers --stay --isolate --seeds --python",
        "Cluster": "--ray --worker-cpus --worker-gpus",
        "Stored runs": "--name --resume --output",
        "Training": "--rounds --set --hyperparams --strategy --file",
        "Evaluation and tracking": "--evaluate-every --objective --baselines --local-baselines "
        "--tensorboard --mlflow",
        "Debugging": "--debug --debug-round --debug-device",
        "Stragglers and timeouts": "--slow --work --round-time",
        "Compression and privacy": "--update-type --secure-aggregation --epsilon",
    },
    context_settings={"ignore_unknown_options": True},
)
@click.argument("script", type=click.Path(exists=True, path_type=Path))
@click.argument("args", nargs=-1, type=click.UNPROCESSED)
@simulation_options
@click.option(
    "--stay/--no-stay",
    default=None,
    show_default=f"if at most {MAX_STAYING_DEVICES} devices fit in memory",
    help="Keep each device's process between rounds, so that variables outside a loop over "
    "`fl.rounds` persist. Otherwise the script starts afresh for each round.",
)
@click.option(
    "--isolate",
    is_flag=True,
    help="Never share a process or loaded data between devices, even with `@fl.cache`.",
)
@click.option("--ray", metavar="ADDRESS", help="Run the workers on this Ray cluster, or on `auto`.")
@click.option(
    "--worker-cpus",
    type=click.IntRange(min=1),
    metavar="N",
    show_default="as in a local run",
    help="CPUs and compute threads of each Ray worker.",
)
@click.option(
    "--worker-gpus", type=float, metavar="N", help="GPUs of each Ray worker, such as 1 or 0.25."
)
@click.option(
    "--name",
    metavar="NAME",
    show_default="the script's name and the time",
    help="Store the run in runs/NAME of the state folder. Named runs can run concurrently.",
)
@click.option(
    "--resume",
    is_flag=True,
    help="Continue the last run, or the one given by --name. Repeat its other options.",
)
@click.option(
    "--seeds",
    type=click.IntRange(1, _MAX_SEEDS),
    metavar="N",
    help="Repeat the run with N random seeds, and report the mean and standard deviation.",
)
@click.option(
    "--rounds",
    type=click.IntRange(min=1, max=MAX_ROUNDS),
    default=10,
    help="Number of rounds to run.",
)
@click.option(
    "--per-round",
    callback=parse_per_round,
    metavar="N|N%",
    show_default="all devices",
    help="Client sampling: train on N random devices per round, or a percentage (20%).",
)
@click.option(
    "--evaluate-every",
    type=click.IntRange(min=1),
    metavar="M",
    show_default="1 in a small simulation; otherwise only sampled devices evaluate",
    help="Federated evaluation: evaluate on all devices every M rounds, and after the last.",
)
@click.option(
    "--objective",
    metavar="max:METRIC",
    show_default="the script's, or else accuracy or loss",
    help="The metric that decides the best version, such as max:f1 or min:rmse.",
)
@click.option(
    "--baselines",
    is_flag=True,
    help="Afterwards, compare with pooled training, in which one device makes as many passes over "
    "all partitions, and with each device alone. Each of the two repeats the training's work.",
)
@local_baselines_option
@tracking_options
@click.option(
    "--debug",
    is_flag=True,
    help="Run one device's round in this terminal, where breakpoint() and pdb work, then stop.",
)
@click.option(
    "--debug-round",
    type=click.IntRange(min=1),
    metavar="N",
    show_default="the device's first",
    help="Round to debug, after running the earlier ones. Implies --debug.",
)
@click.option(
    "--debug-device",
    type=click.IntRange(min=1),
    metavar="N",
    show_default="the round's first",
    help="Number of the device to debug. Implies --debug.",
)
@hyperparam_options
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    show_default="[tool.roost.experiment] in the script's pyproject.toml",
    help="Read the settings from this TOML file, whose keys are the options' names.",
)
@strategy_option
@update_type_option
@secure_aggregation_option
@epsilon_option
@work_option
@slow_option
@click.option(
    "--round-time",
    "round_s",
    type=click.FloatRange(min=0, min_open=True),
    show_default="3600, or more for a large model",
    metavar="S",
    help="Round timeout in seconds.",
)
@click.option(
    "-o",
    "--output",
    "model",
    type=click.Path(readable=False),
    show_default="in the state folder",
    help="File to save the final model to, or a directory for a Hugging Face model.",
)
@with_local_options
def try_script(
    call: CommandContext,
    script: Path,
    args: tuple[str, ...],
    file: Path | None,
    strategy: str | None,
    python: str | None,
    **options: Any,
) -> int:
    """Train with SCRIPT on simulated devices.

    SCRIPT is a training script, notebook or project folder that uses `roost.train`, and ARGS are
    passed to it; put -- before any that are also options of this command. Options before SCRIPT
    are never passed to it. The run is stored in the `try` subfolder of the state folder, and moves
    to `runs` when the next one starts.

    In a project's folder, SCRIPT defaults to that folder.
    """
    for note in click.get_current_context().meta[NOTES]:
        call.out.note(note)
    if file is not None:
        raise UsageError(f"{file} is not TOML; only `roost experiment start` reads a JSON request")
    names = ("hyperparams", "assignments", "update_type", "secure_aggregation", "local_baselines")
    fields = merge_request_fields(None, {name: options.pop(name) for name in names})
    per_round = _count_per_round(options.pop("per_round"), options["devices"])
    seeds, target = options.pop("seeds"), (options.pop("debug_round"), options.pop("debug_device"))
    name, resume = options.pop("name"), options.pop("resume")
    is_debugging = options.pop("debug") or any(target)
    tracking = TrackingTargets(options.pop("tensorboard"), options.pop("mlflow"))
    if options["stay"] and options["devices"] > MAX_STAYING_DEVICES:
        raise UsageError(
            f"--stay supports at most {MAX_STAYING_DEVICES} devices, got {options['devices']}; "
            "leave it out, and save what must persist to a file"
        )
    cluster = RayCluster.from_options(*map(options.pop, ("ray", "worker_cpus", "worker_gpus")))
    if cluster and python:
        raise UsageError(
            "cannot use --python on a Ray cluster: each node uses the one that runs Ray"
        )
    if cluster and options["stay"] is None:
        options["stay"] = False
    interpreter = find_python(python)
    simulation = SimulationConfig(
        cluster=cluster,
        script=script,
        args=args,
        python=interpreter,
        per_round=per_round,
        strategy=parse_strategy(strategy) if strategy is not None else {},
        is_debugging=is_debugging,
        sources=read_program(script, call.out.line, settings_path()),
        **fields,
        **options,
    )
    for line in simulation.describe_arguments():
        call.out.note(line)
    runs: dict[Any, SimulationConfig] = {None: simulation}
    if seeds is not None:
        runs = seeded_simulations(simulation, seeds)
    store = RunStore(call.state.root, call.out.note)
    if not is_debugging:
        _run_all(call, store, runs, tracking, name, resume=resume)
        _suggest_experiment(call, script, args)
        return 0
    if len(runs) > 1:
        raise UsageError("cannot debug several seeds; choose one with --seeds 1 --set seed=N")
    (simulation,), site = runs.values(), StateDir(store.latest)
    session = DebugSession(site, simulation, *target)
    with lock_run(site.root):
        store.archive_latest(simulation)
        journal = store.open(site.root, generate_name(simulation), simulation, resume=False)
        return debug_simulation(call.out, site, simulation, journal, session)


def _suggest_experiment(call: CommandContext, script: Path, args: tuple[str, ...]) -> None:
    """Print the command that sends a simulated project to real devices. A script has none."""
    if script.is_dir():
        words = shlex.join([str(script), *(("--", *args) if args else ())])
        call.out.line(f"To train on enrolled devices: roost experiment start {words}")


def _count_per_round(value: object, devices: int) -> int | None:
    """Convert `--per-round` to a number of devices, or None for all."""
    size = parse_sample_size(value)
    return (
        choose_quorum(devices, size, None).participants_per_round
        if isinstance(size, float)
        else size
    )


def _run_all(
    call: CommandContext,
    store: RunStore,
    runs: dict[int | None, SimulationConfig],
    tracking: TrackingTargets,
    name: str | None,
    *,
    resume: bool,
) -> None:
    """Run or resume the simulation of each seed, or the only one if its key is None."""
    first, results = next(iter(runs.values())), []
    stem = name or generate_name(first)
    with nullcontext() if name else lock_run(store.latest):
        if not (name or resume):
            store.archive_latest(first)
        elif not name and store.latest_folder(next(iter(runs))) not in store.latest_runs():
            raise UsageError(
                f"{store.latest} has no such run to resume; repeat the run's options, give its "
                "--name from `roost simulation list`, or leave out --resume"
            )
        for seed, simulation in runs.items():
            suffix = "" if seed is None else f"-seed-{seed}"
            folder = store.folder(stem + suffix) if name else store.latest_folder(seed)
            if seed is not None:
                call.out.result({"event": "seed", "seed": seed}, f"\nseed {seed}")
            with lock_run(folder) if name or suffix else nullcontext():
                journal = store.open(folder, stem + suffix, simulation, resume=resume)
                named = replace(tracking, run_name=journal.record.name)
                site = StateDir(folder)
                results.append(run_simulation(call.out, site, simulation, journal, named))
    if len(results) > 1:
        report_seeds(call.out, results)
