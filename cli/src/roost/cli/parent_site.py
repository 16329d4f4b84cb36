"""Finding the site in a parent folder, so that commands also work inside a project's folder."""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import click
from roost.cli.output import CommandOutput
from roost.client.errors import NoBroker, RoostError
from roost.client.mqtt.broker_discovery import DEFAULT_BROKER, DEFAULT_STATE
from roost.client.mqtt.reachability import is_port_open
from roost.site.state_dir import StateDir

_CONNECT_TIMEOUT_S: Final = 1.0
# These create or restore a state folder, or act on this machine as a device.
_INDEPENDENT: Final = (
    "broker setup", "demo", "device join", "device leave", "site restore", "try", "up", "work",
)  # fmt: skip
# These succeed without a site, and may prepare a new state folder, so they only get a warning.
_WARNED: Final = ("data add", "data import", "down")
# These need a site's folder, but no connection. They get a hint if they fail.
_ADMINISTRATION: Final = ("audit", "broker", "device", "site", "team", "user")


@contextmanager
def select_state(out: CommandOutput, state: StateDir, *, is_client: bool) -> Iterator[StateDir]:
    """Yield the running command's state folder: `state`, or that of a site in a parent folder.

    A parent's site is used only if the command would otherwise have no site, and no other broker.

    Args:
        out: The receiver of notes about the parent's site.
        state: The value of `--state`.
        is_client: Whether the command has `--broker`.
    """
    context = click.get_current_context()
    command = context.command_path.partition(" ")[2]
    is_decided = command in _INDEPENDENT or _selects_site(context, command)
    site = None if is_decided else find_parent_site(state)
    if site is None:
        yield state
        return
    hint = f"a site runs in {site.root}; to use it, add{site.option}"
    if not _is_running(site):
        hint = f"the site in {site.root} is stopped; run `roost up` in {site.root.parent}"
    elif command in _WARNED:
        out.warn(f"this command uses the state folder {state.root}, but {hint}")
    elif command == "device invite" or (is_client and serves_clients(site)):
        out.note(f"using the site in {site.root}")
        yield site
        return
    elif is_client:
        out.warn(f"this command uses the broker at {DEFAULT_BROKER}, but {hint}")
    try:
        yield state
    except RoostError as error:
        if command.partition(" ")[0] in _ADMINISTRATION or isinstance(error, NoBroker):
            out.note(hint)
        raise


def _selects_site(context: click.Context, command: str) -> bool:
    """Return whether the command line or environment names a site or device, or simulates one."""
    options = context.params
    if command == "tune" and (script := options.get("script")) is not None:
        is_deployed = Path(script).is_dir() and options.get("data") is not None
        if not is_deployed:
            return True
    is_default = context.get_parameter_source("state") is click.core.ParameterSource.DEFAULT
    is_named = options.get("broker") or os.environ.get("ROOST_BROKER")
    has_folder = command.startswith(("data ", "device ", "model ")) and (
        options.get("folder") or options.get("directory")
    )
    return bool(not is_default or is_named or has_folder)


def find_parent_site(state: StateDir) -> StateDir | None:
    """Return the nearest state folder of `roost up` above the default state folder `state`.

    Returns:
        None if there is none, if `state` has a site or a device itself, or if the nearest one
        does not belong to this user, since it decides where requests are sent.
    """
    if sys.platform == "win32" or _has_site(state) or os.path.lexists(state.root / "board"):
        return None
    candidates = (StateDir(folder / DEFAULT_STATE) for folder in state.root.parent.parents)
    site = next(filter(_has_site, candidates), None)
    is_trusted = site is not None and _is_private(site.root) and _is_private(site.instance_file)
    return site if is_trusted else None


def serves_clients(site: StateDir) -> bool:
    """Return whether commands in a folder without a site connect to this parent site."""
    return _is_running(site) and not _is_other_broker_open(site)


def _is_running(site: StateDir) -> bool:
    """Return whether `roost up` runs in a state folder; false if its lock cannot be read."""
    try:
        return site.running_pid() is not None
    except OSError:
        return False


def _is_other_broker_open(site: StateDir) -> bool:
    """Return whether a broker other than the site's has the default port. It takes precedence."""
    if (instance := site.read_instance()) is not None and instance.broker == DEFAULT_BROKER:
        return False
    address = urlsplit(DEFAULT_BROKER)
    return is_port_open(address.hostname or "", address.port or 0, _CONNECT_TIMEOUT_S)


def _has_site(state: StateDir) -> bool:
    return any(map(os.path.lexists, (state.instance_file, state.broker, state.site_file)))


def _is_private(path: Path) -> bool:
    """Return whether this user owns a path and any link to it, and not everyone may write it."""
    if sys.platform == "win32":
        return False
    try:
        link, target = path.lstat(), path.stat()
    except OSError:
        return False
    return link.st_uid == target.st_uid == os.geteuid() and not target.st_mode & stat.S_IWOTH
