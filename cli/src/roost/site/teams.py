"""On the broker's machine: make a team, and take it away again."""

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from roost.client.clearing import clear, retained_sizes
from roost.client.errors import RoostError, UsageProblem
from roost.site.files import private_folder, write_private
from roost.site.folder import BrokerFolder
from roost.site.inviting import nameless
from roost.site.running import running_pid
from roost.site.team import TOPICS, Team, require_name
from roost.site.users import Users


def folder_of(site: BrokerFolder, name: str) -> BrokerFolder:
    """Return the folder of a team.

    Raises:
        UsageProblem: there is no such team.
    """
    folder = BrokerFolder(site.paths.teams / require_name(name))
    if not folder.paths.of_team:
        known = ", ".join(each.paths.root.name for each in site.teams()) or "none"
        raise UsageProblem(
            f"there is no team {name} in {site.paths.root} (teams there: {known}): `roost team "
            "add` makes one on the broker's machine; elsewhere use an operator's settings instead"
        )
    return folder


def add(site: BrokerFolder, team: Team) -> BrokerFolder:
    """Let a team's services and its first operator connect from now on.

    Raises:
        UsageProblem: there is such a team, or no site, or the site's topics would be among its own.
        RoostError: the retained messages of an earlier team with this name cannot be cleared.
    """
    if (prefix := site.site().prefix).startswith(TOPICS):
        raise UsageProblem(
            f"topics below {TOPICS} are for teams, and this site's own prefix is {prefix}: give it "
            "another one"
        )
    root = site.paths.teams / team.name
    with site.changing() as store:  # It checks the bindings, so a refusal leaves nothing behind.
        if BrokerFolder(root).paths.of_team:
            raise UsageProblem(f"there is a team {team.name} already")
        if has_leftovers(site, team.name):
            _finish_removal(site, team.name, store)
        private_folder(site.paths.teams)
        private_folder(root)
    folder = BrokerFolder(root)
    folder.setup_team(team)
    return folder


def remove(site: BrokerFolder, name: str) -> None:
    """End all connections of a team for good, and clear what the broker keeps of it.

    Raises:
        UsageProblem: there is no such team.
        RoostError: its messages could not be cleared, so that a later team would read them.
    """
    folder = BrokerFolder(site.paths.teams / require_name(name))
    if folder.paths.of_team or not has_leftovers(site, name):
        folder_of(site, name)
    if site.site().loopback_port is not None and running_pid(site.paths) is None:
        raise RoostError(
            f"the broker does not run, and keeps the messages of {name}: start it, then try again"
        )
    with site.changing() as store:
        write_private(_tombstone(site, name), "")
        folder.paths.team.unlink(missing_ok=True)
        _finish_removal(site, name, store)


def has_leftovers(site: BrokerFolder, name: str) -> bool:
    """Return whether the broker may still retain messages of a removed team with this name."""
    return _tombstone(site, name).exists()


def _tombstone(site: BrokerFolder, name: str) -> Path:
    """Return the file that exists from a team's removal until its messages are cleared."""
    return site.paths.teams / f"{name}.removed"


def _finish_removal(site: BrokerFolder, name: str, store: Callable[[Users], None]) -> None:
    """Revoke a removed team's users, delete its folder and clear its messages; safe to repeat."""
    store(site.users())
    if (root := site.paths.teams / name).exists():
        shutil.rmtree(root)
    _clear_messages(site, name)


def _clear_messages(site: BrokerFolder, name: str) -> None:
    """Clear a removed team's retained messages, if the broker has a loopback listener."""
    settings = replace(site.site(), prefix=f"{TOPICS}{name}/")
    if settings.loopback_port is None:
        return
    try:
        with nameless(settings) as connection:
            clear(connection, retained_sizes(connection, ["#"]))
    except RoostError as error:
        raise RoostError(
            f"cannot clear the retained messages of the removed team {name}: {error}; with the "
            f"broker running, run `roost team remove {name}`"
        ) from error
    _tombstone(site, name).unlink()
