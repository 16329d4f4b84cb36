"""Protection against cross-site request forgery and DNS rebinding.

Another site's page can make a browser send requests here, and another site's host name can be made
to resolve here. Either would act with the permissions of the browser's user.
"""

from collections.abc import Collection
from http import HTTPStatus
from typing import Final

from roost.dashboard.adapters.problem_details import problem_response
from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

_SAFE_METHODS: Final = ("GET", "HEAD")
SECURITY_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'self'; img-src 'self' data:; "
    "style-src 'self' 'unsafe-inline'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
}
"""Security headers for every response. They forbid framing, which prevents clickjacking."""


class SameOriginMiddleware:
    """Middleware that rejects cross-site requests and unknown Host headers."""

    def __init__(self, app: ASGIApp, names: Collection[str] | None) -> None:
        """Wrap an application.

        Args:
            app: The application to protect.
            names: The allowed Host headers, as `host:port`. None allows any, which is safe with
                token authentication because a browser has no cookie for another host name.
        """
        self._app, self._names = app, None if names is None else frozenset(names)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward or reject a request, and add the security headers to the response."""
        rejection = self._rejection(scope) if scope["type"] == "http" else None
        handler = self._app if rejection is None else problem_response(*rejection)

        async def say(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in SECURITY_HEADERS.items():
                    headers.setdefault(name, value)  # The page sets a stricter policy.
            await send(message)

        await handler(scope, receive, say)

    def _rejection(self, scope: Scope) -> tuple[HTTPStatus, str] | None:
        headers = Headers(scope=scope)
        host = headers.get("host", "").lower()
        if self._names is not None and host not in self._names:
            detail = f"invalid Host header {host or '(empty)'}; use {min(self._names)}"
            return HTTPStatus.FORBIDDEN, detail
        origin = headers.get("origin")
        is_same_origin = origin is None or origin.partition("://")[2].lower() == host
        if self._names is None:  # A reverse proxy may have replaced the Host header.
            site = headers.get("sec-fetch-site")
            is_same_origin |= site == "same-origin" if site else not _is_api_or_write(scope)
        if not is_same_origin or (
            headers.get("sec-fetch-site") == "cross-site" and _is_api_or_write(scope)
        ):
            return HTTPStatus.FORBIDDEN, "cross-site requests are not allowed"
        return None


def _is_api_or_write(scope: Scope) -> bool:
    """Return whether an HTTP request is an API call or a write, rather than a plain page load."""
    return scope["method"] not in _SAFE_METHODS or scope["path"].startswith("/api/")
