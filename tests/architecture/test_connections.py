"""One function opens the connections to a site, so that no code path misses the proxy."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
OPENERS = re.compile(
    r"socket\.(create_connection|socket)|ssl\.get_server_certificate|asyncio\.open_connection"
    r"|.*\.(sock_connect|create_connection)|http\.client\.HTTPS?Connection"
    r"|urllib\.request\.(urlopen|urlretrieve|build_opener)|paho\.mqtt\.client\.Client"
    r"|httpx\.((Async)?Client|request|stream|get|head|post|put|patch|delete)"
)
ALLOWED = {
    "chassis/network/connector.py": {"socket.create_connection"},
    # These pass it a socket from the connector.
    "chassis/mqtt/ca_rotation.py": {"http.client.HTTPSConnection"},
    "site/device_enrollment.py": {"http.client.HTTPSConnection"},
    # These sockets send nothing over a network.
    "doctor/broker.py": {"socket.socket"},
    "site/ports.py": {"socket.socket"},
    "site/settings.py": {"socket.socket"},
    "streaming/command_runner.py": {"socket.socket"},
    # Connections between the site's own servers.
    "ios_bridge/adapters/mqtt_proxy.py": {"asyncio.open_connection"},
    "site/gateway/streams.py": {"asyncio.open_connection"},
    "site/accounts/cluster_access/node_api.py": {"http.client.HTTPConnection"},
    "doctor/cluster.py": {"ssl.get_server_certificate"},
    # Registries and webhooks are not part of a site, and httpx honours HTTPS_PROXY itself.
    "images/registry_client.py": {"httpx.Client"},
    "chassis/alerts/senders.py": {"httpx.post"},
    # It imitates a phone's browser.
    "ios_bridge/simulator/client.py": {"httpx.request", "paho.mqtt.client.Client"},
}


def find_openers(source: str) -> set[str]:
    """Return the qualified names of the calls in a module that can open a connection."""
    imports, calls = {}, []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            imports |= {alias.asname or alias.name: alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                imports[alias.asname or alias.name] = f"{node.module}.{alias.name}"
        elif isinstance(node, ast.Call) and all(word.arg != "fileno" for word in node.keywords):
            calls.append(ast.unparse(node.func).partition("."))
    names = (imports.get(first, first) + dot + rest for first, dot, rest in calls)
    return set(filter(OPENERS.fullmatch, names))


def test_only_the_connector_opens_connections_to_a_site() -> None:
    """NET-001."""
    actual = {
        file.relative_to(package).as_posix(): openers
        for package in (*ROOT.glob("*/src/roost"), *ROOT.glob("libs/*/src/roost"))
        for file in package.rglob("*.py")
        if re.search(r"socket|ssl|asyncio|http|urllib|paho", source := file.read_text("utf-8"))
        if (openers := find_openers(source))
    }
    assert actual == ALLOWED, "use roost.chassis.network.connector.open_connection"


@pytest.mark.parametrize(
    "source",
    [
        "import socket; socket.socket().connect(address)",
        "from socket import create_connection as dial; dial(address)",
        "import paho.mqtt.client as mqtt; mqtt.Client()",
        "import urllib.request; urllib.request.urlopen(url)",
    ],
)
def test_a_breach_is_detected(source: str) -> None:
    assert find_openers(source)
