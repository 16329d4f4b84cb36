"""The HTTP application: the API, the static page and the middleware."""

import threading
from collections.abc import Collection
from functools import cache
from pathlib import Path
from typing import Any, Final

from fastapi import FastAPI
from roost.dashboard.adapters import (
    action_routes,
    console_routes,
    dataset_routes,
    detail_routes,
    digits_demo,
    download_routes,
    events,
    inference_routes,
    invitation_route,
    program_routes,
    query_routes,
    result_routes,
    statistics_routes,
    token_auth,
)
from roost.dashboard.adapters.api_reference import render_api_reference
from roost.dashboard.adapters.cors import AllowedOriginsMiddleware
from roost.dashboard.adapters.credentials import AccessTokens, Credentials
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.local_storage import LocalStorage
from roost.dashboard.adapters.logins import LoginRegistry
from roost.dashboard.adapters.problem_details import Problem, install_error_handlers
from roost.dashboard.adapters.request_validation import (
    API_PREFIX,
    OPENAPI_PATH,
    RequestValidationMiddleware,
)
from roost.dashboard.adapters.same_origin import SameOriginMiddleware
from roost.dashboard.adapters.token_auth import TokenAuthMiddleware
from roost.dashboard.core.openapi_document import add_shared_route_behavior
from roost.dashboard.core.openapi_operations import OperationIndex
from starlette.responses import HTMLResponse, JSONResponse, Response
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Scope

PAGE_DIR: Final = Path(__file__).parents[1] / "page"
_ROUTE_MODULES: Final = (
    query_routes,
    detail_routes,
    result_routes,
    events,
    action_routes,
    console_routes,
    invitation_route,
    dataset_routes,
    digits_demo,
    statistics_routes,
    program_routes,
    download_routes,
    inference_routes,
    token_auth,
)
_OPENAPI_LOCK: Final = threading.Lock()
_NO_PAGE: Final = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Roost</title>
<p>The dashboard page is not installed. See the <a href="/api/v1/now">status API</a>.</p></html>"""

_PAGE_HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; form-action 'self'; "
    "frame-ancestors 'none'",
    "Cache-Control": "no-cache",
}


class _Page(StaticFiles):
    """The dashboard's static files, with a policy: same-origin resources only, and no framing."""

    async def get_response(self, path: str, scope: Scope) -> Response:
        """Return a file with the page's security and caching headers."""
        response = await super().get_response(path, scope)
        response.headers.update(_PAGE_HEADERS)
        return response


def _api() -> FastAPI:
    app = FastAPI(
        title="Roost",
        version="1",
        openapi_url=None,
        generate_unique_id_function=lambda route: route.name.strip("_"),
        telemetry={"tracing": False, "metrics": False, "logs": False},
    )
    for part in _ROUTE_MODULES:
        app.include_router(
            part.router, prefix=API_PREFIX, responses={"default": {"model": Problem}}
        )
    return app


def _document() -> dict[str, Any]:
    with _OPENAPI_LOCK:  # FastAPI's schema generation is not thread-safe.
        return _cached_document()


@cache
def _cached_document() -> dict[str, Any]:
    return add_shared_route_behavior(_api().openapi())


@cache
def _paths() -> OperationIndex:
    return OperationIndex(_document())


def create_app(
    watch: LiveReadModel,
    hosts: Collection[str] | None,
    access_tokens: AccessTokens | None = None,
    site: Path | None = None,
    machine: LocalStorage | None = None,
    *,
    logins: LoginRegistry,
    users_file: Path | None = None,
    cors_origins: Collection[str] = (),
    is_open: bool = False,
) -> ASGIApp:
    """Build the dashboard's ASGI application.

    Args:
        watch: The live read model.
        hosts: The allowed Host headers, as `host:port`, or None to allow any.
        access_tokens: The shared tokens, or None to require no token.
        site: The broker directory for inviting devices, or None to disable that.
        machine: The storage for uploaded data and programs, or None if there is none.
        logins: The issuer and checker of browsers' logins.
        users_file: The `users.json` with the people who may log in, or None for nobody.
        cors_origins: The other origins whose pages may call the API with a bearer token.
        is_open: Whether only those pages need a token, even if there are `access_tokens`.
    """
    app = _api()
    credentials = Credentials(access_tokens, users_file)
    requires_token = access_tokens is not None and not is_open
    app.state.watch, app.state.site = watch, site
    app.state.credentials, app.state.logins = credentials, logins
    app.state.machine = machine or LocalStorage()
    install_error_handlers(app)

    @app.get(OPENAPI_PATH, include_in_schema=False)
    def _for_programs() -> JSONResponse:
        return JSONResponse(_document())

    @app.get("/api/", include_in_schema=False)
    def _for_people() -> HTMLResponse:
        return HTMLResponse(render_api_reference(_document()))

    if (PAGE_DIR / "index.html").exists():
        app.mount("/", _Page(directory=PAGE_DIR, html=True))
    else:
        app.get("/", include_in_schema=False)(lambda: HTMLResponse(_NO_PAGE))
    validated = RequestValidationMiddleware(app, _paths)
    protected = SameOriginMiddleware(
        TokenAuthMiddleware(validated, credentials, logins, is_required=requires_token), hosts
    )
    if not cors_origins:
        return protected
    return AllowedOriginsMiddleware(protected, cors_origins, credentials)
