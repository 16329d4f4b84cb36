"""`roost proplet update`."""

from pathlib import Path

import click
from roost.cli.options import Call, broker_folder, remote


@click.argument("names", nargs=-1)
@click.option(
    "--key",
    type=click.Path(path_type=Path),
    show_default="the site's authority",
    help="Private key that signs, for boards that trust it with ROOST_SITE_KEYS.",
)
@click.option("--detach", is_flag=True, help="Return when the first board has begun.")
@broker_folder
@remote
def update(
    call: Call, names: tuple[str, ...], key: Path | None, folder: Path | None, *, detach: bool
) -> int:
    """Give boards the version of Roost that is installed here; all of them, or those in NAMES.

    One board gets it first, over the broker. The others follow, ten at a time, when that one has
    reconnected and its services and programs still work. A board that fails this check within ten
    minutes rolls back, and then all do. Boards that are offline get it when they are back, unless a
    later command names only other boards. Run this command on the
    broker's machine.
    """
    from roost.cli.updating import roll_out  # noqa: PLC0415 - boards have no part of it

    return roll_out(call, names, key, folder, detach=detach)
