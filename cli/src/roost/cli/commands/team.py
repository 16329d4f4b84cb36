"""`roost team`: multi-tenancy, with several Roosts on one broker and separate topics for each."""

import click
from roost.cli.details import print_details, select_rows
from roost.cli.options import CommandContext, with_local_options
from roost.client.errors import RoostError
from roost.site import team_admin
from roost.site.accounts.team import Team, validate_team_name
from roost.site.accounts.users import PEOPLE, Role
from roost.site.acl import OPERATOR
from roost.site.broker_folder import BrokerFolder
from roost.site.state_dir import StateDir
from roost.site.workload_folders import find_workload_folders

_COLUMNS = ("team", "prefix", "state", "boards", "people", "page")
_NO_TEAMS = "no teams; create one with `roost team add NAME`"


@click.group(name="team")
def group() -> None:
    """Share the broker among isolated teams (multi-tenancy)."""


@group.command("add")
@click.argument("name")
@with_local_options
def add(call: CommandContext, name: str) -> None:
    """Create team NAME, with its own topics, services and devices.

    The team also has its own operators. The broker keeps running. Use --team NAME to run any
    command for the team.
    """
    site, state = _broker_folder(call), _site_state(call).team(validate_team_name(name))
    site.site()  # Fail before creating anything if the broker is not set up.
    existed = state.root.exists()
    layers = find_workload_folders(None, state)
    team = Team.new(name, str(layers.folder), str(layers.builtin or ""))
    settings = team_admin.add_team(site, team).paths.settings("people", OPERATOR)
    state.root.mkdir(parents=True, exist_ok=True)
    flags = f"--team {name}{_site_state(call).option}"
    call.out.result(
        {"team": name, "prefix": team.prefix, "state": str(state.root), "settings": str(settings)},
        f"Team {name} can use only the topics under {team.prefix}.\n"
        f"Run its Roost:   roost up {flags}\n"
        f"Invite a device: roost device invite {flags}\n"
        f"Add a user:      roost user add NAME --role operator {flags}",
    )
    _warn_of_leftovers(call, name)
    if existed:
        call.out.note(f"the team continues with the existing models and tasks in {state.root}")


@group.command("list")
@with_local_options
def list_(call: CommandContext) -> None:
    """List the teams with their state, dashboard, devices and users."""
    call.out.table(_COLUMNS, _rows(call), empty=_NO_TEAMS)


@group.command("show")
@click.argument("name", required=False)
@with_local_options
def show(call: CommandContext, name: str | None) -> None:
    """Show a team's state, dashboard, devices and users."""
    (row,) = select_rows(_rows(call), "team", name, noun="team", empty=_NO_TEAMS)
    users = next(
        f for f in _broker_folder(call).teams() if f.paths.root.name == row["team"]
    ).users()
    row["devices"] = list(users.names_with_role(Role.DEVICE))
    row["users"] = list(users.names_with_role(*PEOPLE))
    fields = ("team", "prefix", "state", "page", "devices", "users")
    print_details(call.out, [row], fields, {"page": "dashboard"})


def _rows(call: CommandContext) -> list[dict[str, object]]:
    rows: list[dict[str, object]] = []
    for folder in _broker_folder(call).teams():
        name, users = folder.paths.root.name, folder.users()
        state = _site_state(call).team(name)
        instance = state.read_instance() if state.running_pid() else None
        rows.append(
            {
                "team": name,
                "prefix": folder.site().prefix,
                "state": "stopped" if instance is None else "running",
                "boards": len(users.names_with_role(Role.DEVICE)),
                "people": len(users.names_with_role(*PEOPLE)),
                "page": None if instance is None else instance.dashboard,
            }
        )
    return rows


@group.command("remove")
@click.argument("name")
@with_local_options
def remove(call: CommandContext, name: str) -> None:
    """Permanently disconnect team NAME's devices and users.

    Its models stay on disk.
    """
    site, state = _broker_folder(call), _site_state(call).team(validate_team_name(name))
    if pid := state.running_pid():
        raise RoostError(
            f"team {name} is running; stop it first with `roost down{state.option}`", pid=pid
        )
    team_admin.remove_team(site, name)
    call.out.result(
        {"removed": name, "state": str(state.root)},
        f"team {name} can no longer connect; its models and tasks stay in {state.root}",
    )
    _warn_of_leftovers(call, name)


def _warn_of_leftovers(call: CommandContext, name: str) -> None:
    if team_admin.may_have_retained_messages(_broker_folder(call), name):
        call.out.warn(
            f"the broker has no loopback listener, so the retained messages of the "
            f"removed team {name} were not cleared, and a new team with that name can read them; "
            "give a new team another name"
        )


def _site_state(call: CommandContext) -> StateDir:
    """Return the site's state folder, which manages teams regardless of ROOST_TEAM."""
    return call.state.site or call.state


def _broker_folder(call: CommandContext) -> BrokerFolder:
    return BrokerFolder(_site_state(call).broker)
