"""Topic subscriptions for streaming tasks, multiplexed over the proplet's one connection."""

import contextlib
import os
import threading
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.chassis.logs import get_logger
from roost.chassis.ports import SUBSCRIBE_TIMEOUT_S, AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.service import PeriodicTask
from roost.proplet.adapters.streams.load_balancing import PRESENCES, StreamLoadBalancer
from roost.proplet.adapters.streams.stdio_lines import (
    LinePublisher,
    StdinWriter,
    StreamStats,
    format_line,
)
from roost.proplet.errors import InputUnavailableError
from roost.proplet.guest.output_capture import OnProgress, StdioPipes
from roost.protocol.task.request import Readers, TaskStream
from roost.wire.topic import covers, matches, overlaps

STATS_INTERVAL_S: Final = 10.0


@dataclass(frozen=True, eq=False)
class _Reader:
    """A task that is subscribed to topics."""

    task_id: str
    stream: TaskStream
    feed: StdinWriter
    counts: StreamStats

    @property
    def shares(self) -> bool:
        return self.stream.readers is Readers.ONE

    def take(self, message: ReceivedMessage, sharing: StreamLoadBalancer) -> None:
        if not any(matches(topic_filter, message.topic) for topic_filter in self.stream.topics):
            return
        if self.shares and not sharing.is_assigned_here(self.task_id, message):
            return
        try:
            self.feed.put(format_line(message, self.stream.lines))
        except ValueError as error:
            self.counts.drop(str(error))


@dataclass
class TaskStreamManager:
    """The streams that connect tasks' stdin and stdout to MQTT topics.

    The broker sends one copy of a message per matching filter, so when one filter covers another,
    only the wider one is subscribed to.

    Attributes:
        session: The proplet's broker connection.
        filters_file: A file that lists the current filters. The broker session outlives a killed
            proplet and would otherwise keep these subscriptions forever.
        sharing: Decides which messages other devices handle.
    """

    session: SessionPort
    filters_file: Path
    sharing: StreamLoadBalancer
    _readers: list[_Reader] = field(default_factory=list)
    _filters: frozenset[str] = frozenset()
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def sweep(self) -> None:
        """Remove the subscriptions left by an earlier process, once connected."""
        with contextlib.suppress(FileNotFoundError):
            stale_filters = self.filters_file.read_text(encoding="utf-8").splitlines()
            if stale_filters:
                self.session.unsubscribe(stale_filters)

    @contextlib.contextmanager
    def open(
        self, task_id: str, stream: TaskStream, on_progress: OnProgress | None
    ) -> Iterator[StdioPipes]:
        """Connect a task's stdin and stdout to its topics for the duration of the context.

        The context begins once the broker has acknowledged the subscriptions. It also begins after
        a timeout, and immediately while the proplet is offline.

        Args:
            task_id: The task's id.
            stream: The topics to read and the topic to publish to.
            on_progress: Called every ten seconds with the stream's statistics, if they changed.

        Raises:
            InputUnavailableError: If its topics partially overlap those of another task on this
                device.
        """
        counts = StreamStats()
        printer = LinePublisher(stream.to, self.session, counts)
        read_fd, write_fd = os.pipe()
        feed = StdinWriter(write_fd, counts)
        reader = _Reader(task_id, stream, feed, counts)
        try:
            self._change(add=reader)
            # Wait outside the lock, and before other devices leave a share of the messages to us.
            if not self.session.wait_subscribed(SUBSCRIBE_TIMEOUT_S):
                get_logger().warning(
                    "stream.unconfirmed",
                    task=task_id,
                    why=f"the broker did not acknowledge the subscription within "
                    f"{SUBSCRIBE_TIMEOUT_S:g} s, so the task may miss its first messages",
                )
            if reader.shares:
                self.sharing.begin(task_id)
            with _reporting_stats(counts, on_progress):
                yield StdioPipes(read_fd, printer.take, feed.close)
                printer.flush()
        finally:
            if reader.shares:
                self.sharing.end(task_id)
            self._change(remove=reader)
            os.close(read_fd)  # unblocks a pending write with a broken pipe
            feed.end()

    def _change(self, *, add: _Reader | None = None, remove: _Reader | None = None) -> None:
        with self._lock:
            readers = [reader for reader in self._readers if reader is not remove]
            if add is not None:
                readers.append(add)
            wanted = drop_redundant_filters(
                {topic for reader in readers for topic in reader.stream.topics}
            )
            if any(reader.shares for reader in readers):
                wanted |= {PRESENCES}
            self._readers = readers
            added, removed = wanted - self._filters, self._filters - wanted
            self._filters = wanted
            if added or removed:
                self.filters_file.write_text("\n".join(sorted(wanted | removed)), encoding="utf-8")
            if PRESENCES in added:
                self.sharing.clear_peers()  # devices may have been removed while unsubscribed
                self.session.subscribe(PRESENCES, self._on_presence, queued=False)
            if topics := sorted(added - {PRESENCES}):
                # No offline queue: hours of stale messages would delay a task's cancellation.
                self.session.subscribe(topics, self._on_message, retained=False, queued=False)
            if removed:
                self.session.unsubscribe(sorted(removed))

    def _on_message(self, message: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        for reader in self._readers:
            reader.take(message, self.sharing)

    def _on_presence(self, message: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self.sharing.on_presence(message)


def drop_redundant_filters(filters: Iterable[str]) -> frozenset[str]:
    """Return the MQTT topic filters that no other filter in the collection already covers.

    Raises:
        InputUnavailableError: If two filters overlap and neither covers the other.
    """
    result: list[str] = []
    for candidate in sorted(filters, key=lambda name: (name.count("/"), name)):
        if any(covers(other, candidate) for other in result):
            continue
        result = [other for other in result if not covers(candidate, other)]
        clash = next((other for other in result if overlaps(other, candidate)), None)
        if clash is not None:
            text = (
                f"tasks on this device subscribe to overlapping filters '{clash}' and '{candidate}'"
            )
            raise InputUnavailableError(f"{text}; give one of them a filter that covers both")
        result.append(candidate)
    return frozenset(result)


@contextlib.contextmanager
def _reporting_stats(counts: StreamStats, on_progress: OnProgress | None) -> Iterator[None]:
    if on_progress is None:
        yield
        return
    last_report: list[dict[str, Any]] = [StreamStats().to_progress()]

    def look() -> None:
        report = counts.to_progress()
        if report != last_report[0]:
            last_report[0] = report
            on_progress(report)

    every = PeriodicTask(STATS_INTERVAL_S, "stream-counts", look)
    every.start()
    try:
        yield
    finally:
        every.stop()
        look()
