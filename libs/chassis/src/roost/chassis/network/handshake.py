"""The steps that open a tunnel: the proxy's CONNECT, the outer TLS and the WebSocket upgrade."""

import base64
import re
import socket
import ssl
import time
from http import HTTPStatus
from typing import Final

from roost.chassis.network.errors import TunnelError
from roost.chassis.network.route import TUNNEL_PATH, Proxy, TunnelRoute, format_address
from wsproto import ConnectionType, WSConnection
from wsproto.events import Request
from wsproto.utilities import RemoteProtocolError

_MAX_HEAD_BYTES: Final = 16_384
_STATUS_NAMES: Final = {status.value: status.phrase for status in HTTPStatus}
_CHECK_SERVER: Final = "Run `roost doctor` on the server, and check its --public-url"


def open_websocket(
    plain: socket.socket, route: TunnelRoute, port: int, timeout_s: float
) -> tuple[ssl.SSLSocket, WSConnection]:
    """Turn a connection to the proxy or the public URL into a WebSocket to a site's port.

    Raises:
        TunnelError: If a step fails or takes longer than `timeout_s`.
    """
    proxy = route.find_proxy()
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if proxy is not None:
        _request_connect(plain, proxy, format_address(*route.address), timeout_s)
    # The pinned TLS inside the WebSocket authenticates the site, and no secret is sent outside it.
    # The outer certificate may be that of a reverse proxy or of a proxy that inspects TLS.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    target = f"{route.url} through {proxy}" if proxy else route.url
    websocket, remote = WSConnection(ConnectionType.CLIENT), None
    request = Request(
        route.url.removeprefix("https://"),
        f"{TUNNEL_PATH}{port}",
        extra_headers=[(b"User-Agent", b"roost")],
    )
    try:
        remote = context.wrap_socket(plain, server_hostname=route.address[0])
        remote.sendall(websocket.send(request))
        status, head = _read_response(remote, timeout_s)
        if status == HTTPStatus.SWITCHING_PROTOCOLS:
            websocket.receive_data(head)
            return remote, websocket
    except (OSError, RemoteProtocolError) as error:
        if remote is not None:
            remote.close()
        reason = error if isinstance(error, OSError) else "invalid handshake"
        remedy = f"Check that the URL serves HTTPS and that no firewall blocks it. {_CHECK_SERVER}"
        raise TunnelError(f"cannot open a WebSocket to {target}: {reason}", remedy) from error
    remote.close()
    raise TunnelError(
        f"the WebSocket to {target} was refused with {_describe(status, head)}",
        _upgrade_remedy(status, route, port),
    )


def _request_connect(
    connection: socket.socket, proxy: Proxy, target: str, timeout_s: float
) -> None:
    lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}", "User-Agent: roost"]
    if proxy.credentials:
        lines.append(f"Proxy-Authorization: Basic {base64.b64encode(proxy.credentials).decode()}")
    try:
        connection.sendall("\r\n".join([*lines, "", ""]).encode())
        status, head = _read_response(connection, timeout_s)
    except OSError as error:
        raise TunnelError(
            f"{proxy} did not connect to {target}: {error}",
            "Check that HTTPS_PROXY names an HTTP proxy, and that the proxy can reach the site",
        ) from error
    if HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
        return
    if status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        remedy = _login_remedy(proxy, head)
    elif status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        remedy = f"The proxy cannot reach the site. {_CHECK_SERVER}"
    else:
        remedy = f"Ask the network's administrator to allow {target}"
    raise TunnelError(f"{proxy} refused to connect to {target}: {_describe(status, head)}", remedy)


def _login_remedy(proxy: Proxy, head: bytes) -> str:
    offered = b" ".join(re.findall(rb"\nproxy-authenticate:(.*)", head.lower()))
    if offered and b"basic" not in offered:
        return (
            "Roost supports only basic authentication, which this proxy does not offer: ask its "
            "administrator to exempt the site, or use a local relay such as Px"
        )
    if proxy.credentials:
        return "Correct the user name and password in HTTPS_PROXY"
    return f"Set HTTPS_PROXY to http://USER:PASSWORD@{format_address(*proxy.address)}"


def _upgrade_remedy(status: int, route: TunnelRoute, port: int) -> str:
    proxy = route.find_proxy()
    if status == HTTPStatus.UPGRADE_REQUIRED:
        return (
            "A proxy removed the Upgrade header: allow WebSockets in any proxy that inspects TLS "
            "(Squid: http_upgrade_request_protocols) and in the site's reverse proxy"
        )
    if status == HTTPStatus.NOT_FOUND:
        return f"Check that this is the site's public URL, and that {port} is one of its TLS ports"
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        inspection = ", or a proxy that inspects TLS distrusts its certificate" if proxy else ""
        return f"The site is down or overloaded{inspection}. {_CHECK_SERVER}"
    if proxy is not None:
        return f"Ask the network's administrator to allow WebSockets to {route.url}"
    return f"The site's reverse proxy must forward {TUNNEL_PATH} to Roost, without a login"


def _read_response(connection: socket.socket, timeout_s: float) -> tuple[int, bytes]:
    """Return the status and head of an HTTP response, without consuming what follows it."""
    head, deadline = bytearray(), time.monotonic() + timeout_s
    while not head.endswith((b"\n\r\n", b"\n\n")):
        if time.monotonic() > deadline:
            raise TimeoutError("timed out")
        if len(head) >= _MAX_HEAD_BYTES:
            raise OSError(f"the response headers exceed {_MAX_HEAD_BYTES} bytes")
        if not (byte := connection.recv(1)):
            raise ConnectionError("the connection was closed")
        head += byte
    status = re.match(rb"HTTP/1\.[01] (\d{3})\s", head)
    if status is None:
        raise OSError("the response is not HTTP")
    return int(status[1]), bytes(head)


def _describe(status: int, head: bytes) -> str:
    """Describe a refusal without the peer's free text, which could repeat the credentials."""
    code = re.search(rb"\n(?i:x-squid-error): (ERR_[A-Z_]{1,40})", head)
    text = f"HTTP {status} {_STATUS_NAMES.get(status, '')}".strip()
    return f"{text} ({code[1].decode()})" if code else text
