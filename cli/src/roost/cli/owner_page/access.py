"""Access control for the owner's page, which shares its machine with tasks and other servers.

The command prints a link that works once, and the browser exchanges it for a session cookie. The
browser's history therefore holds only a used link. Browsers send a cookie to every port of a host,
so the cookie is limited to a random path, which other servers on the machine do not know.
"""

import hmac
import secrets
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from roost.cli.owner_page.rendering import STYLE_HASH, render_message
from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

LOOPBACK: Final = "127.0.0.1"
MAX_BODY_BYTES: Final = 16_384
_HEADERS: Final = {
    "Content-Security-Policy": f"default-src 'none'; style-src '{STYLE_HASH}'; "
    "form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
    # With `no-referrer`, browsers would send `Origin: null` with the page's own forms.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}


class Session:
    """The secrets of one run of the page, which exist only in memory.

    Attributes:
        host: The only accepted `Host` header.
        root: The random path below which the page is served, without a final slash.
        link: The address that admits the first browser that opens it.
    """

    def __init__(self, port: int, on_opened: Callable[[], object] = lambda: None) -> None:
        name = secrets.token_hex(12)
        self.host, self.root = f"{LOOPBACK}:{port}", f"/{name}"
        self._code: str | None = secrets.token_hex(16)
        self.link = f"http://{self.host}{self.root}/?code={self._code}"
        # Any local server can set cookies for this host, but not one whose name it does not know.
        self._cookie_name, self._token = f"roost-{name}", secrets.token_hex(32)
        self._on_opened = on_opened

    def has_token(self, request: Request) -> bool:
        """Return whether a request comes from the browser that opened the link."""
        return _is_equal(request.cookies.get(self._cookie_name, ""), self._token)

    def redeem(self, code: str) -> Response | None:
        """Exchange the link's code for the session cookie; return None if it is wrong or used."""
        if self._code is None or not _is_equal(code, self._code):
            return None
        self._code = None
        self._on_opened()
        # After a redirect from a link on another site, the browser would withhold a strict cookie.
        response = render_message("Opening the page", "This takes only a moment.", HTTPStatus.OK)
        response.headers["Refresh"] = f"0; url={self.root}/"
        response.set_cookie(
            self._cookie_name, self._token, path=f"{self.root}/", httponly=True, samesite="strict"
        )
        return response


class AccessGuard:
    """ASGI middleware that admits only the owner's browser, and adds the security headers."""

    def __init__(self, app: ASGIApp, session: Session) -> None:
        self._app, self._session = app, session

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass an HTTP request to the page, or respond to it here."""
        if scope["type"] != "http":
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(_HEADERS)
            await send(message)

        response = self._intercept(Request(scope))
        await (response or self._app)(scope, receive, send_with_headers)

    def _intercept(self, request: Request) -> Response | None:
        """Return the response to a request that must not reach the page; None for any other."""
        session, headers, is_read = self._session, request.headers, request.method == "GET"
        if headers.get("host") != session.host:
            advice = f"Open this page at {session.host}. An SSH tunnel must use the same port."
            return render_message("Wrong address", advice, HTTPStatus.MISDIRECTED_REQUEST)
        origin = f"http://{session.host}"
        if headers.get("origin", origin if is_read else None) != origin:
            advice = "This request came from another page, so nothing was changed."
            return render_message("Request refused", advice, HTTPStatus.FORBIDDEN)
        if not session.has_token(request):
            advice = (
                "The link works once, in one browser. For a new link, stop `roost device page` "
                "with Ctrl-C and run it again. If the command reports that the page was opened, "
                "but you did not open it, stop it now and check the history."
            )
            opened = session.redeem(request.query_params.get("code", "")) if is_read else None
            return opened or render_message("This page is locked", advice, HTTPStatus.FORBIDDEN)
        length = headers.get("content-length", "0")
        if "transfer-encoding" in headers or not length.isdecimal() or int(length) > MAX_BODY_BYTES:
            advice = "Nothing was changed. Go back, and shorten the note."
            return render_message("Form too large", advice, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        return None


def _is_equal(given: str, secret: str) -> bool:
    return hmac.compare_digest(given.encode(errors="replace"), secret.encode())
