"""Conversion between MQTT messages and lines on a program's stdin and stdout, in bounded memory.

A program that reads too slowly loses the oldest lines, never the newest. A program that prints
faster than the broker accepts is blocked, which also delays its input. While the broker is offline,
printed lines are queued up to a limit and then dropped. Every dropped line is counted.
"""

import contextlib
import json
import os
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.ports import SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.protocol.task.request import LineFormat

MAX_WAITING_BYTES: Final = 4 * 1024 * 1024
MAX_UNSENT: Final = 1000
MAX_LINE_BYTES: Final = 262_144
MAX_HOLD_S: Final = 2.0
"""The longest wait for the broker. The waiting thread is also the one that stops the program."""


@dataclass(slots=True)
class StreamStats:
    """Thread-safe statistics for one stream.

    Attributes:
        read: The number of lines delivered to the program.
        printed: The number of its lines that were published.
        dropped: The number of lines lost in either direction.
        trouble: The reason for the most recent drop.
        clock: Returns monotonic time in seconds.
    """

    read: int = 0
    printed: int = 0
    dropped: int = 0
    trouble: str | None = None
    clock: Callable[[], float] = time.monotonic
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _waited_s: float = 0.0
    _answered: int = 0
    _answer_ms: float | None = None
    _last_sample: tuple[float, int] = field(init=False)

    def __post_init__(self) -> None:
        self._last_sample = (self.clock(), 0)

    def to_progress(self) -> dict[str, Any]:
        """Return the statistics as a progress report, with the rate since the previous call."""
        with self._lock:
            progress: dict[str, Any] = {"read": self.read, "printed": self.printed}
            at, (before, read) = self.clock(), self._last_sample
            self._last_sample = (at, self.read)
            if self.read > read and at > before:
                progress["per_s"] = round((self.read - read) / (at - before), 1)
            # Latency can be measured only if the program prints one line per input line.
            if self.read == self.printed > self._answered:
                self._answer_ms = round(1000 * self._waited_s / (self.read - self._answered), 1)
                self._waited_s, self._answered = 0.0, self.read
            if self.read == self.printed and self._answer_ms is not None:
                progress["answer_ms"] = self._answer_ms
            if self.dropped:
                progress |= {"dropped": self.dropped, "trouble": self.trouble}
            return progress

    def count_stdin_line(self) -> None:
        """Count a line delivered to the program."""
        with self._lock:
            self.read += 1
            self._waited_s -= self.clock()

    def count_stdout_line(self) -> None:
        """Count a line that was published."""
        with self._lock:
            self.printed += 1
            self._waited_s += self.clock()

    def drop(self, why: str) -> None:
        """Count a dropped line and record the reason."""
        with self._lock:
            self.dropped += 1
            self.trouble = why


class StdinWriter:
    """A writer that feeds lines to a pipe on its own thread, since the program may never read."""

    def __init__(self, pipe: int, counts: StreamStats) -> None:
        """Start writing to ``pipe``, which is closed when the input ends."""
        self._pipe, self._counts = pipe, counts
        self._lines: deque[bytes] = deque()
        self._size = 0
        self._changed = threading.Condition()
        self._ended = self._is_closing = False
        self._thread = threading.Thread(target=self._write, name="stream", daemon=True)
        self._thread.start()

    def put(self, line: bytes) -> None:
        """Queue a line for the program's stdin, dropping the oldest lines if the queue is full."""
        with self._changed:
            if self._is_closing:
                self._counts.drop("a message arrived while the program was stopping")
                return
            self._lines.append(line)
            self._size += len(line)
            while self._size > MAX_WAITING_BYTES:
                self._size -= len(self._lines.popleft())
                self._counts.drop("the program reads more slowly than messages arrive")
            self._changed.notify()

    def close(self) -> None:
        """End the program's input after the queued lines."""
        with self._changed:
            self._is_closing = True
            self._changed.notify()

    def end(self) -> None:
        """Stop the thread that writes to stdin. The pipe's read end must already be closed."""
        with self._changed:
            self._ended = True
            self._changed.notify()
        self._thread.join()

    def _write(self) -> None:
        with contextlib.suppress(BrokenPipeError):  # the program exited or closed stdin
            while (line := self._next()) is not None:
                self._counts.count_stdin_line()
                rest = memoryview(line)
                while rest:
                    rest = rest[os.write(self._pipe, rest) :]
        os.close(self._pipe)

    def _next(self) -> bytes | None:
        with self._changed:
            self._changed.wait_for(lambda: self._ended or self._is_closing or self._lines)
            if self._ended or not self._lines:
                return None
            line = self._lines.popleft()
            self._size -= len(line)
            return line


class LinePublisher:
    """A publisher that sends each line of a program's output as one message."""

    def __init__(self, topic: str, session: SessionPort, counts: StreamStats) -> None:
        """Initialize a publisher for ``topic``."""
        self._topic, self._session, self._counts = topic, session, counts
        self._rest = b""
        self._unsent = 0
        self._changed = threading.Condition()

    def take(self, chunk: bytes) -> None:
        """Publish the complete lines in a chunk of stdout, waiting briefly if the queue is full."""
        deadline = time.monotonic() + MAX_HOLD_S
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            self._send(line.removesuffix(b"\r"), deadline)
        self._rest = self._rest[: MAX_LINE_BYTES + 1]

    def flush(self) -> None:
        """Publish the final line if it has no trailing newline."""
        if self._rest:
            self.take(b"\n")

    def _send(self, line: bytes, until: float) -> None:
        if len(line) > MAX_LINE_BYTES:
            self._counts.drop(f"the program printed a line longer than {MAX_LINE_BYTES} bytes")
            return
        with self._changed:
            if not self._has_room(until):
                self._counts.drop(f"{MAX_UNSENT} output lines are already queued for the broker")
                return
            self._unsent += 1
        self._session.publish(Publish(self._topic, line, durable=False), self._sent)

    def _has_room(self, until: float) -> bool:
        """Return whether the publish queue has room, waiting only if the broker is connected."""
        timeout_s = until - time.monotonic() if self._session.connected else 0.0
        return self._changed.wait_for(lambda: self._unsent < MAX_UNSENT, timeout_s)

    def _sent(self, problem: str | None) -> None:
        with self._changed:
            self._unsent -= 1
            self._changed.notify()
        if problem is None:
            self._counts.count_stdout_line()
        else:
            self._counts.drop(problem)


def format_line(message: ReceivedMessage, form: LineFormat) -> bytes:
    """Format an MQTT message as one line for a streaming task's standard input.

    Raises:
        ValueError: If the payload is not UTF-8 (JSON format) or has several lines (otherwise).
    """
    if form is LineFormat.JSON:
        try:
            payload = message.payload.decode()
        except UnicodeDecodeError:
            raise ValueError(f"a message on {message.topic} is not UTF-8 text") from None
        envelope = {"topic": message.topic, "payload": payload}
        return json.dumps(envelope, ensure_ascii=False).encode() + b"\n"
    line = message.payload.removesuffix(b"\n").removesuffix(b"\r")
    if b"\n" in line:
        text = f"a message on {message.topic} has several lines"
        raise ValueError(f'{text}: set "lines": "json" on the stream')
    return line + b"\n"
