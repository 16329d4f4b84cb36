"""`roost proplet`: the two commands of `roost device` that an upgrade needs."""

import click
from roost.cli.lazy_group import LazyGroup


@click.group(
    name="proplet",
    cls=LazyGroup,
    lazy={"list": ("devices.device", "list_"), "update": ("devices.proplet_update", "update")},
)
def group() -> None:
    """List and upgrade devices. `roost device` has these commands and all others."""
