"""`roost try`: run a training script on simulated devices."""

from pathlib import Path
from typing import Any

import click
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import CommandContext, slow_option, with_local_options
from roost.cli.request_fields import parse_json, parse_strategy
from roost.cli.rounds.options import (
    epsilon_option,
    strategy_option,
    update_type_option,
    work_option,
)
from roost.cli.simulation.python_interpreter import find_python
from roost.cli.simulation.script_runner import SimulationConfig, run_simulation
from roost.site.state_dir import StateDir


@click.command(
    "try",
    cls=SectionedCommand,
    sections={
        "Simulation": "--devices --per-round --python --output",
        "Training": "--rounds --hyperparams --strategy",
        "Stragglers and timeouts": "--slow --work --round-time",
        "Compression and privacy": "--update-type --epsilon",
    },
    context_settings={"ignore_unknown_options": True},
)
@click.argument("script", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("args", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--devices",
    type=click.IntRange(min=1, max=100),
    default=4,
    help="Number of devices to simulate.",
)
@click.option(
    "--rounds", type=click.IntRange(min=1, max=1000), default=10, help="Number of rounds to run."
)
@click.option(
    "--per-round",
    type=click.IntRange(min=1),
    metavar="N",
    show_default="all devices",
    help="Client sampling: train on N random devices per round. All evaluate each version.",
)
@click.option(
    "--hyperparams",
    metavar="JSON",
    default="{}",
    help="Hyperparameters for the script, which reads them from `fl.settings`.",
)
@strategy_option
@update_type_option
@epsilon_option
@work_option
@slow_option
@click.option(
    "--python", metavar="PATH", show_default="python", help="Interpreter that runs the script."
)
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
    hyperparams: str,
    strategy: str | None,
    python: str | None,
    **options: Any,
) -> int:
    """Train with SCRIPT on simulated devices.

    SCRIPT is a training script that uses `roost.train`, and ARGS are passed to it. Each run starts
    from scratch, with its own broker and devices, in the `try` subfolder of the state folder.
    """
    trial = SimulationConfig(
        script=script,
        args=args,
        python=find_python(python),
        hyperparams=parse_json("--hyperparams", hyperparams),
        strategy=parse_strategy(strategy) if strategy is not None else {},
        **options,
    )
    return run_simulation(call.out, StateDir.at(call.state.root / "try"), trial)
