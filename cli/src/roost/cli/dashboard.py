"""The dashboard beside a local Roost: where browsers reach it.

The port is opened here and handed on, so that no other program takes it while the dashboard starts
or is restarted.
"""

import json
import os
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final

from roost.cli.errors import NoBroker, UsageProblem
from roost.cli.ports import holder_of
from roost.cli.state import StateDir
from roost.site.settings import bracketed, own_addresses, reached_here

#: Its name as a service.
DASHBOARD: Final = "dashboard"
#: Instead of a port: no dashboard.
OFF: Final = "off"
_PORT = "ROOST_DASHBOARD_PORT"
_HOST = "ROOST_DASHBOARD_HOST"
_FIRST = 8080
_TRIES = 100
_MOST = 65535


@dataclass(frozen=True)
class Door:
    """An open port.

    Attributes:
        listening: its socket.
        url: what browsers on this machine call it.
    """

    listening: socket.socket
    url: str

    @property
    def settings(self) -> dict[str, str]:
        """What the dashboard must be told."""
        port = self.listening.getsockname()[1]  # the environment may say otherwise, even `off`
        return {"ROOST_DASHBOARD_SOCKET": str(self.listening.fileno()), _PORT: str(port)}

    def lines(self, state: StateDir) -> list[str]:
        """Say where the page is, and what other machines need to open it."""
        host, port = self.listening.getsockname()[:2]
        here = f"See and steer it in a browser: {self.url}"
        address = ip_address(host.partition("%")[0])
        if address.is_loopback:
            return [here]
        others = own_addresses(host)[:1] if address.is_unspecified else ()
        orders, looks = (
            state.service(DASHBOARD) / f"{who}-token" for who in ("operator", "viewer")
        )
        return [
            here,
            *(f"From other machines: http://{bracketed(each)}:{port}" for each in others),
            f"It asks for a token: that in {orders} lets order, that in {looks} lets look.",
        ]


def folders(state: StateDir, proplets: Sequence[str]) -> dict[str, str]:
    """Settings that tell the dashboard where this machine keeps data and programs."""
    data = {name: str(state.proplet(name) / "data") for name in proplets}
    return {
        "ROOST_DASHBOARD_DEVICES": json.dumps(data),
        "ROOST_DASHBOARD_IMAGES": str(state.images),
    }


def open_door(said: str | None = None) -> Door | None:
    """Open the port for browsers; None if there shall be no dashboard.

    Args:
        said: a port, or `off`; None: as ROOST_DASHBOARD_PORT says, else 8080 or the next free one.

    Raises:
        UsageProblem: it is neither.
        NoBroker: the port that was said is taken.
    """
    wanted = said or os.environ.get(_PORT)
    if wanted == OFF:
        return None
    host = os.environ.get(_HOST, "127.0.0.1")
    if wanted is None:
        ports = range(_FIRST, _FIRST + _TRIES)
        found = next(filter(None, (_open(host, port) for port in ports)), None) or _open(host, 0)
    else:
        if not wanted.isdecimal() or int(wanted) > _MOST:
            raise UsageProblem(f"{wanted!r} is no port for the dashboard: give a number, or {OFF}")
        found = _open(host, int(wanted))
    if found is None:
        holder = holder_of(int(wanted or 0))
        taken = f"in use by {holder}" if holder else f"not to be had at {host}"
        raise NoBroker(
            f"port {wanted}, for the dashboard, is {taken}; leave --dashboard-port and {_PORT} out "
            f"to take a free one, or say {OFF}"
        )
    shown = bracketed(reached_here(host))
    return Door(found, f"http://{shown}:{found.getsockname()[1]}")


def _open(host: str, port: int) -> socket.socket | None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family)
    except OSError:
        return None
