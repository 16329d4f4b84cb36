"""`roost site`: maintain a Roost installation. Each subcommand has its own module."""

import click
from roost.cli.lazy_group import LazyGroup


@click.group(
    name="site",
    cls=LazyGroup,
    lazy={
        "backup": ("backup", "backup"),
        "restore": ("backup", "restore"),
        "move": ("store", "move"),
        "log-level": ("log", "level"),
        "test-alert": ("alert_test", "test_alert"),
    },
)
def group() -> None:
    """Back up, restore and move the site, set log levels and test alerts."""
