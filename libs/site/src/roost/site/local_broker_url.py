"""The URL of a state folder's own broker, for commands that were given no other.

Debian's mosquitto package starts a broker on the default port, so an open port does not prove that
the site's broker is running (BROKER-170).
"""

import os
import shlex
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from roost.client.errors import NoBroker, RoostError
from roost.client.mqtt.broker_discovery import DEFAULT_BROKER
from roost.client.mqtt.reachability import is_port_open
from roost.site.paths import SitePaths
from roost.site.ports import PortOwner, find_port_owner
from roost.site.state_dir import StateDir
from roost.site.supervision import Compose, Systemd, find_supervisor

if TYPE_CHECKING:
    from roost.site.settings import SiteSettings

_CONNECT_TIMEOUT_S: Final = 3.0


class ForeignBrokerError(NoBroker):
    """Another program listens on the port of the site's broker."""


def find_local_broker_url(state: StateDir) -> str:
    """Return the URL of the broker of `roost up` or `roost broker setup`, or else the default.

    Raises:
        ForeignBrokerError: If the site's broker is stopped, and another program has its port.
        NoBroker: If the site's broker needs a login, or systemd does not run it.
    """
    instance = state.read_instance()
    if instance is not None and (instance.kind == "external" or _may_be_running(state)):
        return instance.broker
    site = _read_site(state)
    if instance is not None and not (site and isinstance(find_supervisor(state), Systemd)):
        owner = find_port_owner(instance.port)
        if owner is not None and _is_packaged_broker(owner) and not (site and _listens(site)):
            raise _foreign_broker_error(state, instance.port, owner)
        return instance.broker
    if site is None:
        return DEFAULT_BROKER
    if site.loopback_port is None:
        settings = shlex.quote(str(SitePaths(state.broker).settings("people", "operator")))
        raise NoBroker(f"this site's broker requires a login: run `set -a; . {settings}` first")
    if not _listens(site):
        if (owner := find_port_owner(site.loopback_port)) is not None:
            raise _foreign_broker_error(state, site.loopback_port, owner)
        if isinstance(supervisor := find_supervisor(state), Systemd):
            raise _stopped_broker_error(supervisor, site.service_url)
    return site.service_url


def require_compose_broker(state: StateDir) -> None:
    """In a Compose container, check that the broker in ROOST_BROKER accepts connections.

    Raises:
        NoBroker: If it does not.
    """
    url = os.environ.get("ROOST_BROKER", "")
    if not url or not isinstance(supervisor := find_supervisor(state), Compose):
        return
    with suppress(ValueError):  # The connection reports an invalid URL.
        address = urlsplit(url)
        host, port = address.hostname, address.port
        if host and port and not is_port_open(host, port, _CONNECT_TIMEOUT_S):
            raise _stopped_broker_error(supervisor, f"{host}:{port}")


def _stopped_broker_error(supervisor: Compose | Systemd, address: str) -> NoBroker:
    return NoBroker(
        f"nothing answers at {address}: start the broker with "
        f"`{supervisor.restart_command('broker')}`; if it fails, "
        f"`{supervisor.log_command('broker')}` shows why"
    )


def _may_be_running(state: StateDir) -> bool:
    try:
        return state.running_pid() is not None
    except OSError:  # The lock belongs to another user.
        return True


def _read_site(state: StateDir) -> "SiteSettings | None":
    """Return the settings of a broker on this machine; None if there are none to be read."""
    with suppress(OSError, UnicodeError, RoostError):  # `roost doctor` reports a damaged file.
        if SitePaths(state.broker).site.exists():
            from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - slow to import

            folder = BrokerFolder(state.broker)
            return None if folder.has_cluster or folder.membership else folder.site()
    return None


def _listens(site: "SiteSettings") -> bool:
    """Return whether the site's broker runs. Mosquitto opens all of its ports, or exits."""
    owners = {find_port_owner(port) for port in (site.loopback_port, site.port) if port}
    return len(owners) == 1 and None not in owners


def _is_packaged_broker(owner: PortOwner) -> bool:
    return "/etc/mosquitto/" in owner.command or (owner.pid is None and owner.user == "mosquitto")


def _foreign_broker_error(state: StateDir, port: int, owner: PortOwner) -> ForeignBrokerError:
    fix = "Stop that process"
    if _is_packaged_broker(owner):
        fix = "Stop the package's broker with `sudo systemctl disable --now mosquitto`"
    return ForeignBrokerError(
        f"the broker of {state.root} is not running, and its port {port} is held by {owner}. "
        f"{fix}, or give Roost another port. To connect to it anyway, pass --broker "
        f"mqtt://127.0.0.1:{port}"
    )
