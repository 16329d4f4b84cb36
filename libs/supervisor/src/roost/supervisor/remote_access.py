"""`roost up --listen`: a local Roost whose broker also accepts remote devices."""

import os
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from roost.client.errors import NoBroker, UsageError
from roost.client.mqtt.reachability import is_port_open
from roost.manager.binding_layers import BindingLayers
from roost.site.acl import OPERATOR, SERVICES
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_config.mosquitto import detect_release, install_command
from roost.site.broker_folder import BrokerFolder
from roost.site.ports import find_port_owner
from roost.site.service_registry import BRIDGE
from roost.site.settings import SiteSettings, is_loopback
from roost.site.tls.key_certificate_issuer import certify_local_proplets
from roost.supervisor.processes.child_process import ProcessSpec
from roost.supervisor.site_options import SiteOptions, resolve_site_settings


@dataclass(frozen=True)
class RemoteAccessSetup:
    """The result of setting up a broker folder for remote devices.

    Attributes:
        url: The URL that devices connect to.
        description: A description for the user.
        credentials: Settings with a user name and password, by service and local proplet.
        programs: Additional processes to run: the enrollment server that redeems invitations.
    """

    url: str
    description: str
    credentials: Mapping[str, Mapping[str, str]]
    programs: Sequence[ProcessSpec]


def enable_remote_access(
    options: SiteOptions, plan: BrokerLaunchPlan, root: Path, proplets: Mapping[str, Path]
) -> RemoteAccessSetup:
    """Replace the loopback-only broker configuration with one that accepts remote devices.

    Args:
        options: The listen address and related options.
        plan: The chosen broker.
        root: The broker's folder.
        proplets: The state folder of each local proplet, by name.

    Raises:
        UsageError: If the address is invalid or the broker is not a locally started mosquitto.
        NoBroker: If a port is in use.
    """
    if plan.kind != "mosquitto":
        raise UsageError(
            "--listen requires a mosquitto started by Roost: the embedded broker has neither TLS "
            "nor an ACL, and Roost cannot configure an external one. Install mosquitto "
            f"(`{install_command()}`), or use `roost broker setup` for one that runs elsewhere. "
            "For RMQTT or EMQX, see `roost broker cluster`. "
            "For a site with a standby, set ROOST_STORE_URL"
        )
    folder = BrokerFolder(root)
    site = resolve_site_settings(options, folder)
    for port in (site.port, site.people_port, site.join_port):
        _require_free(port)
    release = detect_release(plan.argv[0])
    now = datetime.now(UTC)
    folder.setup(site, now, release)
    about = "\n".join(filter(None, [_describe_site(site), release.offline_queue_warning]))
    return RemoteAccessSetup(
        site.url, about, _credentials(folder, proplets, now), [join_program(folder)]
    )


def plan_cluster(root: Path, conflicts: Mapping[str, object]) -> BrokerLaunchPlan:
    """Return the connection plan for a site's cluster, which admits nobody before `join` runs.

    Args:
        root: The broker's folder.
        conflicts: The value of each option that a cluster rules out, by flag.

    Raises:
        UsageError: If one of those options is set.
    """
    site = BrokerFolder(root).site()
    if flags := [flag for flag, value in conflicts.items() if value]:
        raise UsageError(
            f"this site uses the cluster at {site.url}, so it cannot use {', '.join(flags)}; "
            "`roost broker cluster` changes its addresses, and with --off returns to Mosquitto"
        )
    about = f"broker: the cluster at {site.url}, not started by Roost"
    return BrokerLaunchPlan(
        "external", site.operator_url, site.hosts[0], site.people_port, (), about
    )


def set_up_cluster_access(
    root: Path, workloads: BindingLayers, proplets: Mapping[str, Path]
) -> RemoteAccessSetup:
    """Update the accounts of a site on a cluster. The arguments are as for a team."""
    folder, now = BrokerFolder(root), datetime.now(UTC)
    builtin = str(workloads.builtin or "")
    site = replace(folder.site(), workloads=str(workloads.folder), builtin_workloads=builtin)
    try:
        for port in (site.join_port, site.login_port):
            socket.create_server((site.listen, port)).close()
    except OSError as error:
        raise NoBroker(
            f"cannot listen on {site.listen}:{port}: {os.strerror(error.errno or 0)}; free the "
            "port, or run `roost broker cluster --listen ADDRESS` and update the nodes. If "
            "HAProxy runs on this machine, start it with ROOST_BALANCER_ADDRESS set"
        ) from error
    folder.setup(site, now)
    credentials = _credentials(folder, proplets, now)
    credentials["readiness"] = folder.read_environment("people", OPERATOR) | {
        "ROOST_DESK_PROBE": "1"
    }
    return RemoteAccessSetup(site.url, _describe_site(site), credentials, [join_program(folder)])


def plan_team_broker(root: Path) -> BrokerLaunchPlan:
    """Return the connection plan with which a team's operator reaches the site's broker.

    Raises:
        NoBroker: If the broker is not running.
    """
    site = BrokerFolder(root).site()
    if not is_port_open(site.hosts[0], site.people_port, timeout_s=3):
        raise NoBroker(
            f"cannot connect to {site.operator_url}: a team uses its site's broker, so start "
            f"`roost up --listen {site.listen}:{site.port}` first"
        )
    about = f"broker: shared with the site, topic prefix {site.prefix}"
    return BrokerLaunchPlan(
        "external", site.operator_url, site.hosts[0], site.people_port, (), about
    )


def set_up_team_access(
    root: Path, workloads: BindingLayers, proplets: Mapping[str, Path]
) -> RemoteAccessSetup:
    """Set up a team's credentials, and broker permissions for its workload bindings.

    Args:
        root: The team's folder within the broker's folder.
        workloads: The folders of the team's workload bindings.
        proplets: The state folder of each local proplet, by name.
    """
    folder = BrokerFolder(root)
    team = folder.team()
    assert team is not None  # Commands reject unknown teams.
    builtin = str(workloads.builtin or "")
    folder.setup_team(replace(team, workloads=str(workloads.folder), builtin_workloads=builtin))
    url = folder.site().url
    about = f"remote devices: {url}; `roost device invite --team {team.name}` adds one"
    return RemoteAccessSetup(url, about, _credentials(folder, proplets, datetime.now(UTC)), [])


def _credentials(
    folder: BrokerFolder, proplets: Mapping[str, Path], now: datetime
) -> dict[str, dict[str, str]]:
    credentials = folder.service_environments((*SERVICES, BRIDGE)) | folder.register_local_devices(
        list(proplets)
    )
    certify_local_proplets(folder.paths, proplets, now)
    return credentials


def _describe_site(site: SiteSettings) -> str:
    text = (
        f"remote devices: {site.url}, operators: {site.operator_url}; "
        "`roost device invite` enrolls a device"
    )
    if is_loopback(site.listen) and site.cluster is None:
        text += (
            f"\nOnly this machine can reach {site.listen}. For other devices, use --listen 0.0.0.0"
        )
    if site.run_as != "root":
        return text
    return (
        f"{text}\nThe broker runs as root. To avoid that, start Roost as an ordinary user or with "
        "--state under /var"
    )


def join_program(folder: BrokerFolder) -> ProcessSpec:
    """Return the specification of a site's enrollment server."""
    argv = (sys.executable, "-m", "roost.site.join_server", str(folder.paths.root))
    return ProcessSpec("join", argv, may_fork=True)


def _require_free(port: int) -> None:
    holder = find_port_owner(port)
    if holder is not None:
        raise NoBroker(
            f"port {port} is in use by {holder}; stop it, or choose another with --listen "
            "ADDRESS:PORT (the next two ports are used as well)",
            port=port,
        )
