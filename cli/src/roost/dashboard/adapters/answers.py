"""One thing as the answer to a request: as it stands, or once it has ended."""

import asyncio
from contextlib import suppress
from http import HTTPStatus
from math import inf
from typing import Annotated, Any, Final

from fastapi import HTTPException, Query, Response
from pydantic import TypeAdapter
from roost.client.read_model import Kind
from roost.dashboard.adapters.watch import Watch
from roost.dashboard.core.described import JSON
from roost.dashboard.core.making import item
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from starlette.types import Receive, Scope, Send

MOST_WAIT_S: Final = 3600
_FIELDS: Final = TypeAdapter(dict[str, Any])

Wait = Annotated[
    float,
    Query(ge=0, le=MOST_WAIT_S, description="answer when it has ended, or after so many seconds"),
]


def one(watch: Watch, kind: Kind, id_: str, wait_s: float = 0) -> Response:
    """Return the answer that shows a thing with all that is known of it.

    Raises:
        HTTPException: there is none of this id.
    """
    return _Thing(watch, kind, id_, wait_s, {})


def started(watch: Watch, kind: Kind, id_: str, wait_s: float = 0, **more: object) -> Response:
    """Return the answer to the order that made a thing, with more fields if there are some."""
    answer = _Thing(watch, kind, id_, wait_s, more)
    answer.status_code = HTTPStatus.CREATED
    answer.headers["Location"] = f"/api/v1/{kind}s/{id_}"
    return answer


def unknown(kind: Kind, id_: str) -> HTTPException:
    """Return the refusal for a thing that is not there."""
    return HTTPException(404, f"nothing is known of {kind} {id_}; /api/v1/{kind}s lists the others")


async def await_end(watch: Watch, kind: Kind, id_: str, wait_s: float, receive: Receive) -> None:
    """Return when a thing has ended or is gone, the time is over, or who asked has left."""
    loop, changed = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        loop.call_soon_threadsafe(changed.set)

    async def until_gone() -> None:
        while (await receive())["type"] != "http.disconnect":
            pass

    ignore, gone = watch.listen(wake), asyncio.create_task(until_gone())
    gone.add_done_callback(lambda _: changed.set())
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not gone.done() and _goes_on(watch, kind, id_):
                    await changed.wait()
                    changed.clear()
    finally:
        ignore()
        gone.cancel()


def _goes_on(watch: Watch, kind: Kind, id_: str) -> bool:
    with watch.reading() as site:
        line = site.lines(kind).get(id_)
        if line is not None and line.ended_at != inf and kind is Kind.EXPERIMENT:
            # Until its last version is measured, an earlier one passes for the best.
            return bool(site.existing(EXPERIMENT_STATE, ExperimentState, id_).measuring)
    return line is not None and line.ended_at == inf


class _Thing(Response):
    """Waits while it is sent, so that no thread is held meanwhile."""

    def __init__(
        self, watch: Watch, kind: Kind, id_: str, wait_s: float, more: dict[str, object]
    ) -> None:
        self._which, self._wait_s, self._more = (watch, kind, id_), wait_s, more
        if (content := self._now()) is None:
            raise unknown(kind, id_)
        super().__init__(content, media_type=JSON)

    def _now(self) -> bytes | None:
        watch, kind, id_ = self._which
        with watch.reading() as site:
            found = item(site, kind, id_)
        return None if found is None else _FIELDS.dump_json(found.model_dump() | self._more)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._wait_s:
            await await_end(*self._which, self._wait_s, receive)
            self.body = self._now() or self.body
            self.headers["content-length"] = str(len(self.body))
        await super().__call__(scope, receive, send)
