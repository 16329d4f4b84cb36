"""The HTTP server, which runs in a thread alongside the service's core."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from ipaddress import ip_address
from typing import Final

import uvicorn
from roost.chassis.http_server import ServerThread, listen
from roost.dashboard.settings import DashboardSettings
from starlette.types import ASGIApp, Receive, Scope, Send

_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "[::1]")
_GRACE_S: Final = 0.5
"""The time that requests get to finish at shutdown. Event streams never finish."""
_SHUTDOWN_TIMEOUT_S: Final = 2
_JOIN_MARGIN_S: Final = 1.0
_DEFAULT_HTTP_PORT: Final = 80
"""The default HTTP port, which browsers omit from the Host header."""


def open_socket(settings: DashboardSettings) -> socket.socket:
    """Return the dashboard's listening socket, either inherited or newly bound.

    Raises:
        ChassisError: If the address cannot be bound.
    """
    if settings.dashboard_socket is not None:
        return socket.socket(fileno=settings.dashboard_socket)
    host, port = settings.dashboard_host, settings.dashboard_port
    return listen("browsers", host, port, "ROOST_DASHBOARD_PORT")


def open_public_socket(settings: DashboardSettings) -> socket.socket | None:
    """Return the inherited socket for requests to the site's public URL, if there is one."""
    if settings.dashboard_public_socket is None:
        return None
    public = socket.socket(fileno=settings.dashboard_public_socket)
    public.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return public


def restrict_to_socket(app: ASGIApp, listening: socket.socket, *, otherwise: ASGIApp) -> ASGIApp:
    """Serve `app` only on one socket. Nothing that a client sends affects the choice."""
    address = listening.getsockname()[:2]

    async def dispatch(scope: Scope, receive: Receive, send: Send) -> None:
        await (app if scope.get("server") == address else otherwise)(scope, receive, send)

    return dispatch


def build_on_first_request(build: Callable[[], ASGIApp]) -> ASGIApp:
    """Return an application that calls `build` when its first request arrives."""
    get_app = cache(build)

    async def dispatch(scope: Scope, receive: Receive, send: Send) -> None:
        await get_app()(scope, receive, send)

    return dispatch


def is_loopback(listening: socket.socket) -> bool:
    """Return whether a socket is bound to a loopback address."""
    return ip_address(listening.getsockname()[0].partition("%")[0]).is_loopback


def allowed_hosts(listening: socket.socket) -> set[str]:
    """Return the Host header values that browsers use for a loopback socket."""
    host, port = listening.getsockname()[:2]
    own = f"[{host}]" if ":" in host else host
    hosts = (own, *_LOOPBACK_HOSTS)
    return {f"{host}:{port}" for host in hosts} | (
        set(hosts) if port == _DEFAULT_HTTP_PORT else set()
    )


class _Server(uvicorn.Server):
    def __init__(
        self, config: uvicorn.Config, prepare: Callable[[], object], others: list[socket.socket]
    ) -> None:
        super().__init__(config)
        self._prepare, self._others = prepare, others

    def run(self, sockets: list[socket.socket] | None = None) -> None:
        self._prepare()
        if not self.should_exit:
            super().run([*(sockets or ()), *self._others])

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        asyncio.get_running_loop().call_later(_GRACE_S, self._abort_requests)
        await super().shutdown(sockets)

    def _abort_requests(self) -> None:
        """End the open responses. Uvicorn logs an error for any whose connection is still open."""
        for connection in self.server_state.connections:
            connection.transport.abort()
        for task in self.server_state.tasks:
            task.cancel()


def _ignore_cancellation(app: ASGIApp) -> ASGIApp:
    """Wrap an application, so that Uvicorn logs no traceback for a request ended by shutdown."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        with suppress(asyncio.CancelledError):
            await app(scope, receive, send)

    return serve


class WebServer(ServerThread):
    """A thread that serves an ASGI application."""

    def __init__(
        self,
        application: ASGIApp,
        listening: socket.socket,
        prepare: Callable[[], object],
        public: socket.socket | None = None,
    ) -> None:
        """Create the server without starting it.

        Args:
            application: The application to serve.
            listening: The listening socket. Connections queue on it until the server is ready.
            prepare: Blocks until the application can respond correctly.
            public: A second listening socket, or None.
        """
        config = uvicorn.Config(
            _ignore_cancellation(application),
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            timeout_graceful_shutdown=_SHUTDOWN_TIMEOUT_S,
        )
        server = _Server(config, prepare, [public] if public else [])
        super().__init__(server, listening, _SHUTDOWN_TIMEOUT_S + _JOIN_MARGIN_S)
