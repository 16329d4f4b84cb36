"""Cross-origin access: CORS for the allowed web apps, and a refusal for all other origins."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from roost.protocol.phone.refusals import ORIGIN_NOT_ALLOWED
from starlette.datastructures import Headers
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

_POLICY_VIOLATION: Final = 1008


class OriginMiddleware:
    """ASGI middleware that checks the ``Origin`` of requests and WebSocket connections."""

    def __init__(self, app: ASGIApp, allowed: Sequence[str], url: str) -> None:
        """Wrap an application.

        Args:
            app: The wrapped application.
            allowed: The origins of web apps, as browsers send them.
            url: The bridge's URL, whose host a reverse proxy may not pass on.
        """
        self._allowed, self._own_host = allowed, _host(url)
        self._app = CORSMiddleware(
            app,
            allow_origins=allowed,
            allow_methods=("GET", "POST", "PUT", "DELETE"),
            allow_headers=("authorization", "range"),
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass on a request or connection, unless it comes from a page on another origin."""
        headers = Headers(scope=scope)
        origin = headers.get("origin")
        own_hosts = (self._own_host, _host(headers.get("host", "")))
        if origin is None or origin in self._allowed or _host(origin) in own_hosts:
            await self._app(scope, receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close", "code": _POLICY_VIOLATION})
        else:
            reason = f"the origin {origin:.256} is not allowed; add it to ROOST_PHONE_ORIGINS"
            refusal = ORIGIN_NOT_ALLOWED
            body = {"code": refusal.code, "name": refusal.name, "reason": reason}
            # Let an app read why its first request failed; otherwise it sees a network error.
            cors = {"access-control-allow-origin": "*"} if scope["path"] == "/invitation" else {}
            await JSONResponse(body, HTTPStatus.FORBIDDEN, cors)(scope, receive, send)


def _host(url: str) -> str:
    """Return the host and port of a URL or a ``Host`` header, without a default port."""
    host = url.split("://", 1)[-1].partition("/")[0].lower()
    return host.removesuffix(":443").removesuffix(":80")
