"""Responses that show one entity, either immediately or once it has finished."""

import asyncio
from contextlib import suppress
from http import HTTPStatus
from math import inf
from typing import Annotated, Any, Final

from fastapi import HTTPException, Query, Response
from pydantic import TypeAdapter
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.core.openapi_operations import JSON
from roost.dashboard.core.response_builders import build_entity_response
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from starlette.types import Receive, Scope, Send

MAX_WAIT_S: Final = 3600
_FIELDS: Final = TypeAdapter(dict[str, Any])

WaitSeconds = Annotated[
    float, Query(ge=0, le=MAX_WAIT_S, description="wait up to this many seconds for it to finish")
]


def entity_response(
    watch: LiveReadModel, kind: EntityKind, id_: str, wait_s: float = 0, **extra: object
) -> Response:
    """Return an HTTP response with an entity's details, waiting up to `wait_s` for it to finish.

    Raises:
        HTTPException: If the id is unknown.
    """
    return _EntityResponse(watch, kind, id_, wait_s, extra)


def created_response(
    watch: LiveReadModel, kind: EntityKind, id_: str, wait_s: float = 0, **extra: object
) -> Response:
    """Return a 201 response for a newly created entity, with `extra` as additional fields."""
    response = _EntityResponse(watch, kind, id_, wait_s, extra)
    response.status_code = HTTPStatus.CREATED
    response.headers["Location"] = f"/api/v1/{kind}s/{id_}"
    return response


def not_found_error(kind: EntityKind, id_: str) -> HTTPException:
    """Build the 404 error for an unknown entity."""
    return HTTPException(404, f"unknown {kind} {id_}; see /api/v1/{kind}s for a list")


async def wait_until_finished(
    watch: LiveReadModel, kind: EntityKind, id_: str, wait_s: float, receive: Receive
) -> None:
    """Wait until an entity finishes or disappears, `wait_s` passes, or the client disconnects."""
    loop, changed = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.call_soon_threadsafe(changed.set)

    async def until_gone() -> None:
        while (await receive())["type"] != "http.disconnect":
            pass

    unsubscribe, disconnect = watch.add_change_listener(wake), asyncio.create_task(until_gone())
    disconnect.add_done_callback(lambda _: changed.set())
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not disconnect.done() and _is_unfinished(watch, kind, id_):
                    await changed.wait()
                    changed.clear()
    finally:
        unsubscribe()
        disconnect.cancel()


def _is_unfinished(watch: LiveReadModel, kind: EntityKind, id_: str) -> bool:
    with watch.lock_for_reading() as site:
        line = site.summaries(kind).get(id_)
        if line is not None and line.ended_at != inf and kind is EntityKind.EXPERIMENT:
            # Until its last version is evaluated, an earlier one would be reported as the best.
            return bool(site.require_message(EXPERIMENT_STATE, ExperimentState, id_).measuring)
    return line is not None and line.ended_at == inf


class _EntityResponse(Response):
    """An HTTP response that waits for a task, round or experiment without holding a thread."""

    def __init__(
        self,
        watch: LiveReadModel,
        kind: EntityKind,
        id_: str,
        wait_s: float,
        more: dict[str, object],
    ) -> None:
        self._target, self._wait_s, self._extra = (watch, kind, id_), wait_s, more
        if (content := self._render_current()) is None:
            raise not_found_error(kind, id_)
        super().__init__(content, media_type=JSON)

    def _render_current(self) -> bytes | None:
        watch, kind, id_ = self._target
        with watch.lock_for_reading() as site:
            entity = build_entity_response(site, kind, id_)
        return None if entity is None else _FIELDS.dump_json(entity.model_dump() | self._extra)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._wait_s:
            await wait_until_finished(*self._target, self._wait_s, receive)
            self.body = self._render_current() or self.body
            self.headers["content-length"] = str(len(self.body))
        await super().__call__(scope, receive, send)
