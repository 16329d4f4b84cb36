"""Options shared by commands: `--json`, `--state`, `--team`, `--broker` and `--timeout`."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
from roost.chassis.storage.private_state import is_root
from roost.cli.output import CommandOutput
from roost.cli.parent_site import select_state
from roost.client.errors import RoostError, UsageError, WaitTimeoutError
from roost.client.mqtt.broker_discovery import DEFAULT_STATE
from roost.site.context import SiteContext
from roost.site.state_dir import StateDir
from roost.site.supervision import find_overlooked_site
from roost.site.team_context import shared_site_login, team_context

if TYPE_CHECKING:
    from roost.client.mqtt.connection import BrokerConnection
    from roost.site.device.local_proplets import LocalProplet


Command = TypeVar("Command", bound=Callable[..., Any])
APPROVAL_TIMEOUT = "roost.approval_timeout_s"
"""The key of click's `meta` under which `--approval-timeout` reaches a command's connections."""


@dataclass(frozen=True)
class CommandContext(SiteContext):
    """A command's context, built from the shared options.

    Attributes:
        local_state: The working directory's state folder if `state` was found in a parent folder.
    """

    out: CommandOutput
    local_state: StateDir | None = None

    @contextmanager
    def connect(self) -> Iterator[BrokerConnection]:
        """Connect to the broker, but never displace a proplet whose settings a shell has loaded."""
        device = None
        if not self.broker and "ROOST_PROPLET_ID" in os.environ:
            from roost.site.device.device_login import find_device_in_environment  # noqa: PLC0415 - slow to import

            device = find_device_in_environment()
        with self.connect_to_read(device) if device else super().connect() as connection:
            context = click.get_current_context(silent=True)
            if context is not None and APPROVAL_TIMEOUT in context.meta:
                connection.approval_timeout_s = context.meta[APPROVAL_TIMEOUT]
            yield connection

    def connect_to_read(
        self, device: LocalProplet | None = None, *, is_quiet: bool = False
    ) -> AbstractContextManager[BrokerConnection]:
        """Connect to read models, as an enrolled device if nothing else is configured.

        Args:
            device: The device that the command line selects; None for the one enrolled by default.
            is_quiet: Whether to omit the note that a local site replaces the device's login.
        """
        from roost.site.device.device_login import find_device_login  # noqa: PLC0415 - slow to import

        if (login := find_device_login(self.state, self.broker, device)) is None:
            has_broker = self.broker or "ROOST_BROKER" in os.environ
            if device and device.settings and not (has_broker or is_quiet):
                self.out.note(f"using the site in {self.state.root}, not {device.name}'s login")
            return self.connect()
        from roost.site.device.device_connection import connect_as_device  # noqa: PLC0415 - as above

        return connect_as_device(login, self.timeout_s)

    @contextmanager
    def hint_on_interrupt(self, watch: str, stop: str | None) -> Iterator[None]:
        """On Ctrl-C, explain that the round, task or drain continues, and how to stop it.

        Args:
            watch: The command that watches it, without `roost`.
            stop: The command that stops it, or None if it cannot be stopped.
        """
        try:
            yield
        except KeyboardInterrupt:
            stop_hint = (
                f"stop: roost {stop}{self.target_flags}" if stop else "it ends when it times out"
            )
            self.out.note(f"still running; watch: roost {watch}{self.target_flags} ; {stop_hint}")
            raise

    @contextmanager
    def timeout_as_not_found(
        self, connection: BrokerConnection, kind: str, name: str
    ) -> Iterator[None]:
        """Turn a timeout into a "not found" error, since anything that exists has retained state.

        Args:
            connection: A connection that is subscribed to the object's state.
            kind: The kind of object, such as `task`.
            name: The object's id.

        Raises:
            RoostError: Instead of `WaitTimeoutError`, unless `--timeout` was given.
        """
        connection.catch_up()  # Wait for retained messages, however high the latency.
        try:
            yield
        except WaitTimeoutError as error:
            if self.timeout_is_explicit:
                raise
            raise RoostError(
                f"unknown {kind} {name!r}; run `roost {kind} list{self.target_flags}` to see what "
                "exists, or use --timeout to wait for one that starts later"
            ) from error


_JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object per line.")
_STATE = click.option(
    "--state",
    envvar="ROOST_STATE",
    default=DEFAULT_STATE,
    metavar="DIR",
    help="State folder of the local Roost.",
)
_TEAM = click.option(
    "--team", envvar="ROOST_TEAM", metavar="NAME", help="Run the command for this team."
)
_BROKER = click.option(
    "--broker",
    metavar="URL",
    show_default="ROOST_BROKER, else the state folder's broker",
    help="Broker URL (mqtt://HOST[:PORT]), or auto to discover it on the local network.",
)
_TIMEOUT = click.option(
    "--timeout",
    "wait_s",
    type=click.FloatRange(min=0, min_open=True),
    default=30.0,
    metavar="S",
    help="Response timeout in seconds. It does not limit how long a task or round runs.",
)
device_folder_option = click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    show_default="/var/lib/roost for root, else .roost/board",
    help="Folder for this device's settings, state and data.",
)
# Options for commands that run on the broker's machine.
broker_folder_option = click.option(
    "--folder",
    type=click.Path(path_type=Path),
    show_default="broker in the state folder",
    help="Folder with the broker's configuration and users.",
)
broker_hosts_option = click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    show_default="the addresses of this machine",
    help="Hostname or address that devices use to reach this machine. Can be repeated. Invitations "
    "use the first one.",
)


def output_option(default_description: str | None = None) -> Callable[[Command], Command]:
    """Create the `-o` option; `default_description` names its default file (None: stdout)."""
    return click.option(
        "-o",
        "--output",
        type=click.Path(path_type=Path),
        default=None if default_description else "-",
        show_default=default_description,
        help="File to write, or - for standard output.",
    )


def flag_of(parameter: str) -> str:
    """Return the flag of one of the running command's parameters."""
    params = click.get_current_context().command.params
    return next(param.opts[0] for param in params if param.name == parameter)


def combine_options(*options: Callable[[Any], Any]) -> Callable[[Command], Command]:
    """Combine options into one decorator, preserving their order in `--help`."""

    def add(command: Command) -> Command:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def describe_overlooked_site(state: StateDir, broker: str | None) -> str | None:
    """Return a hint for root if a command defaults to an unused folder, not systemd's site."""
    source = click.get_current_context().get_parameter_source("state")
    is_default = source is click.core.ParameterSource.DEFAULT
    if not (is_default and (site := find_overlooked_site(state, broker)) and is_root()):
        return None
    return (
        f"this command uses the state folder {state.root}, but systemd runs the site in "
        f"{site.root}; to use that site, run `export ROOST_STATE={site.root}`"
    )


def _create_output(state: StateDir, broker: str | None, *, as_json: bool) -> CommandOutput:
    output = CommandOutput(as_json=as_json)
    if hint := describe_overlooked_site(state, broker):
        output.warn(hint)
    return output


def with_local_options(command: Command) -> Callable[..., Any]:
    """Add `--json`, `--state` and `--team` to a command that needs no broker.

    The command receives them as a `CommandContext`.
    """

    @_JSON
    @_STATE
    @_TEAM
    @functools.wraps(command)
    def called(as_json: bool, state: str, team: str | None, **options: Any) -> Any:
        output = _create_output(StateDir.at(state), None, as_json=as_json)
        with (
            select_state(output, StateDir.at(state), is_client=False) as site,
            team_context(site, team) as folder,
        ):
            return command(CommandContext(output, folder), **options)

    return called


def with_broker_options(command: Command, *, logs_in: bool = True) -> Callable[..., Any]:
    """Add `--broker`, `--timeout` and the options of `with_local_options` to a command.

    Without `logs_in`, the command must enter `shared_site_login` itself before it connects.
    """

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
        is_explicit = source is not click.core.ParameterSource.DEFAULT
        output = _create_output(StateDir.at(state), broker, as_json=as_json)
        with (
            select_state(output, given := StateDir.at(state), is_client=True) as site,
            team_context(site, team) as folder,
            shared_site_login(folder, broker) if logs_in else nullcontext(),
        ):
            local = None if site == given else given
            call = CommandContext(output, folder, broker, wait_s, is_explicit, local)
            return command(call, **options)

    return called


def parse_key_values(option: str, texts: tuple[str, ...]) -> dict[str, str]:
    """Parse NAME=VALUE option values into a dict.

    Raises:
        UsageError: If a value lacks the `=` or the name, or a name is repeated.
    """
    values: dict[str, str] = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise UsageError(f"{option} must be NAME=VALUE, got {text!r}")
        if name in values:
            raise UsageError(f"{option}: {name!r} is given twice")
        values[name] = value
    return values


slow_option = click.option(
    "--slow",
    type=click.FloatRange(1, 1000),
    metavar="N",
    help="Simulate a straggler: make the last proplet N times slower.",
)
no_sandbox_option = click.option(
    "--no-sandbox",
    is_flag=True,
    help="Let the code run without a sandbox where none works, as on macOS, on Windows, or on "
    "Linux without bubblewrap.",
)
