"""`roost broker`: a broker that devices reach, with users, rights and certificates."""

from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

import click
from roost.cli.credentials import hand_out
from roost.cli.errors import CliError, UsageProblem
from roost.cli.options import Call, broker_folder, broker_hosts, local
from roost.cli.planning import Wishes, plan_site
from roost.cli.workloads import find_workloads, require_folder
from roost.client.words import counted
from roost.site import nearby
from roost.site.files import locked
from roost.site.folder import BrokerFolder
from roost.site.given import take_certificate
from roost.site.invitations import Invitations
from roost.site.mosquitto import find_mosquitto, release_of
from roost.site.running import running_pid
from roost.site.settings import name_by_host
from roost.site.trust import expiries, renew_authority, renew_server
from roost.site.users import Role, new_password

_ADDED = (Role.OPERATOR, Role.VIEWER, Role.DEVICE, Role.SENSOR)


@click.group(name="broker")
def group() -> None:
    """Set up a broker that devices reach: users, rights, certificates."""


@group.command("setup")
@broker_folder
@click.option(
    "--listen",
    metavar="ADDRESS[:PORT]",
    show_default="as before",
    help="Address at which devices reach the broker, which a new folder needs. The port is 8883 "
    "unless given.",
)
@broker_hosts
@click.option(
    "--loopback",
    type=click.IntRange(min=0, max=65535),
    metavar="PORT",
    show_default="as before, else 1883",
    help="Port for clients on this machine, which need no password. 0 turns it off.",
)
@click.option(
    "--prefix",
    envvar="ROOST_TOPIC_PREFIX",
    metavar="TEXT",
    show_default="ROOST_TOPIC_PREFIX, else as before",
    help="Text before all topics of this Roost.",
)
@click.option(
    "--workloads",
    metavar="DIR",
    show_default="as before, else ./workloads and the built-in ones",
    help="Folder with the workload bindings, from which rights follow.",
)
@click.option(
    "--run-as",
    metavar="USER",
    show_default="mosquitto if it can read the folder, else root",
    help="User that mosquitto runs as when root starts it.",
)
@click.option(
    "--cert",
    type=click.Path(path_type=Path),
    help="Certificate for the broker that you already have. Needs --key and --ca.",
)
@click.option("--key", type=click.Path(path_type=Path), help="Private key of --cert.")
@click.option(
    "--ca", type=click.Path(path_type=Path), help="Authority by which clients check --cert."
)
@local
def setup(
    call: Call,
    folder: Path | None,
    loopback: int | None,
    workloads: str | None,
    cert: Path | None,
    key: Path | None,
    ca: Path | None,
    **said: object,
) -> None:
    """Write the configuration of a mosquitto that devices can reach.

    Run it again to change an option, and after changes of the workload bindings: users, passwords
    and certificates are kept. Devices, operators and viewers connect with a password and TLS.
    Clients on this machine need neither.
    """
    broker = _folder(call, folder)
    wishes = Wishes(loopback_port=loopback, **said)  # type: ignore[arg-type]
    if workloads is not None:  # a manager that `roost up` did not start reads only this folder
        wishes = replace(wishes, workloads=require_folder(workloads))
    elif not broker.exists:
        found = find_workloads(None, call.state)
        wishes = replace(wishes, workloads=found.folder, builtin_workloads=str(found.builtin or ""))
    site = plan_site(wishes, broker)
    if cert is not None or key is not None or ca is not None:
        if cert is None or key is None or ca is None:
            raise UsageProblem("--cert, --key and --ca belong together")
        site = replace(site, given_certificate=True, name=name_by_host(site.hosts[0]))
        broker.prepare(site)
        take_certificate(broker.paths, site, cert, key, ca)
    program = find_mosquitto()
    release = release_of(program)
    broker.setup(site, datetime.now(UTC), release)
    paths = broker.paths
    call.out.result(
        {"folder": str(paths.root), "url": site.url, "operators": site.people_url},
        f"{paths.root}: mosquitto.conf, certificates, users and rights are written.\n"
        f"Devices connect to {site.url}, operators to {site.people_url}.\n"
        f"Start it:  {program or 'mosquitto'} -c {paths.config}\n"
        f"Services:  {paths.settings('services', 'manager').parent}/*.env has their settings\n"
        f"You:       set -a; . {paths.settings('people', 'operator')}",
    )
    if release.forgets is not None:
        call.out.note(release.forgets)


@group.command("credentials")
@broker_folder
@click.option(
    "--proplets",
    type=click.IntRange(min=0, max=100),
    default=0,
    help="Number of proplets that need credentials: proplet-1, proplet-2 and so on.",
)
@click.option(
    "--host",
    metavar="NAME",
    show_default="the first --host of `roost broker setup`",
    help="Name or address by which they reach the broker's machine.",
)
@local
def credentials(call: Call, folder: Path | None, proplets: int, host: str | None) -> None:
    """Write credentials for services and proplets that run on other hosts or in containers.

    Each gets roost.env and ca.pem in its own folder of the state folder.
    """
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    written = hand_out(_folder(call, folder), call.state, names, host)
    for name, file in written.items():
        call.out.result({"user": name, "settings": str(file)}, f"{name}: {file}")


@group.command("show")
@broker_folder
@local
def show(call: Call, folder: Path | None) -> None:
    """Show the broker's addresses, certificates and users."""
    broker = _folder(call, folder)
    site, users = broker.site(), broker.users()
    pid = running_pid(broker.paths)
    now = datetime.now(UTC)
    ends = {each.what: each.at for each in expiries(broker.paths)}
    sightings = nearby.seen()
    invitations = Invitations(broker.paths.invites).waiting(now)
    # A used one is kept for a board that missed the answer.
    invited = {e.name: e.expires_at for e in invitations if e.name not in users.by_name}
    found = {
        "folder": str(broker.paths.root),
        "pid": pid,
        "devices": site.url,
        "operators": site.people_url,
        "loopback_port": site.loopback_port,
        "hosts": list(site.hosts),
        "users": {role.value: users.named(role) for role in Role},
        "invited": sorted(invited),
        "certificates_end": {what: at.isoformat() for what, at in ends.items()},
        "site": site.name,
        "seen": [asdict(each) for each in sightings],
    }
    lines = [
        f"{broker.paths.root}: " + (f"runs with pid {pid}" if pid else "not running"),
        f"devices    {site.url} (also {', '.join(site.hosts[1:]) or 'no other name'})",
        f"operators  {site.people_url}",
        *(
            f"{what} ends {at:%Y-%m-%d}, in {counted((at - now).days, 'day')}"
            for what, at in ends.items()
        ),
        *(f"{role.value}s: {', '.join(users.named(role)) or 'none'}" for role in Role),
        *(f"invited: {name}, until {at:%H:%M} UTC" for name, at in invited.items()),
        f"on the local network this site is {site.name or 'not told of'}; seen there:",
        *(f"  {nearby.seen_text(each)}" for each in sightings),
    ]
    call.out.result(found, "\n".join(lines))


@group.command("renew")
@broker_folder
@click.option(
    "--authority", is_flag=True, help="Also make a new authority. The old one stays trusted."
)
@local
def renew(call: Call, folder: Path | None, *, authority: bool) -> None:
    """Make a new certificate for the broker. Devices stay connected and need nothing new."""
    broker = _folder(call, folder)
    site = broker.site()
    with locked(broker.paths.root):
        (renew_authority if authority else renew_server)(broker.paths, site, datetime.now(UTC))
    running = broker.reload()
    ends = {each.what: f"{each.at:%Y-%m-%d}" for each in expiries(broker.paths)}
    how = "the running broker shows it" if running else "it counts when the broker starts"
    text = "; ".join(f"{what} ends {at}" for what, at in ends.items())
    call.out.result({"running": running, "certificates_end": ends}, f"{text}; {how}")


@group.command("join-server")
@broker_folder
@local
def join_server(call: Call, folder: Path | None) -> None:
    """Let invited boards join, until Ctrl-C. `roost up --listen` runs this itself."""
    from roost.site.join_server import serve  # noqa: PLC0415 - an HTTP server

    broker = _folder(call, folder)
    broker.site()
    serve(broker)


@group.group("user")
def user() -> None:
    """Add and remove those who use the broker: operators, viewers, sensors."""


@user.command("add")
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice([str(role) for role in _ADDED]),
    required=True,
    help="Rights: an operator gives orders, a viewer only reads, a device runs tasks, a sensor "
    "tells a phone's battery with the OwnTracks app.",
)
@broker_folder
@local
def add(call: Call, name: str, role: str, folder: Path | None) -> None:
    """Let NAME connect, and write a file with the settings for that."""
    broker = _folder(call, folder)
    kind, password = Role(role), new_password()
    broker.add(name, kind, password)
    site = broker.site()
    url = site.people_url if kind is Role.OPERATOR else site.url
    settings = broker.environment(name, password, url)
    file = broker.write_environment("people", name, settings)
    text = (
        f"{name} may connect to {url}: settings, with the password, are in {file}; "
        f"its machine needs {broker.paths.authority} as well"
    )
    if kind is Role.SENSOR:
        text += (
            f". In the app set user and password, {site.prefix}owntracks/{name}/PHONE as topic, "
            "where PHONE is the phone's name in `roost phone list`, and start the bridge with "
            "ROOST_OWNTRACKS=true"
        )
    call.out.result({"user": name, "role": role, "settings": str(file)}, text)


@user.command("remove")
@click.argument("name")
@broker_folder
@local
def remove(call: Call, name: str, folder: Path | None) -> None:
    """Remove user NAME, and close its connection."""
    broker = _folder(call, folder)
    found = broker.users().by_name.get(name)
    if found is None or found.role in (Role.SERVICE, Role.BRIDGE):
        raise CliError(f"there is no such user: {name}; `roost broker show` names them")
    broker.remove(name)
    call.out.result({"removed": name}, f"{name} may connect no longer")


def _folder(call: Call, folder: Path | None) -> BrokerFolder:
    return BrokerFolder(folder or call.state.broker)
