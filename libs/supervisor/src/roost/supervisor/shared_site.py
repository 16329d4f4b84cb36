"""`roost up` and `roost broker serve` on the machines of a site that has a standby."""

import os
import secrets
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TypeVar

from roost.chassis.storage.postgres.backend import describe_folder
from roost.client.errors import NoBroker, UsageError
from roost.client.mqtt.connection import broker_settings
from roost.manager.binding_layers import BindingLayers
from roost.site.acl import OPERATOR, SERVICES
from roost.site.broker import BrokerLaunchPlan, parse_broker_url, plan_broker
from roost.site.broker_config.mosquitto import (
    MOSQUITTO_ENV,
    detect_release,
    find_mosquitto,
    install_command,
)
from roost.site.broker_folder import BrokerFolder
from roost.site.ports import free_port
from roost.site.reporting import Reporter
from roost.site.service_registry import BRIDGE
from roost.site.settings import (
    default_mosquitto_user,
    local_connect_address,
    parse_host,
    parse_listen_address,
)
from roost.site.shared import status
from roost.site.shared.membership import (
    BROKER,
    PASSPHRASE_VARIABLE,
    SERVER,
    DatabaseUnavailableError,
    Membership,
)
from roost.site.shared.settings_mirror import REPLACED_PREFIX
from roost.site.standby.bindings import has_unpublished_bindings, site_layers
from roost.site.standby.joining import SiteAddress, join_as_broker, join_as_server
from roost.site.state_dir import StateDir
from roost.site.team_admin import NO_SHARED_TEAMS
from roost.site.workload_folders import find_workload_folders
from roost.supervisor.dashboard_port import DASHBOARD
from roost.supervisor.processes.child_process import ProcessSpec
from roost.supervisor.processes.log_sink import LogSink
from roost.supervisor.processes.supervisor import Supervisor
from roost.supervisor.remote_access import RemoteAccessSetup, join_program

_RETRY_S = 1.0
_NO_PROPLETS = (
    "local proplets would be lost with this machine, and their names would clash with the other "
    "server's: use --proplets 0, and enroll this machine like any other device"
)

T = TypeVar("T")


@dataclass(frozen=True)
class SharedSite:
    """A server's part in a shared site.

    Attributes:
        plan: The site's broker.
        access: The credentials and the enrollment server, or None if Roost does not run the broker.
        workloads: The folders with the site's bindings.
        follower: The process that keeps the state folder up to date.
        settings: Additional environment variables, by process name.
    """

    plan: BrokerLaunchPlan
    access: RemoteAccessSetup | None
    workloads: BindingLayers
    follower: ProcessSpec
    settings: Mapping[str, Mapping[str, str]]


def join_site(
    out: Reporter,
    state: StateDir,
    *,
    broker: str,
    listen: str | None,
    hosts: Sequence[str],
    workloads: BindingLayers,
    proplets: Sequence[str],
) -> SharedSite:
    """Create or join the site in ROOST_STORE_URL, waiting while its database is unreachable.

    Raises:
        UsageError: If an option cannot work on two servers, or conflicts with the site.
        NoBroker: If the enrollment port is in use, or a broker of the user's is unusable.
    """
    folder, address, own_address = BrokerFolder(state.broker), None, None
    if folder.teams():
        raise UsageError(NO_SHARED_TEAMS)
    if listen is not None:
        own_address, address = _parse_addresses(listen, broker, hosts)
        if proplets:
            raise UsageError(_NO_PROPLETS)
        _require_free(own_address, address.port + 2)
    wanted = Membership(
        os.environ["ROOST_STORE_URL"],
        SERVER,
        describe_folder(state.root),
        own_address,
        str(workloads.folder),
        str(workloads.builtin or ""),
        passphrase=os.environ.get(PASSPHRASE_VARIABLE),
    )
    earlier = set(state.broker.glob(f"{REPLACED_PREFIX}*"))
    member, others = _retry(out, lambda: join_as_server(state, wanted, address, datetime.now(UTC)))
    for saved in set(state.broker.glob(f"{REPLACED_PREFIX}*")) - earlier:
        out.note(f"the site's users and settings replaced this folder's, which are now in {saved}")
    if others:
        _require_standby_options(others[0], proplets)
        text = f"standby: this site is already running on {', '.join(others)}"
        out.result({"event": "standby", "servers": others}, text)
    if has_unpublished_bindings(folder, member):
        out.note(
            f"the workload bindings in {workloads.folder} differ from the site's, which stay in "
            f"use: run `roost workload reload{state.option}` to publish them"
        )
    access = None
    if address is not None:
        access, site = _set_up_access(folder), folder.site()
        about = f"broker: {site.url}, which `roost broker serve` runs on other machines"
        plan = BrokerLaunchPlan(
            "external", site.operator_url, site.hosts[0], site.people_port, (), about
        )
    elif others:  # The first server has checked the broker, and its services are connected.
        _, host, port = parse_broker_url(broker)
        plan = BrokerLaunchPlan("external", broker, host, port, (), f"broker: {broker}")
    else:
        plan = plan_broker(broker, 0, state, proplets=proplets)
    settings = {DASHBOARD: {"ROOST_DASHBOARD_CLIENT_ID": f"dashboard-{secrets.token_hex(4)}"}}
    if others:  # A second invitation for the first phone would replace the other server's.
        settings["readiness"] = {"ROOST_DESK_PHONE": ""}
    return SharedSite(plan, access, site_layers(folder, member), _follower(state), settings)


def serve_broker(out: Reporter, state: StateDir, listen: str) -> int:
    """Run a Mosquitto that follows the site in ROOST_STORE_URL until a signal stops it.

    Raises:
        UsageError: If the setting is missing, or Mosquitto is not installed.
        NoBroker: If a port is in use.
    """
    url, program = os.environ.get("ROOST_STORE_URL"), find_mosquitto()
    if not url:
        raise UsageError(
            "set ROOST_STORE_URL to the database of the site that this broker serves; a site with "
            "one server runs its own broker with `roost up --listen`"
        )
    if program is None:
        raise UsageError(f"mosquitto is not installed: install it with `{install_command()}`")
    address = parse_listen_address(listen)[0]
    if listen.strip("[]") != address:
        raise UsageError(f"--listen {listen}: omit the port, because brokers use the site's ports")
    with state.locked():
        wanted = Membership(
            url,
            BROKER,
            describe_folder(state.root),
            address,
            builtin_workloads=str(find_workload_folders(None, state).builtin or ""),
            loopback_port=free_port(),
            run_as=default_mosquitto_user(state.broker),
        )
        _retry(out, lambda: join_as_broker(state, wanted, detect_release(program)))
        folder = BrokerFolder(state.broker)
        site = folder.site()
        for port in (site.port, site.people_port):
            _require_free(address, port)
        mosquitto = ProcessSpec("broker", (program, "-c", str(folder.paths.config)), MOSQUITTO_ENV)
        follower = _follower(state)
        sink = LogSink(state.logs, None if out.as_json else sys.stdout, ["broker", follower.name])

        def on_event(event: str, name: str, fields: dict[str, object]) -> None:
            out.result({"event": event, "service": name, **fields}, None)
            if (event, name) == ("started", follower.name):  # Mosquitto is listening by then.
                text = f"serving {site.url} on {address}, ports {site.port} and {site.people_port}"
                out.result({"event": "serving", "url": site.url}, text)

        listener = (local_connect_address(address), site.port)
        Supervisor(mosquitto, [follower], listener, sink, on_event=on_event).run()
    return 0


def _require_standby_options(active: str, proplets: Sequence[str]) -> None:
    if proplets:
        raise UsageError(_NO_PROPLETS)
    if not os.environ.get("ROOST_BLOB_URL"):
        raise UsageError(status.explain_refused_standby(active))


def _parse_addresses(listen: str, broker: str, hosts: Sequence[str]) -> tuple[str, SiteAddress]:
    """Return the address on which this server listens, and the site's."""
    scheme, host, port = parse_broker_url(broker)
    address, own_port = parse_listen_address(listen)
    if scheme != "mqtts":
        raise UsageError(f"--broker {broker} must start with mqtts:// when used with --listen")
    if listen.strip("[]") != address and own_port != port:
        raise UsageError(
            f"--listen {listen} and --broker {broker} have different ports, but all hosts of a "
            "site use the same: omit the port from --listen"
        )
    names = tuple(map(parse_host, (host, *hosts)))
    return address, SiteAddress(names, port, broker_settings().topic_prefix)


def _set_up_access(folder: BrokerFolder) -> RemoteAccessSetup:
    site = folder.site()
    credentials = folder.service_environments((*SERVICES, BRIDGE))
    credentials["readiness"] = folder.read_environment("people", OPERATOR)
    # Both dashboards are connected, which only the operators' port allows for one user.
    credentials.setdefault(DASHBOARD, {})["ROOST_BROKER"] = site.operator_url
    about = f"remote devices: {site.url}; `roost device invite` enrolls a device"
    return RemoteAccessSetup(site.url, about, credentials, [join_program(folder)])


def _follower(state: StateDir) -> ProcessSpec:
    argv = (sys.executable, "-m", "roost.supervisor.site_sync", str(state.root))
    return ProcessSpec("site-sync", argv, reports=True)


def _retry(out: Reporter, attempt: Callable[[], T]) -> T:
    """Repeat an attempt until the site's database is available, and report each new reason."""
    reported = None
    while True:
        try:
            return attempt()
        except DatabaseUnavailableError as error:
            if str(error) != reported:
                reported = str(error)
                out.result({"event": "waiting", "why": reported}, f"waiting: {reported}")
        time.sleep(_RETRY_S)


def _require_free(address: str, port: int) -> None:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        socket.create_server((address, port), family=family).close()
    except OSError as error:
        raise NoBroker(
            f"cannot listen on {address} port {port}: {os.strerror(error.errno or 0)}; stop the "
            "program that uses it, or choose another address with --listen",
            port=port,
        ) from error
