"""The command-line options that `roost try` and `roost tune` share."""

import click
from roost.cli.options import combine_options
from roost.protocol.round.messages import MAX_PARTICIPANTS
from roost.simulation.config import DEFAULT_DEVICES, MAX_WORKERS

simulation_options = combine_options(
    click.option(
        "--devices",
        type=click.IntRange(min=1, max=MAX_PARTICIPANTS),
        default=DEFAULT_DEVICES,
        help="Number of devices to simulate.",
    ),
    click.option(
        "--workers",
        type=click.IntRange(min=1, max=MAX_WORKERS),
        metavar="N",
        show_default="one per processor",
        help="Number of devices that run at a time. Lower it if memory is short.",
    ),
    click.option(
        "--python", metavar="PATH", show_default="python", help="Interpreter that runs the script."
    ),
)
