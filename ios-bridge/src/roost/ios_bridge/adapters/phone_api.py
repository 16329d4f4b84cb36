"""The HTTP API for phones: pairing, downloads by digest, sensor readings, uploads and MQTT."""

import asyncio
import base64
import binascii
import hashlib
import re
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Final

from roost.chassis.logs import get_logger
from roost.chassis.objects.durable_files import LOCAL_FILES
from roost.chassis.one_time_tokens import digest
from roost.chassis.transfer.blobs import file_sha256
from roost.ios_bridge.adapters.ca_setup import CaInstallPages
from roost.ios_bridge.adapters.core_requests import CoreRequestDispatcher
from roost.ios_bridge.adapters.feeds import FeedReader
from roost.ios_bridge.adapters.file_stores import FileCache, UploadStore
from roost.ios_bridge.adapters.mqtt_proxy import MqttProxy
from roost.ios_bridge.adapters.origins import OriginMiddleware
from roost.ios_bridge.adapters.web_page import StaticApp
from roost.ios_bridge.core.effects import Answer
from roost.ios_bridge.core.events import (
    AttemptStatusReported,
    AuthRequested,
    InvitationRequested,
    PairingRequested,
    RevocationRequested,
    SensorReadingReceived,
)
from roost.protocol.phone.messages import (
    PairReply,
    PairRequest,
    PhoneReport,
    PhoneReportStatus,
    Reading,
)
from roost.protocol.phone.refusals import NOT_WANTED, PHONE_REFUSALS, UNKNOWN_PHONE, UNKNOWN_TOKEN
from roost.protocol.task.report import FailureReason
from roost.wire.message import Message
from roost.wire.refusal import TOO_LARGE, RejectedError
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Route, WebSocketRoute

SECRET_BYTES: Final = 16
_SMALL_BODY: Final = 65_536
BODY_TIMEOUT_S: Final = 10.0
"""Timeout in seconds for receiving a JSON body."""
_STATUS: Final = {
    UNKNOWN_TOKEN: HTTPStatus.FORBIDDEN,
    UNKNOWN_PHONE: HTTPStatus.UNAUTHORIZED,
    NOT_WANTED: HTTPStatus.CONFLICT,
    TOO_LARGE: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
}
_BY_NAME: Final = {refusal.name: refusal for refusal in PHONE_REFUSALS}
_ATTEMPT: Final = re.compile(r"[0-9]{1,16}")
_NO_INVITATION: Final = "this token does not match an open invitation"
_NO_STORE: Final = {"cache-control": "no-store"}
_NEVER_A_PAGE: Final = {"x-content-type-options": "nosniff", "content-security-policy": "sandbox"}
"""Headers for a task's files, which share the dashboard's origin at a site's public URL."""
_CACHE_FOREVER: Final = "private, max-age=31536000, immutable"

MAX_UPLOADS: Final = 4
STALL_TIMEOUT_S: Final = 60.0
"""Timeout in seconds for receiving the next chunk of an upload."""


class SensorReadingBody(Message, Reading):
    """The body of ``POST /status``."""


@dataclass(frozen=True)
class PhoneApi:
    """The bridge's HTTP request handlers.

    Attributes:
        core_requests: Sends requests to the core and awaits the answers.
        post: Posts an event to the core.
        clock: Returns the time in seconds, on the same clock as events.
        cache: Files that phones download.
        upload_store: Files that phones have uploaded.
        mqtt_proxy: The phones' MQTT connections.
        prefix: Prefix of all topics.
        output_max_bytes: Maximum size of an uploaded file.
        page: The web app served to a phone's browser.
        trust: Setup pages for the site's own CA, or None if there is no such CA.
        uploads: Number of uploads in progress, by phone.
        feeds: The reader of phones' feeds, or None to serve none.
        origins: The origins of the web apps that may use the API.
        url: The URL at which phones reach the bridge.
    """

    core_requests: CoreRequestDispatcher
    post: Callable[[Any], None]
    clock: Callable[[], float]
    cache: FileCache
    upload_store: UploadStore
    mqtt_proxy: MqttProxy
    prefix: str
    output_max_bytes: int
    page: StaticApp = field(default_factory=StaticApp)
    trust: CaInstallPages | None = None
    uploads: Counter[str] = field(default_factory=Counter)
    feeds: FeedReader | None = None
    origins: tuple[str, ...] = ()
    url: str = ""

    def application(self) -> Starlette:
        """Return the ASGI application."""
        output = "/updates/{task_id}/{attempt}/{file}"
        return Starlette(
            routes=[
                Route("/invitation", self.invitation, methods=["POST"]),
                Route("/feed", self.feed, methods=["POST"]),
                Route("/activity/{name}", self.activity, methods=["POST"]),
                Route("/pair", self.pair, methods=["POST"]),
                Route("/pair", self.unpair, methods=["DELETE"]),
                Route("/status", self.status, methods=["POST"]),
                Route("/models/{sha256}", self.fetch, methods=["GET"]),
                Route("/images/{sha256}", self.fetch, methods=["GET"]),
                Route(output, self.upload, methods=["PUT"]),
                WebSocketRoute("/mqtt", self.mqtt_proxy.serve),
                *(self.trust.routes() if self.trust is not None else ()),
                Route("/{path:path}", self.page.serve, methods=["GET"]),
            ],
            middleware=[Middleware(OriginMiddleware, self.origins, self.url)],
            exception_handlers={
                RejectedError: _refused,
                TimeoutError: _busy,
                ClientDisconnect: _gone,
            },
        )

    async def invitation(self, request: Request) -> Response:
        """Return the details of a token's invitation, without using the token up."""
        token = PairRequest.decode(await _small_body(request)).token
        answer = await self.core_requests.ask(
            lambda request_id: InvitationRequested(self.clock(), request_id, digest(token))
        )
        if answer.refusal is not None:
            raise RejectedError(_BY_NAME[answer.refusal], _NO_INVITATION)
        return JSONResponse({"device": answer.device, "details": answer.details}, headers=_NO_STORE)

    async def feed(self, request: Request) -> Response:
        """Describe the current file of the phone's feed, and cache it for download."""
        feed, entry = (await self._authorize(request)).feed, None
        if feed is not None and self.feeds is not None:
            entry = await self.feeds.read(feed)
        if entry is None:
            error = RejectedError(NOT_WANTED, "this phone's invitation offers no file")
            return _refusal(error, HTTPStatus.NOT_FOUND)
        return Response(entry.encode(), media_type="application/json", headers=_NO_STORE)

    async def activity(self, request: Request) -> Response:
        """Report whether more tasks may follow for a name; null means that this is unknown."""
        activity, is_active = (await self._authorize(request)).activity, None
        if activity is not None and self.feeds is not None:
            is_active = await self.feeds.is_active(activity, request.path_params["name"])
        return JSONResponse({"active": is_active}, headers=_NO_STORE)

    async def pair(self, request: Request) -> Response:
        """Exchange a valid invitation token for a phone's credentials."""
        token = PairRequest.decode(await _small_body(request)).token
        secret = secrets.token_urlsafe(SECRET_BYTES)
        answer = await self.core_requests.ask(
            lambda request_id: PairingRequested(
                self.clock(), request_id, digest(token), digest(secret)
            )
        )
        if answer.refusal is not None:
            raise RejectedError(_BY_NAME[answer.refusal], _NO_INVITATION)
        reply = PairReply(device=answer.device, secret=secret, topic_prefix=self.prefix)
        return Response(reply.encode(), media_type="application/json", headers=_NO_STORE)

    async def unpair(self, request: Request) -> Response:
        """Unpair the calling phone, as if it had been revoked."""
        device = await self._authenticate(request)
        self.post(RevocationRequested(self.clock(), device))
        return Response(status_code=204)

    async def status(self, request: Request) -> Response:
        """Accept a sensor reading from a source other than the phone's Roost app."""
        device = await self._authenticate(request, reading=True)
        reading = SensorReadingBody.decode(await _small_body(request))
        self.post(SensorReadingReceived(self.clock(), device, reading))
        return Response(status_code=204)

    async def fetch(self, request: Request) -> Response:
        """Serve a cached file by digest, with support for range and conditional requests."""
        await self._authenticate(request)
        sha256 = request.path_params["sha256"]
        etag = f'"{sha256}"'
        path = await run_in_threadpool(self.cache.find, sha256) if _is_digest(sha256) else None
        if path is None:
            error = RejectedError(NOT_WANTED, f"there is no file {sha256:.64} for phones")
            return _refusal(error, HTTPStatus.NOT_FOUND)
        headers = {"etag": etag, "cache-control": _CACHE_FOREVER, **_NEVER_A_PAGE}
        if etag in request.headers.get("if-none-match", ""):
            return Response(status_code=304, headers=headers)
        return FileResponse(path, headers=headers, media_type="application/octet-stream")

    async def upload(self, request: Request) -> Response:
        """Store an uploaded output of the attempt that is assigned to the phone."""
        params = request.path_params
        attempt = int(params["attempt"]) if _ATTEMPT.fullmatch(params["attempt"]) else 0
        output = (params["task_id"], attempt, params["file"])
        device = await self._authenticate(request, output)
        with self._upload_slot(device), self.upload_store.temporary_upload_path() as path:
            size = 0
            with path.open("wb") as file:
                async for chunk in _read_chunks(request):
                    size += len(chunk)
                    if size > 2 * self.output_max_bytes:
                        break
                    # Keep reading past the limit: a client that is still sending misses the reply.
                    if size <= self.output_max_bytes:
                        file.write(chunk)
            if size > self.output_max_bytes:
                return self._too_large(device, output)
            # Use threads: a slow disk can take seconds, and this event loop serves all phones.
            sha256 = await run_in_threadpool(file_sha256, path)
            await self._authenticate(
                request, output
            )  # the phone may have been revoked during the upload
            await run_in_threadpool(self.upload_store.put, path, device, *output)
        if self.upload_store.files is not LOCAL_FILES:
            # The core answers after a commit, which waits until the file is in the object store.
            await self._authenticate(request)
        get_logger().info("output.taken", device=device, task=output[0], bytes=size)
        return Response(status_code=204, headers={"etag": f'"{sha256}"'})

    @contextmanager
    def _upload_slot(self, device: str) -> Iterator[None]:
        """Hold one of a phone's ``MAX_UPLOADS`` concurrent upload slots.

        Raises:
            TimeoutError: If all slots are in use, so the phone must retry later.
        """
        if self.uploads[device] >= MAX_UPLOADS:
            raise TimeoutError
        self.uploads[device] += 1
        try:
            yield
        finally:
            self.uploads[device] -= 1

    def _too_large(self, device: str, output: tuple[str, int, str]) -> Response:
        """Reject an oversized upload and fail the task attempt, since a retry cannot succeed."""
        task_id, attempt, name = output
        limit = self.output_max_bytes
        message = (
            f"{name} is over {limit} bytes; write less, or raise the bridge's ROOST_OUTPUT_MAX_MB"
        )
        report = PhoneReport(
            task_id=task_id,
            attempt=attempt,
            status=PhoneReportStatus.FAILED,
            reason=FailureReason.OUTPUT_TOO_LARGE,
            message=message,
        )
        response = _refusal(RejectedError(TOO_LARGE, message), HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        # Post it after the response, so the phone gets the error before the task is withdrawn.
        event = AttemptStatusReported(self.clock(), device, report)
        response.background = BackgroundTask(self._post_in_order, event)
        return response

    async def _post_in_order(self, event: AttemptStatusReported) -> None:
        """Post from the event loop. In a worker thread, the next request could overtake it."""
        self.post(event)

    async def _authenticate(
        self, request: Request, output: tuple[str, int, str] | None = None, *, reading: bool = False
    ) -> str:
        """Authenticate a request and return the phone's device id. See ``_authorize``."""
        return (await self._authorize(request, output, reading=reading)).device

    async def _authorize(
        self, request: Request, output: tuple[str, int, str] | None = None, *, reading: bool = False
    ) -> Answer:
        """Check a request's credentials and return the core's answer.

        Raises:
            RejectedError: If the credentials are wrong (unknown_phone), or ``output`` does not
                belong to the assigned attempt (not_wanted).
        """
        device, secret = _credentials(request)
        answer = await self.core_requests.ask(
            lambda request_id: AuthRequested(
                self.clock(), request_id, device, digest(secret), output, reading
            )
        )
        if answer.refusal is not None:
            raise RejectedError(_BY_NAME[answer.refusal], f"{device:.64}")
        return answer


def _is_digest(text: str) -> bool:
    return len(text) == hashlib.sha256().digest_size * 2 and text.isalnum() and text.isascii()


def _credentials(request: Request) -> tuple[str, str]:
    """Read HTTP Basic credentials (RFC 7617): device and password."""
    scheme, _, value = request.headers.get("authorization", "").partition(" ")
    try:
        device, colon, secret = base64.b64decode(value, validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError):
        device = colon = secret = ""
    if scheme.lower() != "basic" or not colon:
        raise RejectedError(UNKNOWN_PHONE, "send device and password as HTTP Basic credentials")
    return device, secret


async def _read_chunks(request: Request) -> AsyncIterator[bytes]:
    """Yield the chunks of a request body as they arrive.

    Raises:
        TimeoutError: If the upload stalls. A phone that loses its network does not disconnect.
    """
    chunks = aiter(request.stream())
    while True:
        async with asyncio.timeout(STALL_TIMEOUT_S):
            chunk = await anext(chunks, None)
        if chunk is None:
            return
        yield chunk


async def _small_body(request: Request) -> bytes:
    body = b""
    async with asyncio.timeout(BODY_TIMEOUT_S):
        async for chunk in request.stream():
            body += chunk
            if len(body) > _SMALL_BODY:
                raise RejectedError(TOO_LARGE, f"the request body is over {_SMALL_BODY} bytes")
    return body


async def _refused(_request: Request, error: Exception) -> Response:
    assert isinstance(error, RejectedError)
    return _refusal(error, _STATUS.get(error.refusal, HTTPStatus.BAD_REQUEST))


def _refusal(error: RejectedError, status: HTTPStatus) -> Response:
    refusal = error.refusal
    body = {"code": refusal.code, "name": refusal.name, "reason": str(error)}
    # Swift's Foundation on Linux crashes on a bare "Basic", and hangs if there is a realm.
    headers = {"www-authenticate": 'Basic charset="UTF-8"'} if refusal is UNKNOWN_PHONE else {}
    return JSONResponse(body, status, {**_NO_STORE, **headers})


async def _busy(_request: Request, _error: Exception) -> Response:
    return JSONResponse({"name": "busy", "reason": "try again"}, 503, {"retry-after": "5"})


async def _gone(_request: Request, _error: Exception) -> Response:
    """Return a placeholder response for a phone that disconnected mid-request."""
    return Response(status_code=400)
