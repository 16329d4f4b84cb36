"""The HTTP server of the owner's page."""

import logging
import os
import socket

import uvicorn
from roost.cli.owner_page.access import LOOPBACK
from roost.client.errors import UsageError
from starlette.types import ASGIApp


def listen_on_loopback(port: int) -> socket.socket:
    """Listen on a port of the loopback address; 0 selects a free port.

    Raises:
        UsageError: If the port is not available.
    """
    try:
        return socket.create_server((LOOPBACK, port))
    except OSError as error:
        reason = os.strerror(error.errno or 0)
        raise UsageError(f"cannot listen on port {port}: {reason}; omit --port") from error


def serve(app: ASGIApp, listener: socket.socket) -> None:
    """Serve until the process is interrupted. Nothing is logged, because addresses are secret."""
    config = uvicorn.Config(
        app,
        http="h11",
        ws="none",
        lifespan="off",
        log_config=None,
        log_level="error",
        access_log=False,
        proxy_headers=False,
        server_header=False,
        timeout_graceful_shutdown=1,
    )
    _Server(config).run([listener])


class _Server(uvicorn.Server):
    """A server that abandons unfinished requests silently, such as a review that awaits a plan."""

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        logging.getLogger("uvicorn.error").setLevel(logging.CRITICAL)
        await super().shutdown(sockets)
