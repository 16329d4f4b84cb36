"""The choice of a route, and the errors that a proxy causes."""

import base64
import socket
import subprocess
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor

import pytest
from roost.chassis.network.connector import open_connection
from roost.chassis.network.errors import TunnelError
from roost.chassis.network.route import Proxy, TunnelRoute, normalize_public_url
from roost.chassis.settings import BrokerSettings

URL = "https://roost.example"


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_exempt"),
    [
        ("roost.example", "", False),
        ("roost.example", "*", True),
        ("roost.example", "localhost, Roost.Example", True),
        ("roost.example", ".example", True),
        ("roost.example", "*.example", True),
        ("roost.example", "oost.example,.,", False),
        ("roost.example", "roost.example:443", True),
        ("roost.example", "roost.example:80", False),
        ("10.1.2.3", "10.0.0.0/8", True),
        ("10.1.2.3", "2.3,::1,10.2.0.0/16", False),
        ("[fd00::1]", "fd00::/8", True),
        ("[fd00::1]", "[fd00::1]:443", True),
    ],
)
def test_no_proxy_exempts_domains_and_networks(host: str, no_proxy: str, is_exempt: bool) -> None:
    """NET-003."""
    route = TunnelRoute(f"https://{host}", {"https_proxy": "proxy:3128", "no_proxy": no_proxy})
    assert (route.find_proxy() is None) == is_exempt


@pytest.mark.parametrize("password", ["a%40b%2Fc%23%3A", "a@b/c#:"])
def test_a_password_may_be_percent_encoded_or_not(password: str) -> None:
    proxy = Proxy(f"http://ada:{password}@proxy:3128/")
    assert (proxy.address, proxy.credentials) == (("proxy", 3128), b"ada:a@b/c#:")
    assert proxy.secret_url == "http://ada:a%40b%2Fc%23:@proxy:3128"


@pytest.mark.parametrize(
    "url", ["socks5://a:hunter2@p:1", "https://a:hunter2@p", "http://a:hunter2", "a:hunter2@["]
)
def test_an_invalid_proxy_is_reported_without_its_password(url: str) -> None:
    with pytest.raises(TunnelError, match="HTTPS_PROXY") as caught:
        Proxy(url)
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


def test_a_public_url_is_an_https_origin() -> None:
    assert normalize_public_url("HTTPS://Bücher.example:443/") == "https://xn--bcher-kva.example"
    for url in ("http://a", "a", "https://a/b", "https://u@a", "https://a:0", "https://a'b"):
        with pytest.raises(ValueError, match="https://"):
            normalize_public_url(url)


def test_only_tls_with_a_tunnel_url_uses_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    """NET-001."""
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:9")
    monkeypatch.setenv("NO_PROXY", "")
    assert BrokerSettings(broker="mqtts://site", tunnel_url=URL).tunnel.find_proxy()
    assert BrokerSettings(broker="mqtts://site").tunnel is None
    assert BrokerSettings(broker="mqtt://site", tunnel_url=URL).tunnel is None
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        open_connection(server.getsockname(), 60) as connection,
    ):
        assert connection.getpeername() == server.getsockname()


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (b"HTTP/1.1 407 hunter2\r\n\r\n", "HTTP 407 .* Correct the user name and password"),
        (b"HTTP/1.1 407 No\r\nProxy-Authenticate: NTLM\r\n\r\n", "only basic authentication"),
        (b"HTTP/1.0 403 No\r\n\r\n", "HTTP 403 Forbidden. .* allow roost.example:443"),
        (b"HTTP/1.1 503 No\r\nX-Squid-Error: ERR_DNS_FAIL 0\r\n\r\n", "ERR_DNS_FAIL"),
        (b"HTTP/1.1 200 OK\r\n\r\n", "Check that the URL serves HTTPS"),
        (b"hunter2\r\n\r\n", "not HTTP"),
        pytest.param(b"x" * 20_000, "exceed 16384 bytes", id="endless"),
        (b"", "was closed"),
    ],
)
def test_a_refusal_names_the_proxy_but_not_its_password(response: bytes, expected: str) -> None:
    """NET-003."""
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        route = TunnelRoute(URL, {"HTTPS_PROXY": f"http://ada:hunter2@{address}"})
        attempt = pool.submit(open_connection, ("site", 8883), 60, route)
        with server.accept()[0] as client:
            request = client.recv(4096)
            client.sendall(response)
        with pytest.raises(TunnelError, match=f"the proxy {address}.*{expected}") as caught:
            attempt.result()
    assert request.startswith(b"CONNECT roost.example:443 HTTP/1.1\r\n")
    assert base64.b64encode(b"ada:hunter2") in request
    assert "hunter2" not in str(caught.value)


def test_a_tunnel_imports_nothing_that_is_too_large_for_the_idle_proplet() -> None:
    script = """
import sys
from roost.chassis.network import connector, route
assert "wsproto" not in sys.modules
from roost.chassis.network import handshake, relay
assert not {"asyncio", "pydantic", "structlog", "httpx"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", script], check=True)
