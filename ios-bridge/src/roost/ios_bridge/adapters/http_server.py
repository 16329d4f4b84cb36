"""The bridge's HTTP server, which runs in a background thread."""

import asyncio
import socket
import ssl
from pathlib import Path
from typing import Final

import uvicorn
from roost.chassis.errors import ChassisError
from roost.chassis.http_server import ServerThread, listen
from roost.chassis.logs import get_logger
from roost.ios_bridge.adapters.private_network import PrivateNetworkMiddleware, is_public
from roost.ios_bridge.core.packet_filter import MAX_PACKET
from roost.ios_bridge.settings import BridgeSettings
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

_CLOSE_S: Final = 2
_SHUTDOWN_MARGIN_S: Final = 2.0
REQUEST_HEAD_TIMEOUT_S: Final = 10.0
"""Timeout in seconds for receiving the head of a request."""
_MAX_FRAME_BYTES: Final = 2 * MAX_PACKET


def bind(settings: BridgeSettings) -> socket.socket:
    """Bind and return the socket on which phones reach the bridge.

    Raises:
        ChassisError: If the address cannot be bound, or is public and there is no certificate.
    """
    listener = listen("phones", settings.phone_host, settings.phone_port, "ROOST_PHONE_PORT")
    if settings.certificate is None and is_public(listener.getsockname()[0]):
        listener.close()
        raise ChassisError(
            f"{settings.phone_host} is a public address, but plain HTTP is allowed only on private "
            "networks; set ROOST_PHONE_CERT_FILE and ROOST_PHONE_KEY_FILE, or change "
            "ROOST_PHONE_HOST"
        )
    return listener


def bind_ca_setup(settings: BridgeSettings) -> socket.socket:
    """Bind and return the socket on which phones download the CA certificate.

    Raises:
        ChassisError: If the address cannot be bound.
    """
    port = settings.phone_trust_port
    return listen("phones", settings.phone_host, port, "ROOST_PHONE_TRUST_PORT")


class RequestTimeoutProtocol(H11Protocol):
    """An HTTP protocol that disconnects if no request arrives in ``REQUEST_HEAD_TIMEOUT_S``.

    Otherwise, unauthenticated clients could hold any number of connections open. It uses h11 even
    if other parsers are installed, because h11 limits the request head to 64 KiB.
    """

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Start the timeout within which a new connection must send its first HTTP request."""
        super().connection_made(transport)
        self._await_request()

    def on_response_complete(self) -> None:
        """Start the timeout within which an open connection must send its next HTTP request."""
        super().on_response_complete()
        self._await_request()

    def _await_request(self) -> None:
        self.loop.call_later(REQUEST_HEAD_TIMEOUT_S, self._end_if_idle, self.cycle)

    def _end_if_idle(self, last: object) -> None:
        if self.transport.is_closing():
            return
        is_mine = self.transport.get_protocol() is self  # a WebSocket upgrade replaces it
        is_idle = self.cycle is None or self.cycle.response_complete
        if is_mine and is_idle and self.cycle is last:
            self.transport.close()


class WebServer(ServerThread):
    """A server thread that serves an ASGI application to phones."""

    def __init__(
        self, application: ASGIApp, listening: socket.socket, tls: tuple[Path, Path] | None = None
    ) -> None:
        """Configure the server. Without TLS, it serves private networks only.

        Args:
            application: ASGI application to serve.
            listening: Listening socket.
            tls: Paths of the certificate and its key, or None for plain HTTP.
        """
        certificate, key = tls or (None, None)
        config = uvicorn.Config(
            application if tls else PrivateNetworkMiddleware(application),
            http=RequestTimeoutProtocol,
            ws="wsproto",
            lifespan="off",
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            ssl_certfile=certificate,
            ssl_keyfile=key,
            timeout_graceful_shutdown=_CLOSE_S,
            ws_per_message_deflate=False,
            # MQTT has its own pings, and paho's reply to a WebSocket ping breaks the connection.
            ws_ping_interval=None,
            # Limit the frame size, since clients send frames before they authenticate.
            ws_max_size=_MAX_FRAME_BYTES,
        )
        super().__init__(uvicorn.Server(config), listening, _CLOSE_S + _SHUTDOWN_MARGIN_S)
        self._config, self._tls = config, tls
        self._loaded_pem: bytes | None = None

    def reload_certificate(self) -> None:
        """Serve a renewed certificate to new connections, once its key is in place too."""
        context = getattr(self._config, "ssl", None)  # uvicorn sets it when it starts.
        if self._tls is None or context is None:
            return
        try:
            if (pem := self._tls[0].read_bytes()) != self._loaded_pem:
                # A failed attempt would leave the serving context without a usable key.
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(*self._tls, password="")
                context.load_cert_chain(*self._tls)
                self._loaded_pem = pem
        except OSError as error:
            get_logger().warning("certificate.unusable", file=str(self._tls[0]), why=str(error))

    @property
    def port(self) -> int:
        """The port on which the server listens."""
        port: int = self._socket.getsockname()[1]
        return port
