"""Sends each request on the public port to its destination."""

import asyncio
import ssl
from http import HTTPStatus
from typing import Final

import h11
from roost.chassis.logs import get_logger
from roost.chassis.network.route import TUNNEL_PATH
from roost.site.gateway.config import PHONE_PATH, GatewayConfig
from roost.site.gateway.forwarding import Exchange, rewrite_request
from roost.site.gateway.streams import SETUP_S, RefusalError, Stream, connect_to
from roost.site.gateway.tunnel import serve_tunnel

MAX_ENROLLMENTS: Final = 8
"""Half of the enrollment server's connections, which leaves the rest to direct devices."""


class Router:
    """The routes of the public URL. A request selects a destination, but never supplies one."""

    def __init__(self, config: GatewayConfig, max_web_requests: int) -> None:
        self._config, self._host = config, config.url.removeprefix("https://")
        self._brokers = {f"{TUNNEL_PATH}{address[1]}": address for address in config.brokers}
        self._enrollments = asyncio.Semaphore(MAX_ENROLLMENTS)
        self._web_requests = asyncio.Semaphore(max_web_requests)
        # The bridge runs on this machine, and its certificate is for other names.
        self._bridge_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._bridge_tls.check_hostname, self._bridge_tls.verify_mode = False, ssl.CERT_NONE

    async def serve(
        self, client: Stream, http: h11.Connection, request: h11.Request, peer: str
    ) -> None:
        """Serve a request whose head has been read.

        Raises:
            RefusalError: If it has no destination, or the destination is busy or unreachable.
        """
        path = request.target.decode("latin-1").partition("?")[0]
        if {b"content-length", b"transfer-encoding"} <= dict(request.headers).keys():
            raise RefusalError(HTTPStatus.BAD_REQUEST, "the request's length is ambiguous")
        if path in self._brokers:
            await serve_tunnel(client, request, "the broker", self._brokers[path])
        elif path == f"{TUNNEL_PATH}{self._config.enrollment[1]}":
            await self._enroll(client, request, peer)
        elif path.startswith(TUNNEL_PATH) or not path.startswith("/"):
            raise RefusalError(HTTPStatus.NOT_FOUND, "this is not one of the site's TLS ports")
        elif path == PHONE_PATH:
            location = ("Location", f"{PHONE_PATH}/")
            raise RefusalError(HTTPStatus.PERMANENT_REDIRECT, f"see {PHONE_PATH}/", location)
        elif self._web_requests.locked():
            raise RefusalError(HTTPStatus.SERVICE_UNAVAILABLE, "too many requests; try again later")
        else:
            async with self._web_requests:
                await self._forward(client, http, request)

    async def _enroll(self, client: Stream, request: h11.Request, peer: str) -> None:
        try:
            async with asyncio.timeout(SETUP_S):
                await self._enrollments.acquire()
        except TimeoutError:
            raise RefusalError(HTTPStatus.SERVICE_UNAVAILABLE, "too many enrollments") from None
        try:
            get_logger().info("gateway.enrollment_requested", peer=peer)
            async with asyncio.timeout(2 * SETUP_S):
                await serve_tunnel(client, request, "the join server", self._config.enrollment)
        finally:
            self._enrollments.release()

    async def _forward(self, client: Stream, http: h11.Connection, request: h11.Request) -> None:
        if request.target.startswith(f"{PHONE_PATH}/".encode()):
            name, address, tls = "the phone bridge", self._config.bridge, self._bridge_tls
            target, omitted = request.target[len(PHONE_PATH) :], b"cookie"  # the dashboard's login
        else:
            name, address, tls = "the dashboard", self._config.dashboard, None
            target, omitted = request.target, b"upgrade"
        if address is None:
            raise RefusalError(HTTPStatus.NOT_FOUND, f"{name} is not enabled on this site")
        async with connect_to(name, address, tls) as server:
            rewritten = rewrite_request(request, self._host, target, omit=[omitted])
            await Exchange(client, http, server).run(rewritten)
