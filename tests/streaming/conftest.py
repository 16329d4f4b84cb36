"""A log in memory."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from threading import Condition

from roost.streaming.record_log import LogUnavailableError, Record


@dataclass
class Log:
    """Topics of one partition each, and how far each name has read them."""

    topics: dict[str, list[tuple[str, bytes]]] = field(default_factory=lambda: defaultdict(list))
    read: dict[tuple[str, str], int] = field(default_factory=dict)
    news: Condition = field(default_factory=Condition)


@dataclass
class MemoryLog:
    """A connection to a log in memory."""

    log: Log
    name: str
    is_down: bool = False

    def send(self, topic: str, records: Sequence[tuple[str, bytes]]) -> list[tuple[int, int]]:
        """Append records."""
        if self.is_down:
            raise LogUnavailableError("away")
        with self.log.news:
            there = self.log.topics[topic]
            there.extend(records)
            self.log.news.notify_all()
            return [(0, len(there) - len(records) + n) for n in range(len(records))]

    def follow(self, topic: str, wait_s: float) -> Iterator[Record | None]:
        """Yield records."""
        place = self.log.read.get((self.name, topic), 0)
        while True:
            there = self.log.topics[topic]
            with self.log.news:
                came = self.log.news.wait_for(partial(self._has, topic, place), wait_s)
            if came:
                key, value = there[place]
                place += 1
                yield Record(topic, 0, place - 1, key.encode(), value)
            else:
                yield None

    def _has(self, topic: str, place: int) -> bool:
        return place < len(self.log.topics[topic])

    def fetch(self, topic: str, partition: int, offsets: Sequence[int]) -> Iterator[bytes]:
        """Yield values."""
        assert partition == 0
        there = self.log.topics[topic]
        for offset in offsets:
            if offset >= len(there):
                raise LogUnavailableError(f"record {offset} of {topic} is not there")
            yield there[offset][1]

    def commit(self, record: Record) -> None:
        """Commit the read offset."""
        self.log.read[self.name, record.topic] = record.offset + 1
