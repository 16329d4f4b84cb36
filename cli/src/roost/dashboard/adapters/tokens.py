"""Who may read, and who may order, where others than this machine's users can reach the dashboard.

There are two tokens, made once and kept in files of the state folder. Programs send one as
`Authorization: Bearer`, browsers exchange it for a cookie. A query never has one: it would stay in
histories and logs.
"""

import hashlib
import hmac
import re
import secrets
from dataclasses import dataclass
from enum import IntEnum
from http import HTTPStatus
from http.cookies import CookieError, SimpleCookie
from pathlib import Path
from typing import Annotated, Final, Literal

from fastapi import APIRouter, Body, HTTPException, Request, Response
from pydantic import BaseModel, Field
from roost.chassis.files import write_whole
from roost.dashboard.adapters.problems import problem
from starlette.datastructures import Headers
from starlette.types import ASGIApp, Receive, Scope, Send

COOKIE: Final = "roost"
SESSION: Final = "/api/v1/session"
_KEPT_S: Final = 30 * 86_400
_SAFE: Final = ("GET", "HEAD")
_FILES: Final = ("viewer-token", "operator-token")
_BEARER: Final = "bearer "
_ROLE: Final = "roost.role"
_ASKS_MODEL: Final = re.compile(r"/api/v1/models/[^/]+/versions/[^/]+/predict")
_ASKS_DEVICE: Final = re.compile(r"/api/v1/tasks/[^/]+/output")


class Role(IntEnum):
    """What a token allows."""

    VIEWER = 1
    OPERATOR = 2


@dataclass(frozen=True)
class Tokens:
    """The tokens of one dashboard.

    Attributes:
        viewer: Lets read.
        operator: Lets read and order.
    """

    viewer: str
    operator: str

    @classmethod
    def of(cls, folder: Path) -> "Tokens":
        """Read the tokens of a state folder, or make them."""
        found = []
        for name in _FILES:
            file = folder / name
            if not file.exists():
                write_whole(file, f"{secrets.token_urlsafe(32)}\n".encode(), mode=0o600)
            found.append(file.read_text().strip())
        return cls(*found)

    def role(self, token: str) -> Role | None:
        """Return what a token allows; None: nothing."""
        return self.role_by_cookie(cookie_of(token))

    def role_by_cookie(self, value: str) -> Role | None:
        """Return what a browser's cookie allows; None: nothing."""
        for role, known in ((Role.OPERATOR, self.operator), (Role.VIEWER, self.viewer)):
            if hmac.compare_digest(value.encode(), cookie_of(known).encode()):
                return role
        return None


def cookie_of(token: str) -> str:
    """Return what a browser keeps instead of a token: who finds that cannot tell the token."""
    return hashlib.sha256(f"roost cookie {token}".encode()).hexdigest()


class WithTokenOnly:
    """Lets nobody read or order without a token; the page itself holds nothing secret."""

    def __init__(self, app: ASGIApp, tokens: Tokens) -> None:
        """Guard an application."""
        self._app, self._tokens = app, tokens

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer, or say what is missing."""
        answer = self._app
        path = scope.get("path", "")
        if (
            scope["type"] == "http"
            and path.startswith("/api/")
            and (scope["method"], path) != ("POST", SESSION)
        ):
            role = scope[_ROLE] = self._role(Headers(scope=scope))
            if role is None:
                answer = problem(
                    HTTPStatus.UNAUTHORIZED,
                    "this needs a token: the dashboard's state folder has a viewer-token and an "
                    "operator-token",
                    {"WWW-Authenticate": "Bearer"},
                )
            elif role is Role.VIEWER and _is_order(scope["method"], path):
                answer = problem(HTTPStatus.FORBIDDEN, "this token may read, not order")
        await answer(scope, receive, send)

    def _role(self, headers: Headers) -> Role | None:
        said = headers.get("authorization", "")
        if said:
            is_bearer = said[: len(_BEARER)].lower() == _BEARER
            return self._tokens.role(said[len(_BEARER) :].strip()) if is_bearer else None
        try:
            cookies = SimpleCookie(headers.get("cookie", ""))
        except CookieError:
            return None
        return self._tokens.role_by_cookie(cookies[COOKIE].value) if COOKIE in cookies else None


def _is_order(method: str, path: str) -> bool:
    """Tell whether a request has a service or a device do something.

    Asking a model does not, though it has a body; taking an output has its device send it again.
    """
    if method in _SAFE:
        return _ASKS_DEVICE.match(path) is not None
    return _ASKS_MODEL.fullmatch(path) is None


class Session(BaseModel):
    """What a browser logs in with."""

    token: str = Field(max_length=200)


class Allowed(BaseModel):
    """What somebody may do."""

    role: Literal["operator", "viewer"]
    may_order: bool

    @classmethod
    def of(cls, role: Role) -> "Allowed":
        """Return what a role may do."""
        may_order = role is Role.OPERATOR
        return cls(role="operator" if may_order else "viewer", may_order=may_order)


router = APIRouter(tags=["Log in"])


@router.get("/session", summary="What this token may do")
def _session(request: Request) -> Allowed:
    """On a loopback address everybody is an operator."""
    return Allowed.of(request.scope.get(_ROLE, Role.OPERATOR))


@router.post("/session", summary="Exchange a token for a cookie")
def _log_in(request: Request, response: Response, session: Annotated[Session, Body()]) -> Allowed:
    """For browsers. On a loopback address nobody needs it."""
    tokens: Tokens | None = request.app.state.tokens
    if tokens is None:
        return Allowed.of(Role.OPERATOR)
    role = tokens.role(session.token.strip())
    if role is None:
        raise HTTPException(HTTPStatus.UNAUTHORIZED, "there is no such token")
    token = tokens.operator if role is Role.OPERATOR else tokens.viewer
    is_secure = request.url.scheme == "https"
    response.set_cookie(
        COOKIE, cookie_of(token), _KEPT_S, httponly=True, samesite="strict", secure=is_secure
    )
    return Allowed.of(role)
