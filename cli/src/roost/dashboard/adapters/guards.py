"""Who is answered: browsers that show this very site, and programs that call it by its name.

A page of another site can make a browser send requests here, and a name of another site can be made
to lead here. Both would act with the rights of whoever sits before the browser.
"""

from collections.abc import Collection
from http import HTTPStatus
from typing import Final

from roost.dashboard.adapters.problems import problem
from starlette.datastructures import Headers, MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send

_SAFE: Final = ("GET", "HEAD")
ALWAYS: Final = {
    "Content-Security-Policy": "default-src 'self'; img-src 'self' data:; "
    "style-src 'self' 'unsafe-inline'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
}
"""No other site shows the page in a frame, where clicks would order things."""
LOOPBACK: Final = ("localhost", "127.0.0.1", "[::1]")


class OwnSiteOnly:
    """Refuses what comes from pages of other sites, or under a name that is not ours."""

    def __init__(self, app: ASGIApp, names: Collection[str] | None) -> None:
        """Guard an application.

        Args:
            app: What answers.
            names: What it may be called, as `host:port`; None: anything, since who comes under
                another name has no token there.
        """
        self._app, self._names = app, None if names is None else frozenset(names)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer, or say why not."""
        wrong = self._wrong(scope) if scope["type"] == "http" else None
        answer = self._app if wrong is None else problem(*wrong)

        async def say(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in ALWAYS.items():
                    headers.setdefault(name, value)  # the page has a stricter policy
            await send(message)

        await answer(scope, receive, say)

    def _wrong(self, scope: Scope) -> tuple[HTTPStatus, str] | None:
        headers = Headers(scope=scope)
        host = headers.get("host", "").lower()
        if self._names is not None and host not in self._names:
            said = f"this is not {host or 'a host without a name'}: call it {min(self._names)}"
            return HTTPStatus.FORBIDDEN, said
        origin = headers.get("origin")
        is_own = origin is None or origin.partition("://")[2].lower() == host
        if not is_own or (headers.get("sec-fetch-site") == "cross-site" and _asks_data(scope)):
            return HTTPStatus.FORBIDDEN, "requests from pages of other sites are refused"
        return None


def _asks_data(scope: Scope) -> bool:
    """Whether it is more than a link to the page that somebody follows."""
    return scope["method"] not in _SAFE or scope["path"].startswith("/api/")
