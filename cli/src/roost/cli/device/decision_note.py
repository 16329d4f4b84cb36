"""The option `--note` of the commands that make an owner's decision."""

import functools
from collections.abc import Callable
from typing import Any

import click
from roost.site.device.decision_history import noting


def note_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--note` to a command, and attach the note to the decisions that the command makes."""

    # An option callback would leak the note: Click does not close a context after a usage error.
    @click.option(
        "--note",
        metavar="TEXT",
        help="Reason to store with this decision, for `roost data history`.",
    )
    @functools.wraps(command)
    def called(*args: Any, note: str | None, **options: Any) -> Any:
        with noting(note):
            return command(*args, **options)

    return called
