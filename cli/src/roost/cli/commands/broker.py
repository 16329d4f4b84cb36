"""`roost broker`: configure a broker that devices can reach, with its users and certificates."""

from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

import click
from roost.cli.commands import broker_cluster, clean
from roost.cli.help_sections import SectionedCommand
from roost.cli.options import (
    CommandContext,
    broker_folder_option,
    broker_hosts_option,
    with_local_options,
)
from roost.client.errors import UsageError
from roost.site import mdns, site_file
from roost.site.accounts.users import Role
from roost.site.broker_config.mosquitto import detect_release, find_mosquitto
from roost.site.broker_config.mosquitto_process import running_pid
from roost.site.broker_folder import BrokerFolder
from roost.site.invitations import InvitationStore
from roost.site.ports import find_port_owner
from roost.site.settings import site_name_from_host
from roost.site.tls.certificate_renewal import (
    certificate_expiries,
    renew_server_certificate,
    rotate_ca,
)
from roost.site.tls.external_certificate import install_certificate
from roost.site.workload_folders import find_workload_folders, require_bindings_folder
from roost.supervisor.credentials import write_client_credentials
from roost.supervisor.processes.open_file_limit import raise_open_file_limit
from roost.supervisor.site_options import SiteOptions, resolve_site_settings
from roost.wire.notes import Note
from roost.wire.quantities import format_count


@click.group(name="broker")
def group() -> None:
    """Set up the broker, and manage its permissions and certificates."""


@group.command(
    "setup",
    cls=SectionedCommand,
    sections={"Network": "--listen --host --loopback", "Your own certificate": "--cert --key --ca"},
)
@broker_folder_option
@click.option(
    "--listen",
    metavar="ADDRESS[:PORT]",
    show_default="unchanged",
    help="Address to listen on for devices, required on first setup. The port defaults to 8883.",
)
@broker_hosts_option
@click.option(
    "--loopback",
    type=click.IntRange(min=0, max=65535),
    metavar="PORT",
    show_default="unchanged, else 1883",
    help="Port for local clients, which need no password. 0 disables it.",
)
@click.option(
    "--prefix",
    envvar="ROOST_TOPIC_PREFIX",
    metavar="TEXT",
    show_default="ROOST_TOPIC_PREFIX, else unchanged",
    help="Prefix for all of this Roost's topics.",
)
@click.option(
    "--workloads",
    metavar="DIR",
    show_default="unchanged, else ./workloads and the built-in ones",
    help="Folder with the workload bindings, which determine topic permissions.",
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
    help="Existing TLS certificate to use for the broker. Requires --key and --ca.",
)
@click.option("--key", type=click.Path(path_type=Path), help="Private key of --cert.")
@click.option(
    "--ca", type=click.Path(path_type=Path), help="CA certificate that clients verify --cert with."
)
@with_local_options
def setup(
    call: CommandContext,
    folder: Path | None,
    loopback: int | None,
    workloads: str | None,
    cert: Path | None,
    key: Path | None,
    ca: Path | None,
    **options: object,
) -> None:
    """Write a Mosquitto configuration that devices can connect to.

    Run it again to change an option, or after changing the workload bindings. Users, passwords and
    certificates are preserved. Devices, operators and viewers connect with a password over TLS.
    Clients on this machine need neither.
    """
    broker = _broker_folder(call, folder)
    if broker.has_cluster:
        raise UsageError("this site uses a cluster: run `roost broker cluster` instead")
    requested = SiteOptions(loopback_port=loopback, **options)  # type: ignore[arg-type]
    if workloads is not None:  # a manager that `roost up` did not start reads only this folder
        requested = replace(requested, workloads=require_bindings_folder(workloads))
    elif not broker.exists:
        layers = find_workload_folders(None, call.state)
        requested = replace(
            requested, workloads=layers.folder, builtin_workloads=str(layers.builtin or "")
        )
    site = resolve_site_settings(requested, broker)
    program = find_mosquitto()
    release, is_shared = detect_release(program), broker.membership is not None
    with broker.locked() if is_shared else nullcontext():
        if cert is not None or key is not None or ca is not None:
            if cert is None or key is None or ca is None:
                raise UsageError("--cert, --key and --ca must be used together")
            site = replace(site, given_certificate=True, name=site_name_from_host(site.hosts[0]))
            broker.prepare(site)
            install_certificate(broker.paths, site, cert, key, ca)
        broker.setup(site, datetime.now(UTC), release)
    paths = broker.paths
    if folder is None:
        _update_site_file(call, requested)
    if is_shared:
        call.out.result({"url": site.url}, f"updated {site.url}; its brokers reload automatically")
        return
    call.out.result(
        {"folder": str(paths.root), "url": site.url, "operators": site.operator_url},
        f"{paths.root}: wrote mosquitto.conf, certificates, users and permissions.\n"
        f"Devices connect to {site.url}, operators to {site.operator_url}.\n"
        f"Start it:  {program or 'mosquitto'} -c {paths.config}\n"
        f"Services:  {paths.settings('services', 'manager').parent}/*.env holds their settings\n"
        f"You:       set -a; . {paths.settings('people', 'operator')}",
    )
    if release.offline_queue_warning is not None:
        call.out.note(release.offline_queue_warning)
    for warning in _find_port_conflicts(broker):
        call.out.note(warning)


def _find_port_conflicts(broker: BrokerFolder) -> Iterator[Note]:
    """Yield a warning for each port of a stopped broker that another process listens on."""
    site = broker.site()
    ports = () if running_pid(broker.paths) else (site.loopback_port, site.port, site.people_port)
    for port in filter(None, ports):
        if (owner := find_port_owner(port)) is not None:
            fix = "Stop that process"
            if "mosquitto" in f"{owner.user} {owner.command}":
                fix = "If it is the package's broker, run `sudo systemctl disable --now mosquitto`"
            yield Note.warning(
                f"this broker cannot start while port {port} is in use ({owner}). {fix}, "
                "or choose other ports with --listen and --loopback"
            )


@group.command("credentials")
@broker_folder_option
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
    help="Hostname or address that they use to reach the broker's machine.",
)
@click.option(
    "--phones", is_flag=True, help="Include the phone bridge, with a new HTTPS certificate."
)
@with_local_options
def credentials(
    call: CommandContext, folder: Path | None, proplets: int, host: str | None, *, phones: bool
) -> None:
    """Write credentials for remote services and proplets.

    Use it for those that run on other hosts or in containers. Each gets roost.env and ca.pem in its
    own subfolder of the state folder.
    """
    names = [f"proplet-{n}" for n in range(1, proplets + 1)]
    broker = _broker_folder(call, folder)
    written = write_client_credentials(broker, call.state, names, host, phones=phones)
    for name, file in written.items():
        call.out.result({"user": name, "settings": str(file)}, f"{name}: {file}")


@group.command("show")
@broker_folder_option
@with_local_options
def show(call: CommandContext, folder: Path | None) -> None:
    """Show the broker's addresses, certificates and users."""
    broker = _broker_folder(call, folder)
    site, users = broker.site(), broker.users()
    pid = running_pid(broker.paths)
    now = datetime.now(UTC)
    expires_at = {expiry.what: expiry.at for expiry in certificate_expiries(broker.paths)}
    sightings = mdns.discover_brokers()
    invitations = InvitationStore(broker.paths.invites).pending(now)
    # A used invitation is retained in case the device missed the response.
    invited = {e.name: e.expires_at for e in invitations if e.name not in users.by_name}
    summary = {
        "folder": str(broker.paths.root),
        "pid": pid,
        "devices": site.url,
        "operators": site.operator_url,
        "loopback_port": site.loopback_port,
        "hosts": list(site.hosts),
        "users": {role.value: users.names_with_role(role) for role in Role},
        "invited": sorted(invited),
        "certificates_end": {certificate: at.isoformat() for certificate, at in expires_at.items()},
        "site": site.name,
        "seen": [asdict(sighting) for sighting in sightings],
    }
    status = f"running with pid {pid}" if pid else "not running"
    if site.cluster is not None:
        summary["cluster"] = asdict(site.cluster)
        status = f"{site.cluster.kind} cluster on {', '.join(site.cluster.nodes)}"
    lines = [
        f"{broker.paths.root}: {status}",
        f"devices    {site.url} (also {', '.join(site.hosts[1:]) or 'no other name'})",
        f"operators  {site.operator_url}",
        *(
            f"{certificate} expires {at:%Y-%m-%d}, in {format_count((at - now).days, 'day')}"
            for certificate, at in expires_at.items()
        ),
        *(f"{role.value}s: {', '.join(users.names_with_role(role)) or 'none'}" for role in Role),
        *(f"invited: {name}, until {at:%H:%M} UTC" for name, at in invited.items()),
        f"on the local network this site is {site.name or 'not advertised'}; discovered there:",
        *(f"  {mdns.format_discovered_broker(sighting)}" for sighting in sightings),
    ]
    call.out.result(summary, "\n".join(lines))


@group.command("renew")
@broker_folder_option
@click.option(
    "--authority",
    is_flag=True,
    help="Also rotate the certificate authority (CA). The old CA stays trusted.",
)
@with_local_options
def renew(call: CommandContext, folder: Path | None, *, authority: bool) -> None:
    """Renew the broker's certificate.

    Devices stay connected and need no changes.
    """
    broker = _broker_folder(call, folder)
    site = broker.site()
    with broker.locked():
        (rotate_ca if authority else renew_server_certificate)(
            broker.paths, site, datetime.now(UTC)
        )
    running = broker.reload() or broker.membership is not None
    expires_at = {
        expiry.what: f"{expiry.at:%Y-%m-%d}" for expiry in certificate_expiries(broker.paths)
    }
    effect = "the running broker now uses it" if running else "it takes effect on the next start"
    if site.cluster is not None:
        effect = "run `roost broker cluster`, then update and restart the nodes one at a time"
    text = "; ".join(f"{certificate} expires {at}" for certificate, at in expires_at.items())
    call.out.result({"running": running, "certificates_end": expires_at}, f"{text}; {effect}")


@group.command("join-server")
@broker_folder_option
@with_local_options
def join_server(call: CommandContext, folder: Path | None) -> None:
    """Run the enrollment server for invited devices until Ctrl-C.

    `roost up --listen` runs it automatically.
    """
    from roost.site.join_server import serve  # noqa: PLC0415 - an HTTP server

    broker = _broker_folder(call, folder)
    broker.site()
    serve(broker)


@group.command("serve")
@click.option(
    "--listen",
    metavar="ADDRESS",
    default="0.0.0.0",  # noqa: S104 - the load balancer is on another machine
    help="Address to listen on. The ports are the site's.",
)
@with_local_options
def serve(call: CommandContext, listen: str) -> int:
    """Run a broker for a site with a standby, until Ctrl-C.

    It copies the site's certificate, users and permissions from the database in ROOST_STORE_URL,
    runs Mosquitto with them, and applies every change.
    """
    from roost.supervisor.shared_site import serve_broker  # noqa: PLC0415 - a database driver

    raise_open_file_limit()
    return serve_broker(call.out, call.state, listen)


group.add_command(broker_cluster.cluster)
group.add_command(clean.clean)


def _update_site_file(call: CommandContext, requested: SiteOptions) -> None:
    """Copy new addresses to `roost.toml`, whose earlier ones `roost up` would otherwise restore."""
    stored = site_file.read_options(call.state.site_file)
    changes: site_file.Options = {}
    if requested.listen and stored.get("listen") and not stored.get("broker"):
        changes["listen"] = requested.listen
    if requested.hosts and "hosts" in stored:
        changes["hosts"] = list(requested.hosts)
    if changes:
        site_file.store_options(call.state.site_file, changes)


def _broker_folder(call: CommandContext, folder: Path | None) -> BrokerFolder:
    return BrokerFolder(folder or call.state.broker)
