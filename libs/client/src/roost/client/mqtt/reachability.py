"""Checking whether a broker is reachable, and reporting that it is not."""

from roost.chassis.network.connector import open_connection
from roost.client.errors import NoBroker


def is_port_open(host: str, port: int, timeout_s: float = 0.5) -> bool:
    """Return whether a host accepts TCP connections on a port."""
    try:
        with open_connection((host, port), timeout_s):
            return True
    except OSError:
        return False


def make_no_broker_error(url: str, why: str) -> NoBroker:
    """Build a `NoBroker` error without revealing any password in the broker's URL."""
    if "@" not in url:
        return NoBroker(why)
    return NoBroker(
        "a broker URL must not contain a username or password: use mqtt://HOST:PORT, and set "
        "ROOST_USERNAME and ROOST_PASSWORD"
    )
