"""Holds each request to the OpenAPI document: method, type and size, and fields that nobody knows.

An unknown field is no fault, or a program written for a later Roost could not talk to this one.
But a slip must show: the answer lists it as `ignored`, or refuses it if the request says
`Prefer: handling=strict` (RFC 7240).
"""

import json
import re
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from roost.dashboard.adapters.problems import Refusal, problem
from roost.dashboard.core.described import JSON, MOST_BYTES, PROBLEM, Operation, Paths
from roost.wire.blob import INLINE_LIMIT
from roost.wire.json import NotJson, read_json
from roost.wire.names import some
from starlette.datastructures import MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

PREFIX: Final = "/api/v1"
DOCUMENT: Final = f"{PREFIX}/openapi.json"
_WITH_BODY: Final = ("POST", "PUT")
_STRICT: Final = re.compile(r'(^|,)\s*handling\s*=\s*"?strict\b', re.IGNORECASE)
_NAMED: Final = 20
_HEADER_CHARS: Final = 1000


class AsDescribed:
    """Lets through what the document describes."""

    def __init__(self, app: ASGIApp, paths: Callable[[], Paths]) -> None:
        """Guard an application.

        Args:
            app: What answers.
            paths: Returns what it describes.
        """
        self._app, self._paths = app, paths

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer, or say why not."""
        if (
            scope["type"] != "http"
            or not scope["path"].startswith(f"{PREFIX}/")
            or scope["path"] == DOCUMENT
        ):
            await self._app(scope, receive, send)
            return
        request = Request(scope, receive)
        try:
            operation = self._operation(request)
            limited = _limited(request, operation)
            body = await Request(scope, limited).body() if operation.content_type == JSON else None
            ignored = _ignored(request, operation, body)
        except Refusal as no:
            await problem(no.status_code, no.detail, dict(no.headers or {}))(scope, receive, send)
        except ClientDisconnect:
            return
        else:
            # The server leaves out the body of an answer to HEAD.
            asked = {**scope, "method": "GET"} if request.method == "HEAD" else scope
            await self._app(
                asked,
                limited if body is None else _again(body, receive),
                _naming(ignored, send) if ignored else send,
            )

    def _operation(self, request: Request) -> Operation:
        path = request.scope["path"]
        methods = dict(self._paths().at(path))
        if "GET" in methods and not path.endswith("/events"):  # which never end
            methods["HEAD"] = methods["GET"]
        if request.method not in methods:
            said = f"{request.method} {path} does nothing; /api/ describes what there is"
            refusal = Refusal(
                HTTPStatus.METHOD_NOT_ALLOWED if methods else HTTPStatus.NOT_FOUND, said
            )
            refusal.headers = {"Allow": ", ".join(sorted(methods))} if methods else None
            raise refusal
        operation = methods[request.method]
        sent = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        # A form of another site can send neither type, and no PUT, which `curl -T` sends bare.
        is_bare_file = request.method == "PUT" and not sent and operation.content_type != JSON
        if request.method in _WITH_BODY and sent != operation.content_type and not is_bare_file:
            what = "JSON" if operation.content_type == JSON else "the file itself"
            said = f"send {what}, as Content-Type {operation.content_type}"
            raise Refusal(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, said)
        return operation


def _limited(request: Request, operation: Operation) -> Receive:
    """Return what receives a body, and refuses a large one as soon as that is known."""
    most = operation.body.get(MOST_BYTES, INLINE_LIMIT)
    refusal = Refusal(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        f"an order has {most} bytes at most: offer large inputs as blobs"
        if operation.content_type == JSON
        else f"this takes files of {most >> 20} MB at most; the `roost` command takes larger ones",
    )
    length, count = request.headers.get("content-length", "0"), 0
    if not length.isdecimal() or int(length[:20]) > most:
        raise refusal

    async def receive() -> Message:
        nonlocal count
        message = await request.receive()
        count += len(message.get("body", b""))
        if count > most:
            raise refusal
        return message

    return receive


def _ignored(request: Request, operation: Operation, body: bytes | None) -> list[str]:
    try:
        fields = read_json(body) if body else None
    except NotJson as error:
        raise Refusal(HTTPStatus.UNPROCESSABLE_ENTITY, f"the body: {error}") from error
    found = operation.unknown(request.query_params.multi_items(), fields)
    if found and any(map(_STRICT.search, request.headers.getlist("prefer"))):
        said = f"not known here: {some(found, _NAMED)}; /api/ describes what there is"
        raise Refusal(HTTPStatus.UNPROCESSABLE_ENTITY, said)
    return found


def _again(body: bytes, receive: Receive) -> Receive:
    """Return what receives a body that was read already."""
    first: list[Message] = [{"type": "http.request", "body": body}]

    async def again() -> Message:
        return first.pop() if first else await receive()

    return again


def _naming(ignored: Sequence[str], send: Send) -> Send:
    """Return what sends an answer that lists what was ignored: in a header, and in its JSON."""
    field = f'"ignored":{json.dumps(ignored)},'.encode()
    is_due = False

    async def say(message: Message) -> None:
        nonlocal is_due
        if message["type"] == "http.response.start":
            headers = MutableHeaders(scope=message)
            named = ",".join(quote(each, "=", errors="replace") for each in ignored)
            headers["Roost-Ignored"] = named[:_HEADER_CHARS]
            is_file = "content-disposition" in headers
            is_due = headers.get("content-type") in (JSON, PROBLEM) and not is_file
            if is_due:
                headers["content-length"] = str(int(headers["content-length"]) + len(field))
        elif is_due:
            message, is_due = {**message, "body": b"{" + field + message["body"][1:]}, False
        await send(message)

    return say
