"""What all commands share: `--json`, `--state`, `--team`, `--broker`, `--timeout`."""

from __future__ import annotations

import functools
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
from roost.cli.as_team import acting
from roost.cli.errors import CliError, UsageProblem, WaitedTooLong
from roost.cli.output import Output
from roost.cli.state import StateDir
from roost.client.finding import DEFAULT_STATE, broker_url

if TYPE_CHECKING:
    from roost.client.connection import Wire

_KNOWN_WITHIN_S = 5.0

Command = TypeVar("Command", bound=Callable[..., Any])


@dataclass(frozen=True)
class Call:
    """How a command was called.

    Attributes:
        out: where to write.
        state: the state folder named by `--state`.
        broker: what `--broker` said, if anything.
        timeout_s: how long to wait for an answer.
        timeout_said: whether `--timeout` was given.
    """

    out: Output
    state: StateDir
    broker: str | None = None
    timeout_s: float = 30.0
    timeout_said: bool = False

    @property
    def at(self) -> str:
        """The options that lead another command to the same Roost, with a blank before each."""
        broker = f" --broker {shlex.quote(self.broker)}" if self.broker else ""
        return self.state.option + broker

    @property
    def known_within_s(self) -> float:
        """How long to wait for the state of something that exists; `--timeout` if given."""
        return self.timeout_s if self.timeout_said else min(self.timeout_s, _KNOWN_WITHIN_S)

    @contextmanager
    def goes_on(self, watch: str, stop: str | None) -> Iterator[None]:
        """On Ctrl-C, say that the round, task or drain goes on, and how to stop it.

        Args:
            watch: the command that watches it, without `roost`.
            stop: the command that ends it; None if it only ends by itself.
        """
        try:
            yield
        except KeyboardInterrupt:
            how = (
                f"stop: roost {stop}{self.at}" if stop else "it ends by itself when its time is up"
            )
            self.out.note(f"still running; watch: roost {watch}{self.at} ; {how}")
            raise

    @contextmanager
    def known(self, wire: Wire, kind: str, name: str) -> Iterator[None]:
        """Turn a timeout into "nothing is known of it": what exists shows its state at once.

        Args:
            wire: subscribed to it.
            kind: what it is.
            name: its id.

        Raises:
            CliError: instead of WaitedTooLong, unless `--timeout` asked for patience.
        """
        wire.catch_up()  # however far away the broker is
        try:
            yield
        except WaitedTooLong as problem:
            if self.timeout_said:
                raise
            raise CliError(
                f"nothing is known of {kind} {name!r}; `roost {kind} list{self.at}` shows the "
                "others. To wait for one that starts later, use --timeout"
            ) from problem

    @property
    def broker_url(self) -> str:
        """The broker to talk to.

        `--broker`, else ROOST_BROKER, else the instance of the state folder, else the usual port.
        """
        return broker_url(self.broker, self.state.root)

    @contextmanager
    def wire(self) -> Iterator[Wire]:
        """A connection to the broker, for as long as the command lasts.

        Raises:
            NoBroker: it cannot be reached.
        """
        from roost.client.connection import Wire, quiet  # noqa: PLC0415 - only where one is needed

        quiet()
        with Wire.connect(self.broker_url) as wire:
            yield wire


_JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")
_STATE = click.option(
    "--state",
    envvar="ROOST_STATE",
    default=DEFAULT_STATE,
    metavar="DIR",
    help="State folder of the local Roost.",
)
_TEAM = click.option(
    "--team", envvar="ROOST_TEAM", metavar="NAME", help="Act for this team of the local Roost."
)
_BROKER = click.option(
    "--broker",
    metavar="URL",
    show_default="ROOST_BROKER, else the state folder's broker",
    help="Broker: mqtt://HOST[:PORT], or auto to look for it on the local network.",
)
_TIMEOUT = click.option(
    "--timeout",
    "wait_s",
    type=click.FloatRange(min=0, min_open=True),
    default=30.0,
    metavar="S",
    help="Wait at most this many seconds for an answer. A task or round may take longer.",
)
#: For commands on the broker's machine.
broker_folder = click.option(
    "--folder",
    type=click.Path(path_type=Path),
    show_default="broker in the state folder",
    help="Folder with the broker's configuration and users.",
)
broker_hosts = click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    show_default="the addresses of this machine",
    help="Name or address by which devices reach this machine. Can be repeated. Invitations name "
    "the first one.",
)


def output_option(otherwise: str | None = None) -> Callable[[Command], Command]:
    """Make `-o`, without which a command writes a file that `otherwise` describes, or prints."""
    return click.option(
        "-o",
        "--output",
        type=click.Path(path_type=Path),
        default=None if otherwise else "-",
        show_default=otherwise,
        help="File to write, or - for standard output.",
    )


def together(*options: Callable[[Any], Any]) -> Callable[[Command], Command]:
    """Make one decorator of several options, which `--help` shows in this order."""

    def add(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def local(command: Command) -> Callable[..., Any]:
    """For commands without a broker: adds `--json` and `--state`, passes a `Call` first."""

    @_JSON
    @_STATE
    @_TEAM
    @functools.wraps(command)
    def called(as_json: bool, state: str, team: str | None, **options: Any) -> Any:
        with acting(StateDir.at(state), team) as meant:
            return command(Call(Output(as_json=as_json), meant), **options)

    return called


def remote(command: Command) -> Callable[..., Any]:
    """For commands that talk to a Roost: adds `--broker` and `--timeout` as well."""

    @_JSON
    @_STATE
    @_TEAM
    @_BROKER
    @_TIMEOUT
    @functools.wraps(command)
    def called(
        as_json: bool,
        state: str,
        team: str | None,
        broker: str | None,
        wait_s: float,
        **options: Any,
    ) -> Any:
        source = click.get_current_context().get_parameter_source("wait_s")
        said = source is not click.core.ParameterSource.DEFAULT
        with acting(StateDir.at(state), team) as meant:
            return command(Call(Output(as_json=as_json), meant, broker, wait_s, said), **options)

    return called


def pairs(option: str, given: tuple[str, ...]) -> dict[str, str]:
    """NAME=VALUE options as a dict.

    Raises:
        UsageProblem: one has no `=` or no name, or a name comes twice.
    """
    found: dict[str, str] = {}
    for text in given:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise UsageProblem(f"{option} {text!r}: write NAME=VALUE")
        if name in found:
            raise UsageProblem(f"{option}: {name!r} is given twice")
        found[name] = value
    return found


slow_option = click.option(
    "--slow",
    type=click.FloatRange(1, 1000),
    metavar="N",
    help="Let the last proplet play a device that is N times slower, to try an uneven fleet.",
)
