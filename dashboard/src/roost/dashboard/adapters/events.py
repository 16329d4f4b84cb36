"""The change feed as server-sent events, resumable after a lost connection."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import cache
from typing import Annotated, Final

from fastapi import APIRouter, Header, Request
from roost.client.state.read_model import EntityChange
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.query_routes import serialize_list_item
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core.response_builders import build_entity_response
from roost.dashboard.core.response_models import ResponseModel
from starlette.responses import StreamingResponse

KEEPALIVE_S: Final = 15.0
"""Seconds of silence before a keep-alive comment is sent."""
COALESCE_S: Final = 0.1
"""Seconds within which repeated changes to an entity are combined into one event."""


router = APIRouter(tags=["Status"])


@cache
def _boot_id() -> str:
    """Return the prefix that identifies this process in the ids of server-sent events.

    It is created lazily so that forked processes get their own.
    """
    return secrets.token_hex(4)


@router.get(
    "/events",
    summary="Stream changes",
    response_class=StreamingResponse,
    responses={200: {"content": {"text/event-stream": {}}}},
)
async def _events(
    request: Request, watch: LiveModelDep, last_event_id: Annotated[str | None, Header()] = None
) -> StreamingResponse:
    """Server-sent events. `change` carries an entity's current state, or null if it was removed.

    Open the stream before reading the lists, so that no change is missed. `reset` means that too
    many changes were missed: read the lists again. `broker` reports that the broker connection was
    lost or restored.
    """
    stream = stream_events(watch, request.is_disconnected, last_event_id)
    headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
    return StreamingResponse(stream, media_type="text/event-stream", headers=headers)


async def stream_events(
    watch: LiveReadModel,
    is_disconnected: Callable[[], Awaitable[bool]],
    last_event_id: str | None = None,
) -> AsyncIterator[str]:
    """Yield server-sent events until the client disconnects.

    Args:
        watch: The live read model.
        is_disconnected: Returns whether the client has disconnected.
        last_event_id: The id of the last event that the client received.
    """
    loop, changed = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.call_soon_threadsafe(changed.set)

    unsubscribe = watch.add_change_listener(wake)
    try:
        number = watch.feed.last
        if last_event_id:
            boot, _, text = last_event_id.partition("-")
            number = int(text) if boot == _boot_id() and text.isdecimal() else -1
        was_connected = watch.connected
        yield f"id: {_boot_id()}-{max(number, 0)}\n\n"
        while not await is_disconnected():
            changed.clear()
            number, text = _events_since(watch, number)
            if watch.connected != was_connected:
                was_connected = not was_connected
                text += f"event: broker\ndata: {json.dumps({'connected': was_connected})}\n\n"
            if text:
                yield text
                await asyncio.sleep(COALESCE_S)
            try:
                await asyncio.wait_for(changed.wait(), KEEPALIVE_S)
            except TimeoutError:
                yield ": still here\n\n"
    finally:
        unsubscribe()


def _events_since(watch: LiveReadModel, number: int) -> tuple[int, str]:
    """Return the change feed's latest sequence number and the events that a client has not seen."""
    with watch.lock_for_reading() as site:
        news = watch.feed.changes_since(number)
        if news.changes is None:
            return news.last, f"event: reset\nid: {_boot_id()}-{news.last}\ndata: {{}}\n\n"
        changes = [
            (last, change, build_entity_response(site, *change)) for last, change in news.changes
        ]
    return news.last, "".join(_format_event(*entry) for entry in changes)


def _format_event(number: int, change: EntityChange, now: ResponseModel | None) -> str:
    row = "null" if now is None else serialize_list_item(now)
    data = f'{{"kind":"{change.kind}","id":{json.dumps(change.id)},"item":{row}}}'
    return f"event: change\nid: {_boot_id()}-{number}\ndata: {data}\n\n"
