"""Commands that not every system has.

macOS and Windows have all that talk to a Roost, or make them its device. macOS also runs one.
"""

import functools
import sys
from collections.abc import Callable
from typing import Any

import click
from roost.cli.errors import UsageProblem

_PLACES = {"win32": "in WSL, in a container or on another machine"}
_ANY_PLACE = "in a container or on another machine"


def here() -> bool:
    """Whether this machine runs Linux."""
    return sys.platform == "linux"


def on_linux(command: Callable[..., Any]) -> Callable[..., Any]:
    """Let a command end at once where there is no Linux, with the way on."""

    @functools.wraps(command)
    def called(*args: Any, **options: Any) -> Any:
        if not here():
            raise _refused()
        return command(*args, **options)

    return called


def not_on_windows(command: Callable[..., Any]) -> Callable[..., Any]:
    """Let a command end at once on Windows, with the way on."""

    @functools.wraps(command)
    def called(*args: Any, **options: Any) -> Any:
        if sys.platform == "win32":
            raise _refused()
        return command(*args, **options)

    return called


def stand_in(name: str) -> click.Command:
    """What a command is where its module cannot even be imported."""

    @click.pass_context
    def called(_context: click.Context) -> None:
        raise _refused()

    unread = {"ignore_unknown_options": True, "allow_extra_args": True}
    return click.Command(name, callback=called, context_settings=unread, add_help_option=False)


def _refused() -> UsageProblem:
    command = click.get_current_context().command_path
    return UsageProblem(
        f"`{command}` needs Linux: run it {_PLACES.get(sys.platform, _ANY_PLACE)}, and talk to "
        "that Roost from here with --broker mqtt://HOST"
    )
