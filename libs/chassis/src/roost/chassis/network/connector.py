"""The one function that opens the connections of devices, the command and the SDK."""

import atexit
import socket
import threading
import time
from typing import TYPE_CHECKING, Final

from roost.chassis.network.errors import TunnelError

if TYPE_CHECKING:
    from roost.chassis.network.route import TunnelRoute

_MIN_TUNNEL_TIMEOUT_S: Final = 15.0
"""Callers choose timeouts for one TCP handshake, but a proxy also resolves, connects and scans."""
_FLUSH_S: Final = 2.0
_RELAY_THREAD: Final = "roost-tunnel"


def open_connection(
    address: tuple[str, int], timeout_s: float, tunnel: "TunnelRoute | None" = None
) -> socket.socket:
    """Connect to one of a site's ports.

    Args:
        address: The host and port.
        timeout_s: The timeout for connecting, and of the returned socket.
        tunnel: The route to the site's public URL, or None to connect directly and ignore any
            proxy. A tunnel authenticates nobody, so the caller must use TLS inside it.

    Raises:
        TunnelError: If the proxy or the public URL is unreachable or refuses the tunnel.
        OSError: If a direct connection fails.
    """
    if tunnel is None:
        return socket.create_connection(address, timeout=timeout_s)
    from roost.chassis.network import handshake, relay  # noqa: PLC0415 - only tunnels need wsproto

    proxy, setup_s = tunnel.find_proxy(), max(timeout_s, _MIN_TUNNEL_TIMEOUT_S)
    try:
        plain = socket.create_connection((proxy or tunnel).address, timeout=setup_s)
    except OSError as error:
        remedy = (
            "Check HTTPS_PROXY, or add the site to NO_PROXY if it needs no proxy"
            if proxy
            else "If this network requires a proxy, set HTTPS_PROXY and check NO_PROXY; otherwise "
            "check that `roost up --public-url` is running there"
        )
        why = f"cannot reach {proxy or tunnel.url}: {error.strerror or error}"
        raise TunnelError(why, remedy) from error
    with plain:  # On success, the TLS socket has taken over the descriptor.
        remote, websocket = handshake.open_websocket(plain, tunnel, address[1], setup_s)
    # Python's TLS and paho's event loop both need a real socket.
    connection, local = socket.socketpair()
    connection.settimeout(timeout_s)
    run = relay.Relay(local, remote, websocket).run
    threading.Thread(target=run, name=_RELAY_THREAD, daemon=True).start()
    return connection


@atexit.register
def flush_tunnels() -> None:
    """Wait briefly for closed tunnels to deliver their last bytes. Call this before an exec.

    If a DISCONNECT packet were lost, the broker would publish the client's last will.
    """
    deadline = time.monotonic() + _FLUSH_S
    for thread in threading.enumerate():
        if thread.name == _RELAY_THREAD and thread.is_alive():
            thread.join(max(0.0, deadline - time.monotonic()))
