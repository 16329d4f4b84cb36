"""Looks up what an invitation offers its phone outside of tasks: a file and a list of names."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from roost.chassis.errors import ChassisError
from roost.chassis.transfer.transport import Transport
from roost.ios_bridge.adapters.file_parts import cache_file
from roost.ios_bridge.adapters.file_stores import FileCache
from roost.protocol.phone.messages import FeedEntry, PhoneActivity, PhoneFeed, PhoneFile
from roost.wire.json import read_json
from roost.wire.refusal import RejectedError
from starlette.concurrency import run_in_threadpool

_LOOKUP_TIMEOUT_S: Final = 5.0
_QUEUE_TIMEOUT_S: Final = 30.0
_MAX_REMEMBERED: Final = 64
_NAME: Final = "feed"
_Result = TypeVar("_Result")


@dataclass(frozen=True, slots=True)
class FeedReader:
    """A reader of phones' feeds.

    Attributes:
        cache: Cache from which phones download files.
        transport: Connection to the broker.
        timeout_s: Timeout for each piece of a transfer.
    """

    cache: FileCache
    transport: Transport
    timeout_s: float
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _fetched: dict[str, PhoneFile] = field(default_factory=dict)

    async def read(self, feed: PhoneFeed) -> FeedEntry | None:
        """Cache a feed's current file and describe it; return None if the feed has none.

        Raises:
            TimeoutError: If the phone must retry later.
        """
        return await self._run(lambda: self._fetch(feed))

    async def is_active(self, activity: PhoneActivity, name: str) -> bool | None:
        """Return whether a list contains a name, or None if there is no such list.

        Raises:
            TimeoutError: If the phone must retry later.
        """
        names = await self._run(lambda: self._read_value(activity.topic, [activity.key]))
        return name in names if isinstance(names, list) else None

    async def _run(self, lookup: Callable[[], _Result]) -> _Result:
        """Run one lookup at a time, so that lookups cannot delay the transfers of tasks."""
        async with asyncio.timeout(_QUEUE_TIMEOUT_S):
            await self._lock.acquire()
        try:
            return await run_in_threadpool(lookup)
        except (ChassisError, RejectedError) as error:
            raise TimeoutError from error
        finally:
            self._lock.release()

    def _fetch(self, feed: PhoneFeed) -> FeedEntry | None:
        if (entry := self._look_up(feed)) is None:
            return None
        file = self._fetched.pop(entry.sha256, None)
        if file is None or not self._is_cached(file):
            with self.cache.temporary() as path:
                stable = self.transport.fetch_topic(entry.topic, path, self.timeout_s)
                file = cache_file(self.cache, _NAME, path, stable)
        self._fetched[file.sha256] = file
        if len(self._fetched) > _MAX_REMEMBERED:
            del self._fetched[next(iter(self._fetched))]
        return FeedEntry(topic=entry.topic, **dict(file))

    def _is_cached(self, file: PhoneFile) -> bool:
        parts = (file.parts.stable.sha256, file.parts.rest) if file.parts else ()
        return all(map(self.cache.find, (file.sha256, *parts)))

    def _look_up(self, feed: PhoneFeed) -> FeedEntry | None:
        value = self._read_value(feed.topic, feed.path)
        try:
            fields = {name: value[name] for name in ("topic", "sha256", "size")}
            entry = FeedEntry(name=_NAME, **fields)
        except (ValueError, LookupError, TypeError):
            return None
        return entry if entry.size <= self.cache.max_bytes else None

    def _read_value(self, topic: str, keys: Iterable[str | int]) -> Any:
        """Return a value of a retained JSON document, or None if the document lacks it."""
        with self.cache.temporary() as path:
            self.transport.fetch_topic(topic, path, _LOOKUP_TIMEOUT_S)
            try:
                value: Any = read_json(path.read_bytes())
                for key in keys:
                    value = value[key]
            except (ValueError, LookupError, TypeError):
                return None
        return value
