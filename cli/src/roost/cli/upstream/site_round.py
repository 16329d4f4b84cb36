"""`python -m roost.cli.upstream.site_round --broker URL`: train for an upstream Roost."""

import sys
from pathlib import Path

import click
from roost.chassis.program_task_reader import iter_tasks
from roost.client.deployment import Roost
from roost.client.errors import RoostError
from roost.client.mqtt.connection import silence_logs
from roost.hierarchy.site_round import SiteRound


@click.command("site-round")
@click.option("--broker", required=True, metavar="URL", help="URL of this site's broker.")
@click.option(
    "--rounds",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    help="Local rounds to run per upstream round.",
)
@click.option(
    "--program", metavar="NAME", help="Local training program to use instead of the guest."
)
@click.option(
    "--login",
    type=click.Path(path_type=Path, readable=False),
    help="File with this site's upstream credentials, to check which updates were aggregated.",
)
def main(broker: str, rounds: int, program: str | None, login: Path | None) -> None:
    """Take part in an upstream Roost's round by training on this site's devices."""
    silence_logs()
    # Stay resident between tasks, because startup takes longer than a small round.
    for task in iter_tasks():
        try:
            SiteRound(Roost(broker), task, rounds, program, login).run()
        except RoostError as error:
            # Otherwise `roost.train`, imported for its arithmetic, would report a script error.
            sys.last_value = error
            raise SystemExit(str(error)) from None


if __name__ == "__main__":
    main()
