"""`roost demo`: five proplets learn handwritten digits, to 95 % or better."""

import os
import sys
from typing import Any

import click
from roost.cli.demo_run import PROPLETS, run_demo
from roost.cli.options import Call, local, slow_option
from roost.cli.round_options import work_option
from roost.client.demo import ROUNDS


@click.command("demo")
@click.option(
    "--rounds",
    type=click.IntRange(min=1, max=1000),
    default=ROUNDS,
    help="Number of rounds to run.",
)
@click.option(
    "--proplets",
    type=click.IntRange(min=2, max=20),
    default=PROPLETS,
    help="Number of proplets that share the digits.",
)
@click.option(
    "--port",
    type=click.IntRange(min=1, max=65535),
    show_default="the last one used, else 1883, else a free one",
    help="Loopback port of the broker.",
)
@click.option(
    "--broker",
    type=click.Choice(["auto", "embedded", "mosquitto"]),
    default="auto",
    help="Broker to start. With auto it is mosquitto if that is installed, else the embedded one.",
)
@click.option(
    "--stay/--no-stay",
    default=None,
    show_default="stay, if a person at a terminal started it",
    help="Let everything run on after the last round, until Ctrl-C: the page in the browser needs "
    "it.",
)
@slow_option
@work_option
@local
def demo(call: Call, stay: bool | None, **options: Any) -> int:
    """Let five proplets learn handwritten digits; exit with 0 if the accuracy is 95 % or better.

    The accuracy is that of the published model, on test samples that no proplet has. The state
    folder is kept: `roost up` continues with it, and a second demo starts from the newest model.
    """
    stays = _has_a_person() if stay is None else stay
    return run_demo(call.out, call.state, stays=stays, **options)


def _has_a_person() -> bool:
    """Whether somebody sits there to press Ctrl-C; some CI services give their jobs a terminal."""
    return sys.stdin.isatty() and sys.stdout.isatty() and not os.environ.get("CI")
