"""Token authentication and roles for the REST API.

Programs send a token as `Authorization: Bearer`, and browsers exchange one for a cookie. Tokens are
never accepted in a query string, where they would end up in histories and logs. On a loopback
address a token is optional, but an invalid one is rejected.
"""

import re
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from http.cookies import CookieError, SimpleCookie
from typing import Annotated, Final, Literal

from fastapi import APIRouter, Body, HTTPException, Request, Response
from pydantic import BaseModel, Field
from roost.client.shared_connection import acting_for
from roost.dashboard.adapters.credentials import VIEWER, Caller, Credentials
from roost.dashboard.adapters.logins import LIFETIME_S, Login, LoginRegistry
from roost.dashboard.adapters.problem_details import problem_response
from roost.wire.requester import RequesterRole
from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

COOKIE: Final = "roost"
SESSION: Final = "/api/v1/session"
_SAFE_METHODS: Final = ("GET", "HEAD")
_BEARER: Final = "bearer "
_CALLER: Final = "roost.caller"
_LOGIN: Final = "roost.login"
_PREDICT_PATH: Final = re.compile(r"/api/v1/models/[^/]+/versions/[^/]+/predict")
_TASK_OUTPUT_PATH: Final = re.compile(r"/api/v1/tasks/[^/]+/(output|logs)")
_ADMINISTRATOR_PATH: Final = re.compile(
    r"/api/v1/(invitations|data|samples|proplets|rollouts)(/.*)?", re.DOTALL
)
"""Routes that manage devices or replace their data. The services enforce the other limits."""


class TokenAuthMiddleware:
    """Middleware that authenticates API requests and checks their role. The page is public."""

    def __init__(
        self, app: ASGIApp, credentials: Credentials, logins: LoginRegistry, *, is_required: bool
    ) -> None:
        """Wrap an application. Unless `is_required`, callers without any token may do all."""
        self._app, self._credentials, self._is_required = app, credentials, is_required
        self._logins = logins

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward an authorized request, or respond with 401 or 403."""
        path = scope.get("path", "")
        is_api = scope["type"] == "http" and path.startswith("/api/")
        if not is_api or (path == SESSION and scope["method"] in ("POST", "DELETE")):
            await self._app(scope, receive, send)
            return
        headers = Headers(scope=scope)
        if headers.get("authorization"):
            login, caller = None, authenticate_bearer(self._credentials, headers)
        else:
            login = _find_login(self._credentials, self._logins, headers)
            caller = None if login is None else login.caller
        scope[_CALLER], scope[_LOGIN] = caller, login
        if caller is None:
            with acting_for(None):  # The context may derive from an earlier request's.
                await self._route_unknown_caller(headers)(scope, receive, send)
        elif (reason := _find_denial(caller, scope["method"], path)) is not None:
            await problem_response(HTTPStatus.FORBIDDEN, reason)(scope, receive, send)
        else:
            exchange = _RevocableExchange(
                partial(self._is_revoked, caller, login), scope, receive, send
            )
            with acting_for(caller.requester):
                await self._app(scope, exchange.receive, exchange.send)

    def _is_revoked(self, caller: Caller, login: Login | None) -> bool:
        if login is not None and not self._logins.is_active(login):
            return True
        return caller.user is not None and caller not in self._credentials.callers()

    def _route_unknown_caller(self, headers: Headers) -> ASGIApp:
        """Return a 401 response, or the application if no token was required or sent."""
        if self._is_required:
            return unauthorized_response()
        if authorization := headers.get("authorization"):  # A proxy may use another scheme.
            is_bearer = f"{authorization} ".lower().startswith(_BEARER)
            return unauthorized_response("the token is invalid") if is_bearer else self._app
        if _session_cookie(headers) is None:
            return self._app
        # A stale cookie must not lock a browser out of a dashboard that needs no token.
        response = unauthorized_response("the session has ended")
        response.delete_cookie(COOKIE)
        return response


def _find_login(credentials: Credentials, logins: LoginRegistry, headers: Headers) -> Login | None:
    cookie = _session_cookie(headers)
    return None if cookie is None else logins.find(cookie, credentials.callers())


def _session_cookie(headers: Headers) -> str | None:
    try:
        cookies = SimpleCookie(headers.get("cookie", ""))
    except CookieError:
        return None
    return cookies[COOKIE].value if COOKIE in cookies else None


class _RevocableExchange:
    """A request and its response, which end as soon as the caller's credential or login does."""

    def __init__(
        self, is_revoked: Callable[[], bool], scope: Scope, receive: Receive, send: Send
    ) -> None:
        self._is_revoked = is_revoked
        self._scope, self._receive, self._send = scope, receive, send
        self._has_started = self._has_ended = self._is_stream = False

    async def receive(self) -> Message:
        if not (self._has_ended or self._is_revoked()):
            message = await self._receive()
            if not self._is_revoked():  # A slow body must not outlast the credential.
                return message
        await self._end()
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        if self._has_ended or self._is_revoked():
            await self._end()
            return
        if message["type"] == "http.response.start":
            self._has_started = True
            self._is_stream = "content-length" not in Headers(raw=message["headers"])
        elif not message.get("more_body"):
            self._has_ended = True
        await self._send(message)

    async def _end(self) -> None:
        """Respond with 401, or end a stream. The server aborts any other unfinished response."""
        if self._has_ended:
            return
        self._has_ended = True
        if not self._has_started:
            await unauthorized_response()(self._scope, self._receive, self._send)
        elif self._is_stream:
            await self._send({"type": "http.response.body"})


def is_viewer(request: Request) -> bool:
    """Return whether a request was authenticated as a viewer's."""
    caller: Caller | None = request.scope.get(_CALLER)
    return caller is not None and caller.role == VIEWER


def authenticate_bearer(credentials: Credentials, headers: Headers) -> Caller | None:
    """Return the owner of a request's bearer token, or None if it is missing or invalid."""
    authorization = headers.get("authorization", "")
    is_bearer = authorization[: len(_BEARER)].lower() == _BEARER
    return credentials.by_token(authorization[len(_BEARER) :].strip()) if is_bearer else None


def unauthorized_response(problem: str = "a token is required") -> Response:
    """Return a 401 response that explains where to find a token."""
    return problem_response(
        HTTPStatus.UNAUTHORIZED,
        f"{problem}: use your password from `roost user add`, or viewer-token or "
        "operator-token from the dashboard's state directory",
        {"WWW-Authenticate": "Bearer"},
    )


def _find_denial(caller: Caller, method: str, path: str) -> str | None:
    """Return why a caller's role does not allow an HTTP request, or None if it does."""
    if not _needs_operator(method, path):
        return None
    if caller.role == VIEWER:
        return "this token is read-only; use the operator token, or an analyst's"
    if caller.role == RequesterRole.ANALYST and _ADMINISTRATOR_PATH.fullmatch(path):
        return f"analyst {caller.user} may not manage devices or their data; ask an administrator"
    return None


def _needs_operator(method: str, path: str) -> bool:
    """Return whether an HTTP request needs more than a viewer: it makes a service or device act.

    A prediction does not, although it is a POST. Downloading a task's output or log does, because
    the device has to resend it.
    """
    if method in _SAFE_METHODS:
        return _TASK_OUTPUT_PATH.match(path) is not None
    return _PREDICT_PATH.fullmatch(path) is None


class LoginRequest(BaseModel):
    """A browser's login request."""

    token: str = Field(max_length=200)


class Permissions(BaseModel):
    """The caller's role and permissions."""

    role: Literal["viewer", "analyst", "administrator", "operator"]
    may_order: bool
    user: str | None = Field(default=None, description="absent for a shared token or none")
    login_expires_at: int | None = Field(
        default=None, description="Unix seconds; present only if the request has a login's cookie"
    )

    @classmethod
    def of(cls, caller: Caller | None) -> "Permissions":
        """Return a caller's permissions; an operator's if the caller needed no token."""
        if caller is None:
            return cls(role="operator", may_order=True)
        fields = {"role": caller.role, "may_order": caller.role != VIEWER, "user": caller.user}
        return cls.model_validate(fields)


router = APIRouter(tags=["Authentication"])


@router.get(
    "/session", summary="Get the caller's role and permissions", response_model_exclude_none=True
)
def _session(request: Request) -> Permissions:
    """On a loopback address, every caller without a token is an operator."""
    login: Login | None = request.scope.get(_LOGIN)
    permissions = Permissions.of(request.scope.get(_CALLER))
    return permissions.model_copy(update={"login_expires_at": login and login.expires_at})


@router.post("/session", summary="Exchange a token for a cookie", response_model_exclude_none=True)
def _log_in(
    request: Request, response: Response, session: Annotated[LoginRequest, Body()]
) -> Permissions:
    """Log in from a browser, for 30 days. This is not needed on a loopback address."""
    credentials: Credentials = request.app.state.credentials
    caller = credentials.by_token(session.token.strip())
    if caller is None:
        raise HTTPException(HTTPStatus.UNAUTHORIZED, "invalid dashboard access token")
    origin = request.headers.get("origin", "")  # Behind a TLS proxy, the scheme here is http.
    is_secure = request.url.scheme == "https" or origin.startswith("https://")
    cookie = request.app.state.logins.start(caller).cookie
    response.set_cookie(
        COOKIE, cookie, LIFETIME_S, httponly=True, samesite="strict", secure=is_secure
    )
    return Permissions.of(caller)


@router.delete("/session", summary="Log out", status_code=HTTPStatus.NO_CONTENT)
def _log_out(request: Request, response: Response) -> None:
    """End the login of the request's cookie, if any. Other logins and the token remain valid."""
    logins: LoginRegistry = request.app.state.logins
    if (login := _find_login(request.app.state.credentials, logins, request.headers)) is not None:
        try:
            logins.end(login)
        except OSError as error:
            raise HTTPException(
                HTTPStatus.INSUFFICIENT_STORAGE,
                f"the dashboard cannot store the logout ({error.strerror}); check the disk of its "
                "state directory, then log out again",
            ) from error
    response.delete_cookie(COOKIE, httponly=True, samesite="strict")
