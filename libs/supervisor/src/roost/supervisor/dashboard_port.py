"""The listening socket and settings of a local Roost's dashboard.

The port is opened here and inherited by the dashboard, so that no other program can take it while
the dashboard starts or restarts.
"""

import json
import os
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final

from roost.chassis.settings import format_url_host
from roost.client.errors import NoBroker, UsageError
from roost.site.ports import find_port_owner
from roost.site.settings import local_addresses, local_connect_address
from roost.site.site_file import AUTO
from roost.site.state_dir import StateDir

DASHBOARD: Final = "dashboard"
"""The dashboard's service name."""
OFF: Final = "off"
"""The port value that disables the dashboard."""
_PORT_VARIABLE = "ROOST_DASHBOARD_PORT"
_HOST_VARIABLE = "ROOST_DASHBOARD_HOST"
_FIRST_PORT = 8080
_PORTS_TO_TRY = 100
_MAX_PORT = 65535


@dataclass(frozen=True)
class DashboardListener:
    """The dashboard's open port.

    Attributes:
        listening: The listening socket.
        url: The URL for browsers on this machine.
        public: A second socket for the gateway, on which tokens are always required, or None.
    """

    listening: socket.socket
    url: str
    public: socket.socket | None = None

    @property
    def descriptors(self) -> tuple[int, ...]:
        """The file descriptors that the dashboard inherits."""
        return tuple(sock.fileno() for sock in (self.listening, self.public) if sock is not None)

    @property
    def settings(self) -> dict[str, str]:
        """The environment variables that pass the socket to the dashboard."""
        port = self.listening.getsockname()[1]  # Overrides the environment, which may be `off`.
        names = ("ROOST_DASHBOARD_SOCKET", "ROOST_DASHBOARD_PUBLIC_SOCKET")
        sockets = dict(zip(names, map(str, self.descriptors), strict=False))
        return {**sockets, _PORT_VARIABLE: str(port)}

    def access_hints(self, state: StateDir, public_url: str | None = None) -> list[str]:
        """Return lines that give the dashboard's URL and explain access from other machines."""
        host, port = self.listening.getsockname()[:2]
        local_line = f"Dashboard: {self.url}"
        address = ip_address(host.partition("%")[0])
        if address.is_loopback and public_url is None:
            return [local_line]
        others = local_addresses(host)[:1] if address.is_unspecified else ()
        urls = (
            [public_url]
            if public_url
            else [f"http://{format_url_host(other)}:{port}" for other in others]
        )
        operator, viewer = (
            state.service(DASHBOARD) / f"{role}-token" for role in ("operator", "viewer")
        )
        return [
            local_line,
            *(f"From other machines: {url}" for url in urls),
            (
                f"It asks for a token: use {operator} for full access, or {viewer} for read-only "
                "access."
            ),
        ]


def dashboard_folder_env(state: StateDir, proplets: Sequence[str]) -> dict[str, str]:
    """Return the settings that point the dashboard to this machine's data and image folders."""
    data = {name: str(state.proplet(name) / "data") for name in proplets}
    return {
        "ROOST_DASHBOARD_DEVICES": json.dumps(data),
        "ROOST_DASHBOARD_IMAGES": str(state.images),
    }


def open_dashboard_port(
    port_option: str | None = None,
    *,
    is_public: bool = False,
    find_purpose: Callable[[str, int], str | None] = lambda _host, _port: None,
) -> DashboardListener | None:
    """Open the dashboard's port, or return None if the dashboard is disabled.

    Args:
        port_option: A port number, `off`, or `auto` for the first free port from 8080. Defaults to
            ROOST_DASHBOARD_PORT, then to `auto`.
        is_public: Whether to open a second socket for the gateway.
        find_purpose: Returns the purpose for which this Roost needs a host's port, or None.

    Raises:
        UsageError: If the value is neither a port nor `off`, or the port has another purpose.
        NoBroker: If the requested port is unavailable.
    """
    wanted = port_option or os.environ.get(_PORT_VARIABLE)
    if wanted == OFF:
        return None
    host = os.environ.get(_HOST_VARIABLE, "127.0.0.1")
    if wanted is None or wanted == AUTO:
        candidates = range(_FIRST_PORT, _FIRST_PORT + _PORTS_TO_TRY)
        ports = (port for port in candidates if find_purpose(host, port) is None)
        listener = next(filter(None, (_open(host, port) for port in ports)), None) or _open(host, 0)
    else:
        if not wanted.isdecimal() or int(wanted) > _MAX_PORT:
            raise UsageError(f"the dashboard port must be a port number or {OFF}, got {wanted!r}")
        if purpose := find_purpose(host, int(wanted)):
            raise UsageError(
                f"dashboard port {wanted} is also the port for {purpose}; choose another with "
                f"--dashboard-port, or a free one with --dashboard-port auto"
            )
        listener = _open(host, int(wanted))
    if listener is None:
        holder = find_port_owner(int(wanted) if wanted and wanted != AUTO else 0)
        taken = f"in use by {holder}" if holder else f"not available on {host}"
        raise NoBroker(
            f"dashboard port {wanted} is {taken}; use --dashboard-port auto for a free port, or "
            f"--dashboard-port {OFF}"
        )
    local_host = format_url_host(local_connect_address(host))
    public = socket.create_server(("127.0.0.1", 0)) if is_public else None
    return DashboardListener(listener, f"http://{local_host}:{listener.getsockname()[1]}", public)


def _open(host: str, port: int) -> socket.socket | None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family)
    except OSError:
        return None
