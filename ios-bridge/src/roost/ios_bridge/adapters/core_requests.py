"""Request-response calls from HTTP handlers to the core, which answers asynchronously."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Any, Final

from roost.ios_bridge.core.effects import Answer

TIMEOUT_S: Final = 10.0


class CoreRequestDispatcher:
    """A dispatcher that posts requests to the core and routes each answer to its caller."""

    def __init__(self, post: Callable[[Any], None], nonce: str) -> None:
        """Start with no pending requests.

        Args:
            post: Posts an event to the core, from any thread.
            nonce: Request id prefix unique to this process, so that answers to the requests of an
                earlier process are ignored.
        """
        self._post, self._nonce, self._count = post, nonce, itertools.count(1)
        self._open: dict[str, tuple[asyncio.AbstractEventLoop, asyncio.Future[Answer]]] = {}

    async def ask(self, event: Callable[[str], Any]) -> Answer:
        """Post a request event to the core under a new request id, and return the core's answer.

        Raises:
            TimeoutError: If the core is busy or shutting down.
        """
        loop = asyncio.get_running_loop()
        request = f"{self._nonce}-{next(self._count)}"
        future: asyncio.Future[Answer] = loop.create_future()
        self._open[request] = (loop, future)
        try:
            self._post(event(request))
            return await asyncio.wait_for(future, TIMEOUT_S)
        finally:
            del self._open[request]

    def answer(self, effect: Answer) -> None:
        """Deliver the core's answer to the HTTP handler that asked, if it is still waiting."""
        waiting = self._open.get(effect.request)
        if waiting is not None:
            loop, future = waiting
            loop.call_soon_threadsafe(_resolve, future, effect)


def _resolve(future: "asyncio.Future[Answer]", effect: Answer) -> None:
    if not future.done():
        future.set_result(effect)
