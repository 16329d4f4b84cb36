"""Store and forward: stream output stays on disk until the broker acknowledges it (STREAM-005).

All streams share one queue, which outlives their tasks, so an update cannot reorder lines.
"""

import sqlite3
import threading
import time
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.proplet.adapters.streams.spool_file import SpooledLine, SpoolFile
from roost.proplet.adapters.streams.stdio_lines import StreamStats

DEFAULT_MAX_BYTES: Final = 64 * 1024 * 1024
MAX_UNSENT: Final = 1000
"""The backlog in lines at which a program is slowed down, and the most that only memory holds."""
MAX_HOLD_S: Final = 2.0
"""The longest wait for the broker. The waiting thread is also the one that stops the program."""
_BATCH_LINES: Final = 100
_BATCH_BYTES: Final = 262_144
_POLL_S: Final = 0.2
_SYNC_S: Final = 1.0
_EVICTION_STEPS: Final = 100
_FULL: Final = "the spool is full; raise ROOST_SPOOL_MB on the device to outlast longer outages"


class Spool:
    """A thread-safe, bounded queue on disk, with a thread that publishes it in order."""

    def __init__(
        self, path: Path, session: SessionPort, max_bytes: int = DEFAULT_MAX_BYTES
    ) -> None:
        """Create a spool. The file is opened by ``resume``, or when a stream needs it."""
        self._path, self._session, self._max_bytes = path, session, max_bytes
        self._file: SpoolFile | None = None
        self._changed = threading.Condition()
        self._wake = threading.Event()
        self._sender: threading.Thread | None = None
        self._lines, self._bytes = Counter[str](), Counter[str]()
        self._stats: dict[str, StreamStats] = {}
        self._stored_drops = Counter[str]()
        self._attached: dict[str, int] = {}  # the last id before each running stream's lines
        self._unstored: list[SpooledLine] = []
        self._in_flight: deque[SpooledLine] = deque()
        self._responses: dict[int, str | None] = {}
        self._last_id = self._sent_id = self._delivered_id = self._deleted_id = 0
        self._disk_error = ""
        self._is_closed = False

    @property
    def has_backlog(self) -> bool:
        """Whether any line awaits the broker's acknowledgement."""
        return bool(self._lines)

    def backlog(self, stream: str) -> int:
        """Return the number of a stream's lines that the broker has not acknowledged."""
        return self._lines[stream]

    def resume(self) -> None:
        """Start publishing the lines that an earlier process left."""
        if self._path.exists():
            with self._changed:
                self._start()

    def close(self) -> None:
        """Stop publishing. Unacknowledged lines stay in the file."""
        with self._changed:
            self._is_closed, sender = True, self._sender
        self._wake.set()
        if sender is not None:
            sender.join()

    @contextmanager
    def attach(self, stream: str) -> Iterator[StreamStats]:
        """Yield the statistics of one run of a stream, which include the drops of earlier runs."""
        with self._changed:
            self._start()
            earlier = self._stats_of(stream)
            stats = StreamStats(dropped=earlier.dropped, trouble=earlier.trouble)
            self._stats[stream], self._attached[stream] = stats, self._last_id
        try:
            yield stats
        finally:
            with self._changed:
                if self._stats.get(stream) is stats:
                    del self._attached[stream]
                    if not stats.dropped:
                        del self._stats[stream]
                self._commit()
            self._wake.set()

    def append(self, stream: str, topic: str, payloads: Sequence[bytes]) -> None:
        """Store messages of an attached stream, then wait briefly if the broker is behind."""
        with self._changed:
            self._start()
            numbered = enumerate(payloads, self._last_id + 1)
            lines = [SpooledLine(id_, stream, topic, payload) for id_, payload in numbered]
            self._last_id += len(lines)
            self._lines[stream] += len(lines)
            self._bytes[stream] += sum(line.size for line in lines)
            self._unstored += lines
            self._commit()
            self._wake.set()
            self.wait_for_broker(stream, MAX_UNSENT)
            self._drop(self._unstored[MAX_UNSENT:], f"cannot write the spool: {self._disk_error}")
            del self._unstored[MAX_UNSENT:]
            self._evict()

    def wait_for_broker(self, stream: str, max_lines: int = 0) -> None:
        """Wait briefly, and only while connected, until a stream's backlog is small enough."""

        def has_room() -> bool:
            return self._lines[stream] <= max_lines and self._bytes[stream] <= self._max_bytes // 2

        with self._changed:
            self._changed.wait_for(lambda: has_room() or not self._session.connected, MAX_HOLD_S)

    def _start(self) -> None:
        if self._is_closed:
            return
        if self._file is None and not self._lines:  # Opening the file restarts the ids.
            with self._handling_disk_errors():
                self._open()
        if self._sender is None:
            self._sender = threading.Thread(target=self._send, name="spool", daemon=True)
            self._sender.start()

    def _open(self) -> None:
        file = SpoolFile(self._path)
        try:
            backlog, losses = file.backlog(), file.losses()
        except sqlite3.Error:
            file.close()
            raise
        self._file = file
        self._sent_id = self._delivered_id = self._deleted_id = 0
        for stream, lines, size, last_id in backlog:
            self._lines[stream], self._bytes[stream] = lines, size
            self._last_id = max(self._last_id, last_id)
        for stream, dropped, reason in losses:
            self._stats_of(stream).drop(reason, dropped - self._stored_drops[stream])
            self._stored_drops[stream] = dropped

    @contextmanager
    def _handling_disk_errors(self) -> Iterator[None]:
        """Log a disk error instead of raising it, and discard the file if it is corrupt."""
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            if str(error) != self._disk_error:
                get_logger().error("spool.failed", file=str(self._path), why=str(error))
            self._disk_error = str(error)
            if type(error) is sqlite3.DatabaseError:
                self._discard_file()

    def _discard_file(self) -> None:
        self._close_file()
        with suppress(OSError):
            for path in self._path.parent.glob(f"{self._path.name}*"):
                path.unlink()
        before, self._lines, self._bytes = self._lines, Counter(), Counter()
        for line in (*self._in_flight, *self._unstored):
            self._lines[line.stream] += 1
            self._bytes[line.stream] += line.size
        for stream, lost in (before - self._lines).items():
            self._stats_of(stream).drop("the spool file was corrupt", lost)
        self._stored_drops.clear()

    def _close_file(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _commit(self, evicted: Sequence[SpooledLine] = ()) -> bool:
        """Write all changes to the file; return False if there are none or the write fails."""
        losses = {
            stream: (stats.dropped, stats.trouble)
            for stream, stats in self._stats.items()
            if stats.dropped != self._stored_drops[stream]
        }
        if evicted:
            stream = evicted[0].stream
            losses[stream] = (self._stats_of(stream).dropped + len(evicted), _FULL)
        if self._file and (self._unstored or losses or self._delivered_id != self._deleted_id):
            with self._handling_disk_errors():
                self._file.commit(self._unstored, self._delivered_id, losses, evicted)
                self._unstored, self._deleted_id = [], self._delivered_id
                for stream, (dropped, _) in losses.items():
                    self._stored_drops[stream] = dropped
                self._drop(evicted, _FULL)
                return True
        return False

    def _evict(self) -> None:
        """Drop the oldest lines of the stream with the largest backlog until the spool fits."""
        with self._handling_disk_errors():
            while self._file is not None and self._bytes.total() > self._max_bytes:
                ((largest, _),) = self._bytes.most_common(1)
                step = self._max_bytes // _EVICTION_STEPS
                oldest = self._file.read(self._sent_id, step, stream=largest)
                if not oldest or not self._commit(oldest):
                    return

    def _stats_of(self, stream: str) -> StreamStats:
        return self._stats.get(stream) or self._stats.setdefault(stream, StreamStats())

    def _drop(self, lines: Sequence[SpooledLine], reason: str) -> None:
        for line in lines:
            self._stats_of(line.stream).drop(reason)
            self._release(line)

    def _release(self, line: SpooledLine) -> None:
        self._lines[line.stream] -= 1
        self._bytes[line.stream] -= line.size
        if not self._lines[line.stream]:
            del self._lines[line.stream], self._bytes[line.stream]

    def _send(self) -> None:
        """Publish lines until the spool is closed, or has neither lines nor running streams."""
        next_sync, overdue_id = 0.0, 0
        while True:
            self._wake.clear()
            with self._changed:
                self._apply_responses()
                self._commit()
                self._changed.notify_all()
                if self._is_closed or not (self._lines or self._attached):
                    self._finish()
                    return
                if time.monotonic() >= next_sync:
                    # To limit SD card wear, lines that are delivered promptly are not synced.
                    if self._lines and self._delivered_id < overdue_id:
                        self._sync()
                    next_sync, overdue_id = time.monotonic() + _SYNC_S, self._last_id
                batch = self._next_batch()
            for line in batch:
                message = Publish(line.topic, line.payload, durable=False)
                self._session.publish(message, partial(self._on_response, line.id, batch[-1].id))
            if not batch:
                self._wake.wait(_POLL_S if self._lines else _SYNC_S)

    def _sync(self) -> None:
        if self._file is not None:
            with self._handling_disk_errors():
                self._file.sync()

    def _finish(self) -> None:
        self._sync()
        self._close_file()
        self._sender = None
        self._stats.clear()
        self._stored_drops.clear()

    def _next_batch(self) -> list[SpooledLine]:
        """Return the next lines to publish: few, because heartbeats share the connection."""
        if (
            not self._session.connected
            or self._sent_id == self._last_id
            or len(self._in_flight) > _BATCH_LINES
            or sum(len(line.payload) for line in self._in_flight) > _BATCH_BYTES
        ):
            return []
        batch: list[SpooledLine] = []
        with self._handling_disk_errors():
            if self._file is not None:
                batch = self._file.read(self._sent_id, _BATCH_BYTES, _BATCH_LINES)
            if not batch:
                batch, self._unstored = self._unstored[:_BATCH_LINES], self._unstored[_BATCH_LINES:]
        if batch:
            self._sent_id = batch[-1].id
            self._in_flight += batch
        return batch

    def _on_response(self, line_id: int, last_of_batch: int, problem: str | None) -> None:
        """Record the broker's response, without making the network thread wait for the disk."""
        self._responses[line_id] = problem
        if line_id == last_of_batch:
            self._wake.set()

    def _apply_responses(self) -> None:
        while self._in_flight and self._in_flight[0].id in self._responses:
            line = self._in_flight.popleft()
            if (problem := self._responses.pop(line.id)) is not None:
                self._stats_of(line.stream).drop(str(problem))
            elif line.id > self._attached.get(line.stream, line.id):
                self._stats_of(line.stream).count_stdout_line(line.payload)
            self._release(line)
            self._delivered_id = line.id
