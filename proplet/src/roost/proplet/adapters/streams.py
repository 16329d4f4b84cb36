"""Which tasks of this proplet read which topics, over its one connection."""

import contextlib
import os
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.chassis.ports import SessionPort, Token
from roost.chassis.received import Received
from roost.chassis.service import Every
from roost.proplet.adapters.shared_streams import PRESENCES, Sharing
from roost.proplet.adapters.stdio_lines import Counts, Feed, Printer, line_of
from roost.proplet.errors import InputUnavailable
from roost.proplet.guest.output import OnProgress, Piped
from roost.protocol.task.request import Readers, TaskStream
from roost.wire.topic import covers, matches, overlaps

TELL_EVERY_S: Final = 10.0


@dataclass(frozen=True, eq=False)
class _Reader:
    """A task that reads topics."""

    task_id: str
    stream: TaskStream
    feed: Feed
    counts: Counts

    @property
    def shares(self) -> bool:
        return self.stream.readers is Readers.ONE

    def take(self, message: Received, sharing: Sharing) -> None:
        if not any(matches(each, message.topic) for each in self.stream.topics):
            return
        if self.shares and not sharing.is_mine(self.task_id, message):
            return
        try:
            self.feed.put(line_of(message, self.stream.lines))
        except ValueError as error:
            self.counts.drop(str(error))


@dataclass
class Streams:
    """Lets tasks read topics and publish what they print.

    A broker sends a copy of a message for each filter that covers its topic, so of filters of which
    one covers the other only the wider one is subscribed to.

    Attributes:
        session: The proplet's connection.
        memory: File with the present filters: the broker's session outlives a killed proplet, and
            would send it their messages for ever.
        sharing: Knows which messages are for other devices.
    """

    session: SessionPort
    memory: Path
    sharing: Sharing
    _readers: list[_Reader] = field(default_factory=list)
    _filters: frozenset[str] = frozenset()
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def sweep(self) -> None:
        """End the subscriptions of an earlier process, once there is a connection."""
        with contextlib.suppress(FileNotFoundError):
            left = self.memory.read_text(encoding="utf-8").splitlines()
            if left:
                self.session.unsubscribe(left)

    @contextlib.contextmanager
    def open(self, task_id: str, stream: TaskStream, tell: OnProgress | None) -> Iterator[Piped]:
        """Give a task its topics as standard input until it has ended.

        Args:
            task_id: The task.
            stream: What it reads, and where its lines go.
            tell: Hears every ten seconds how much it has read and printed, if anything changed.

        Raises:
            InputUnavailable: its topics overlap those of another task here.
        """
        counts = Counts()
        printer = Printer(stream.to, self.session, counts)
        reads, writes = os.pipe()
        feed = Feed(writes, counts)
        reader = _Reader(task_id, stream, feed, counts)
        try:
            self._change(add=reader)
            if reader.shares:
                self.sharing.begin(task_id)
            with _telling(counts, tell):
                yield Piped(reads, printer.take)
                printer.flush()
        finally:
            if reader.shares:
                self.sharing.end(task_id)
            self._change(remove=reader)
            os.close(reads)  # whoever still writes hears that nobody reads
            feed.end()
            os.close(writes)

    def _change(self, *, add: _Reader | None = None, remove: _Reader | None = None) -> None:
        with self._lock:
            readers = [each for each in self._readers if each is not remove]
            if add is not None:
                readers.append(add)
            wanted = widest({each for reader in readers for each in reader.stream.topics})
            if any(reader.shares for reader in readers):
                wanted |= {PRESENCES}
            self._readers = readers
            new, gone = wanted - self._filters, self._filters - wanted
            self._filters = wanted
            if new or gone:
                self.memory.write_text("\n".join(sorted(wanted | gone)), encoding="utf-8")
            if PRESENCES in new:
                self.sharing.forget()  # nobody told of devices that were removed meanwhile
                self.session.subscribe(PRESENCES, self._learn, queued=False)
            if topics := sorted(new - {PRESENCES}):
                # Hours of them would come before a task's cancellation, and be stale.
                self.session.subscribe(topics, self._take, retained=False, queued=False)
            if gone:
                self.session.unsubscribe(sorted(gone))

    def _take(self, message: Received, token: Token) -> None:
        self.session.ack(token)
        for reader in self._readers:
            reader.take(message, self.sharing)

    def _learn(self, message: Received, token: Token) -> None:
        self.session.ack(token)
        self.sharing.learn(message)


def widest(filters: Iterable[str]) -> frozenset[str]:
    """Return the filters that no other one covers.

    Raises:
        InputUnavailable: two cover some topics in common, and each others that the other does not.
    """
    found: list[str] = []
    for each in sorted(filters, key=lambda name: (name.count("/"), name)):
        if any(covers(other, each) for other in found):
            continue
        found = [other for other in found if not covers(each, other)]
        clash = next((other for other in found if overlaps(other, each)), None)
        if clash is not None:
            text = f"tasks on this device read '{clash}' and '{each}', which overlap"
            raise InputUnavailable(f"{text}: let one of them read what covers both")
        found.append(each)
    return frozenset(found)


@contextlib.contextmanager
def _telling(counts: Counts, tell: OnProgress | None) -> Iterator[None]:
    if tell is None:
        yield
        return
    told: list[dict[str, Any]] = [Counts().told()]

    def look() -> None:
        found = counts.told()
        if found != told[0]:
            told[0] = found
            tell(found)

    every = Every(TELL_EVERY_S, "stream-counts", look)
    every.start()
    try:
        yield
    finally:
        every.stop()
        look()
