"""`roost team`: several Roosts on one broker, none of which reaches another one's topics."""

import click
from roost.cli.errors import CliError
from roost.cli.options import Call, local
from roost.cli.state import StateDir
from roost.cli.workloads import find_workloads
from roost.site import teams
from roost.site.acl import OPERATOR
from roost.site.folder import BrokerFolder
from roost.site.team import Team, require_name
from roost.site.users import Role


@click.group(name="team")
def group() -> None:
    """Share this site's broker among teams that cannot see each other."""


@group.command("add")
@click.argument("name")
@local
def add(call: Call, name: str) -> None:
    """Make the team NAME, with topics, services, boards and operators of its own.

    The broker goes on running. From then on each command is for that team with --team NAME.
    """
    site, state = _folder(call), _site(call).team(require_name(name))
    site.site()  # else nothing is made
    was_there = state.root.exists()
    layers = find_workloads(None, state)
    team = Team.new(name, str(layers.folder), str(layers.builtin or ""))
    settings = teams.add(site, team).paths.settings("people", OPERATOR)
    state.root.mkdir(parents=True, exist_ok=True)
    at = f"--team {name}{_site(call).option}"
    call.out.result(
        {"team": name, "prefix": team.prefix, "state": str(state.root), "settings": str(settings)},
        f"Team {name} has the topics below {team.prefix}, and no others.\n"
        f"Run its Roost:   roost up {at}\n"
        f"Invite a board:  roost proplet invite {at}\n"
        f"Add a person:    roost broker user add NAME --role operator {at}",
    )
    _warn_of_leftovers(call, name)
    if was_there:
        call.out.note(f"it goes on with the models and tasks that {state.root} has from before")


@group.command("list")
@local
def list_(call: Call) -> None:
    """Show each team: whether its Roost runs, its page, its boards and its people."""
    rows = []
    for folder in _folder(call).teams():
        name, users = folder.paths.root.name, folder.users()
        state = _site(call).team(name)
        instance = state.read_instance() if state.running_pid() else None
        rows.append(
            {
                "team": name,
                "prefix": folder.site().prefix,
                "state": "stopped" if instance is None else "running",
                "boards": len(users.named(Role.DEVICE)),
                "people": len(users.named(Role.OPERATOR, Role.VIEWER)),
                "page": None if instance is None else instance.dashboard,
            }
        )
    columns = ["team", "prefix", "state", "boards", "people", "page"]
    call.out.table(columns, rows, empty="no teams; `roost team add NAME` makes one")


@group.command("remove")
@click.argument("name")
@local
def remove(call: Call, name: str) -> None:
    """Disconnect all boards and people of the team NAME for good. Its models stay on the disk."""
    site, state = _folder(call), _site(call).team(require_name(name))
    if pid := state.running_pid():
        raise CliError(f"the Roost of {name} runs: end it first, with Ctrl-C there or `kill {pid}`")
    teams.remove(site, name)
    call.out.result(
        {"removed": name, "state": str(state.root)},
        f"nobody of {name} may connect any more; its models and tasks stay in {state.root}",
    )
    _warn_of_leftovers(call, name)


def _warn_of_leftovers(call: Call, name: str) -> None:
    if teams.has_leftovers(_folder(call), name):
        call.out.note(
            f"warning: the broker has no loopback listener, so the retained messages of the "
            f"removed team {name} were not cleared, and a new team with that name can read them; "
            "give a new team another name"
        )


def _site(call: Call) -> StateDir:
    """Teams are the site's affair, whatever ROOST_TEAM says."""
    return call.state.site or call.state


def _folder(call: Call) -> BrokerFolder:
    return BrokerFolder(_site(call).broker)
