"""`roost user`: personal credentials and roles."""

from pathlib import Path

import click
from roost.cli.details import print_details, select_rows
from roost.cli.options import CommandContext, broker_folder_option, with_local_options
from roost.client.errors import RoostError
from roost.site.accounts.dashboard_users import register_dashboard
from roost.site.accounts.users import PEOPLE, REQUESTERS, Role, new_password
from roost.site.acl import OPERATOR
from roost.site.broker_folder import BrokerFolder

_ASSIGNABLE_ROLES = (
    Role.VIEWER, Role.ANALYST, Role.ADMINISTRATOR, Role.OPERATOR, Role.DEVICE, Role.SENSOR,
)  # fmt: skip
_PERMISSIONS = {
    Role.VIEWER: "reads states and models",
    Role.ANALYST: "runs statistics, tasks and experiments, and manages only their own",
    Role.ADMINISTRATOR: "manages everyone's work, devices, models and releases",
    Role.OPERATOR: "as an administrator, and can also send anonymous requests",
}
_COLUMNS = ("user", "role", "credential", "permissions")
_NO_USERS = "no users; add one with `roost user add NAME --role ROLE`"


@click.group("user")
def group() -> None:
    """Add, list and remove users and their roles."""


@group.command("add")
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice([str(role) for role in _ASSIGNABLE_ROLES]),
    required=True,
    help="Permissions: a viewer only reads, an analyst runs and manages their own work, and an "
    "administrator manages everything. An operator is an administrator who can also send anonymous "
    "requests. A device runs tasks, and a sensor publishes the input of declared streams, or a "
    "phone's battery level through the OwnTracks app.",
)
@broker_folder_option
@with_local_options
def add(call: CommandContext, name: str, role: str, folder: Path | None) -> None:
    """Add user NAME, and write a file with its connection settings.

    To report a phone's battery level, enter a sensor's user and password in the OwnTracks app, with
    the topic owntracks/NAME/PHONE after the site's topic prefix. PHONE is the phone's name in
    `roost device phone list`. Start the bridge with ROOST_OWNTRACKS=true.
    """
    broker = BrokerFolder(folder or call.state.broker)
    kind, password = Role(role), new_password()
    broker.add_user(name, kind, password)
    file = broker.write_user_environment(name, kind, password)
    dashboard = call.state.service("dashboard")
    if kind in PEOPLE and (dashboard / "roost.env").exists():  # as under systemd or Compose
        register_dashboard(broker.paths, dashboard, broker.users())
    site = broker.site()
    text = (
        f"{name} can connect to {site.operator_url if kind in REQUESTERS else site.url}; its "
        f"settings and password are in {file}, and its machine also needs {broker.paths.ca_file}"
    )
    if kind in PEOPLE:
        text += ". The password is also the token for the dashboard and the REST API"
    if kind is Role.SENSOR:
        text += (
            ". It may publish on the topics that the streams of workload bindings read, and on "
            "launch topics whose binding sets `sensor`"
        )
    call.out.result({"user": name, "role": role, "settings": str(file)}, text)


@group.command("list")
@broker_folder_option
@with_local_options
def list_users(call: CommandContext, folder: Path | None) -> None:
    """List the people who have credentials, and their roles."""
    call.out.table(_COLUMNS, _rows(BrokerFolder(folder or call.state.broker)), empty=_NO_USERS)


@group.command("show")
@click.argument("name", required=False)
@broker_folder_option
@with_local_options
def show(call: CommandContext, name: str | None, folder: Path | None) -> None:
    """Show a person's role and permissions."""
    rows = _rows(BrokerFolder(folder or call.state.broker))
    print_details(call.out, select_rows(rows, "user", name, noun="user", empty=_NO_USERS), _COLUMNS)


def _rows(broker: BrokerFolder) -> list[dict[str, str]]:
    broker.site()
    users = broker.users()
    return [
        {
            "user": name,
            "role": (role := users.by_name[name].role).value,
            "credential": "shared" if name == OPERATOR else "personal",
            "permissions": _PERMISSIONS[role],
        }
        for name in users.names_with_role(*PEOPLE)
    ]


@group.command("remove")
@click.argument("name")
@broker_folder_option
@with_local_options
def remove(call: CommandContext, name: str, folder: Path | None) -> None:
    """Remove user NAME, and close its connections and sessions.

    Its tasks, experiments and schedules continue; `roost audit --user NAME` lists them.
    """
    broker = BrokerFolder(folder or call.state.broker)
    account = broker.current_users().by_name.get(name)
    if account is None or account.role in (Role.SERVICE, Role.BRIDGE):
        raise RoostError(f"no such user: {name}; run `roost broker show` to list users")
    broker.remove_user(name)
    call.out.result({"removed": name}, f"removed user {name}")
    for error in broker.close_stale_sessions():
        call.out.note(f"{name} may still be connected to one node: {error}; `roost up` retries")
    if (member := broker.membership) is not None:
        from roost.site.shared.status import have_brokers_applied  # noqa: PLC0415 - a driver

        if not have_brokers_applied(member):
            call.out.note("a broker has not applied the change yet; `roost doctor` shows which")
