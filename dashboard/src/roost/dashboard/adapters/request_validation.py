"""Check each request's method, content type, size and fields against the OpenAPI document.

An unknown field is not an error, so that clients written for a later Roost still work. To make
typos visible, the response lists it under `ignored`. With `Prefer: handling=strict` (RFC 7240), the
request is rejected instead. A misspelled field of the body is always rejected.
"""

import json
import re
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from roost.dashboard.adapters.problem_details import HttpProblemError, problem_response
from roost.dashboard.core.openapi_operations import (
    JSON,
    MAX_BYTES_KEY,
    PROBLEM_JSON,
    Operation,
    OperationIndex,
)
from roost.protocol.round.planning.dp_spelling import reject_misplaced_dp_settings
from roost.wire.blob import INLINE_LIMIT
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.name_lists import abbreviate_names
from roost.wire.refusal import RejectedError
from roost.wire.spelling import check_fields
from starlette.datastructures import MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

API_PREFIX: Final = "/api/v1"
OPENAPI_PATH: Final = f"{API_PREFIX}/openapi.json"
_METHODS_WITH_BODY: Final = ("POST", "PUT")
_STRICT: Final = re.compile(r'(^|,)\s*handling\s*=\s*"?strict\b', re.IGNORECASE)
_MAX_NAMES_SHOWN: Final = 20
_MAX_HEADER_CHARS: Final = 1000


class RequestValidationMiddleware:
    """Middleware that accepts only API requests that the OpenAPI document describes."""

    def __init__(self, app: ASGIApp, paths: Callable[[], OperationIndex]) -> None:
        """Wrap an application.

        Args:
            app: The application to protect.
            paths: Returns the operations that its document describes.
        """
        self._app, self._paths = app, paths

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Validate a request, and forward or reject it."""
        if (
            scope["type"] != "http"
            or not scope["path"].startswith(f"{API_PREFIX}/")
            or scope["path"] == OPENAPI_PATH
        ):
            await self._app(scope, receive, send)
            return
        request = Request(scope, receive)
        try:
            operation = self._operation(request)
            limited = _limit_body_size(request, operation)
            body = await Request(scope, limited).body() if operation.content_type == JSON else None
            ignored = _find_ignored_fields(request, operation, body)
        except HttpProblemError as refusal:
            await problem_response(
                refusal.status_code, refusal.detail, dict(refusal.headers or {})
            )(scope, receive, send)
        except ClientDisconnect:
            return
        else:
            # The server omits the body of a response to HEAD.
            forwarded = {**scope, "method": "GET"} if request.method == "HEAD" else scope
            await self._app(
                forwarded,
                limited if body is None else _replay_body(body, receive),
                _report_ignored_fields(ignored, send) if ignored else send,
            )

    def _operation(self, request: Request) -> Operation:
        path = request.scope["path"]
        methods = dict(self._paths().operations_at(path))
        if "GET" in methods and not path.endswith("/events"):  # An event stream never ends.
            methods["HEAD"] = methods["GET"]
        if request.method not in methods:
            detail = f"no route for {request.method} {path}; see /api/ for the API reference"
            refusal = HttpProblemError(
                HTTPStatus.METHOD_NOT_ALLOWED if methods else HTTPStatus.NOT_FOUND, detail
            )
            refusal.headers = {"Allow": ", ".join(sorted(methods))} if methods else None
            raise refusal
        operation = methods[request.method]
        sent = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        # A cross-site form cannot send either type, or use PUT. `curl -T` sends PUT with no type.
        is_bare_file = request.method == "PUT" and not sent and operation.content_type != JSON
        if (
            request.method in _METHODS_WITH_BODY
            and sent != operation.content_type
            and not is_bare_file
        ):
            what = "JSON" if operation.content_type == JSON else "the raw file"
            detail = f"send {what} with Content-Type {operation.content_type}"
            raise HttpProblemError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, detail)
        return operation


def _limit_body_size(request: Request, operation: Operation) -> Receive:
    """Wrap an ASGI `receive` callable to reject an oversized request body as early as possible."""
    limit = operation.body.get(MAX_BYTES_KEY, INLINE_LIMIT)
    refusal = HttpProblemError(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        f"the request body exceeds {limit} bytes; send large inputs as blobs"
        if operation.content_type == JSON
        else f"the file exceeds {limit >> 20} MB; use the `roost` command for larger files",
    )
    length, count = request.headers.get("content-length", "0"), 0
    if not length.isdecimal() or int(length[:20]) > limit:
        raise refusal

    async def receive() -> Message:
        nonlocal count
        message = await request.receive()
        count += len(message.get("body", b""))
        if count > limit:
            raise refusal
        return message

    return receive


def _find_ignored_fields(request: Request, operation: Operation, body: bytes | None) -> list[str]:
    try:
        fields = read_json(body) if body else None
    except InvalidJsonError as error:
        raise HttpProblemError(HTTPStatus.UNPROCESSABLE_ENTITY, f"request body: {error}") from error
    unknown = operation.unknown_fields(request.query_params.multi_items(), fields)
    if unknown and any(map(_STRICT.search, request.headers.getlist("prefer"))):
        detail = (
            f"unknown fields: {abbreviate_names(unknown, _MAX_NAMES_SHOWN)}; see /api/ for the "
            "API reference"
        )
        raise HttpProblemError(HTTPStatus.UNPROCESSABLE_ENTITY, detail)
    known = operation.body_fields() if unknown else {}
    try:
        check_fields(fields, known)
        if "hyperparams" in known and isinstance(fields, dict):
            reject_misplaced_dp_settings(fields, known)
    except RejectedError as error:
        raise HttpProblemError(HTTPStatus.UNPROCESSABLE_ENTITY, error.detail) from error
    return unknown


def _replay_body(body: bytes, receive: Receive) -> Receive:
    """Return an ASGI `receive` callable that replays a request body that was already read."""
    first: list[Message] = [{"type": "http.request", "body": body}]

    async def again() -> Message:
        return first.pop() if first else await receive()

    return again


def _report_ignored_fields(ignored: Sequence[str], send: Send) -> Send:
    """Wrap an ASGI `send` callable to list ignored request fields in a header and a JSON body."""
    field = f'"ignored":{json.dumps(ignored)},'.encode()
    is_due = False

    async def say(message: Message) -> None:
        nonlocal is_due
        if message["type"] == "http.response.start":
            headers = MutableHeaders(scope=message)
            named = ",".join(quote(name, "=", errors="replace") for name in ignored)
            headers["Roost-Ignored"] = named[:_MAX_HEADER_CHARS]
            is_json = headers.get("content-type") in (JSON, PROBLEM_JSON)
            # A 204 response has a content type, but neither a body nor a length.
            has_body, is_file = "content-length" in headers, "content-disposition" in headers
            is_due = is_json and has_body and not is_file
            if is_due:
                headers["content-length"] = str(int(headers["content-length"]) + len(field))
        elif is_due:
            message, is_due = {**message, "body": b"{" + field + message["body"][1:]}, False
        await send(message)

    return say
