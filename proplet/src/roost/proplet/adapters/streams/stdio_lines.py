"""Conversion between MQTT messages and lines on a program's stdin and stdout, in bounded memory.

A program that reads too slowly loses the oldest lines, never the newest. Every dropped line is
counted.
"""

import binascii
import contextlib
import json
import os
import re
import sys
import threading
import time
from base64 import b64decode, b64encode
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from roost.chassis.received_message import ReceivedMessage
from roost.protocol.task.request import LineFormat

MAX_WAITING_BYTES: Final = 4 * 1024 * 1024
MAX_LINE_BYTES: Final = 262_144
_PIPE_BYTES: Final = 65_536
_MAX_PIPE_BYTES: Final = 17 * _PIPE_BYTES
"""More than a pipe holds, which is 16 pages of up to 64 KiB."""
_POLL_S: Final = 0.01
UNREAD: Final = "the program stopped before it read all messages"
_MARKERS: Final = {
    "error_lines": re.compile(rb'\{"error":').match,
    "warning_lines": re.compile(rb'\{"warnings":(?! ?(?:\[\]|null))').match,
    "incomplete_lines": re.compile(rb'"missing":\["').search,
    "flagged_lines": re.compile(rb'"(?:flagged|anomaly)": ?true').search,
}


@dataclass(slots=True)
class StreamStats:
    """Thread-safe statistics for one stream.

    Attributes:
        read: The number of lines delivered to the program.
        printed: The number of its lines that were published.
        dropped: The number of lines lost in either direction.
        trouble: The reason for the most recent drop.
        clock: Returns monotonic time in seconds.
        on_first_read: Called before the first line is delivered to the program.
    """

    read: int = 0
    printed: int = 0
    dropped: int = 0
    trouble: str | None = None
    clock: Callable[[], float] = time.monotonic
    on_first_read: Callable[[], None] = lambda: None
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _marked: Counter[str] = field(default_factory=Counter)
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
            return progress | self._marked

    def line_counts(self) -> dict[str, int]:
        """Return the counts of lines alone, named as in `to_progress`."""
        with self._lock:
            return {"read": self.read, "printed": self.printed, **self._marked}

    def count_stdin_line(self) -> None:
        """Count a line delivered to the program."""
        if not self.read:
            self.on_first_read()
        with self._lock:
            self.read += 1
            self._waited_s -= self.clock()

    def count_stdout_line(self, payload: bytes = b"") -> None:
        """Count a published line, and its error, warnings, missing inputs or flag."""
        with self._lock:
            for name, find in _MARKERS.items():
                if find(payload):
                    self._marked[name] += 1
            self.printed += 1
            self._waited_s += self.clock()

    def drop(self, why: str, lines: int = 1) -> None:
        """Count dropped lines and record the reason."""
        if lines:
            with self._lock:
                self.dropped += lines
                self.trouble = why


class StdinWriter:
    """A writer that feeds lines to a pipe on its own thread, since the program may never read.

    Attributes:
        read_end: The file descriptor for the program's standard input.
    """

    def __init__(self, counts: StreamStats) -> None:
        """Create the pipe and start the thread."""
        self.read_end, self._write_end = os.pipe()
        self._counts = counts
        self._lines: deque[bytes] = deque()
        self._size = 0
        self._written = bytearray()
        self._changed = threading.Condition()
        self._ended = False
        self._thread = threading.Thread(target=self._write, name="stream", daemon=True)
        self._thread.start()

    def put(self, line: bytes) -> None:
        """Queue a line for the program's stdin, dropping the oldest lines if the queue is full."""
        with self._changed:
            self._lines.append(line)
            self._size += len(line)
            while self._size > MAX_WAITING_BYTES:
                self._size -= len(self._lines.popleft())
                self._counts.drop("the program reads more slowly than messages arrive")
            self._changed.notify()

    def end_input(self) -> None:
        """Close the program's standard input after the queued lines."""
        with self._changed:
            self._ended = True
            self._changed.notify()

    def close(self) -> list[bytes]:
        """Close the pipe after the program has exited, and return the lines that it left unread."""
        with self._changed:
            queued = list(self._lines)
            self._lines.clear()
            self.end_input()
        if sys.platform != "win32":  # Windows has no streams.
            os.set_blocking(self.read_end, False)
        in_pipe, is_writing = b"", True
        while is_writing:
            self._thread.join(_POLL_S)
            is_writing = self._thread.is_alive()
            with contextlib.suppress(BlockingIOError):
                while chunk := os.read(self.read_end, _PIPE_BYTES):
                    in_pipe += chunk
        os.close(self.read_end)
        unread = [line + b"\n" for line in in_pipe.split(b"\n")[:-1]]
        self._counts.read -= len(unread)
        if unread and self._written[-len(in_pipe) - 1 : -len(in_pipe)].strip(b"\n"):
            del unread[0]
            self._counts.drop(self._counts.trouble or UNREAD)
        return unread + queued

    def _write(self) -> None:
        while rest := memoryview(self._next_chunk()):
            del self._written[:-_MAX_PIPE_BYTES]  # It shows where the first unread line begins.
            self._written += rest
            while rest:
                rest = rest[os.write(self._write_end, rest) :]
        os.close(self._write_end)

    def _next_chunk(self) -> bytearray:
        """Wait for the next lines. The result is empty at the end of the input."""
        chunk = bytearray()
        with self._changed:
            self._changed.wait_for(lambda: self._ended or self._lines)
            while self._lines and len(chunk) < _PIPE_BYTES:
                chunk += self._lines.popleft()
                self._counts.count_stdin_line()
            self._size -= len(chunk)
        return chunk


class StdoutSplitter:
    """A splitter that turns each line of a program's output into one message's payload."""

    def __init__(
        self, publish: Callable[[Sequence[bytes]], None], form: LineFormat, counts: StreamStats
    ) -> None:
        """Initialize a splitter that passes the payloads of each chunk to ``publish``."""
        self._publish, self._form, self._counts = publish, form, counts
        self._rest = b""

    def take(self, chunk: bytes) -> None:
        """Publish the complete lines in a chunk of stdout."""
        *lines, rest = (self._rest + chunk).split(b"\n")
        self._rest = rest[: MAX_LINE_BYTES + 2]  # still too long without a carriage return
        if payloads := [payload for line in lines if (payload := self._decode(line)) is not None]:
            self._publish(payloads)

    def flush(self) -> None:
        """Publish the final line if it has no trailing newline."""
        if self._rest:
            self.take(b"\n")

    def _decode(self, line: bytes) -> bytes | None:
        line = line.removesuffix(b"\r")
        if len(line) > MAX_LINE_BYTES:
            self._counts.drop(f"the program printed a line longer than {MAX_LINE_BYTES} bytes")
            return None
        try:
            return b64decode(line, validate=True) if self._form is LineFormat.BASE64 else line
        except binascii.Error:
            self._counts.drop(
                'the program printed invalid base64; to publish text, set "lines": "json-base64"'
            )
            return None


def format_line(message: ReceivedMessage, form: LineFormat) -> bytes:
    """Format an MQTT message as one line for a streaming task's standard input.

    Raises:
        ValueError: If the payload is not UTF-8 (JSON format) or has several lines (text).
    """
    if form is LineFormat.BASE64:
        return b64encode(message.payload) + b"\n"
    if form is not LineFormat.TEXT:
        content = message.payload if form is LineFormat.JSON else b64encode(message.payload)
        try:
            payload = content.decode()
        except UnicodeDecodeError:
            text = f"a message on {message.topic} is not UTF-8 text"
            raise ValueError(f'{text}: set "lines": "json-base64" on the stream') from None
        envelope = {"topic": message.topic, "payload": payload}
        return json.dumps(envelope, ensure_ascii=False).encode() + b"\n"
    line = message.payload.removesuffix(b"\n").removesuffix(b"\r")
    if b"\n" in line:
        text = f"a message on {message.topic} has several lines"
        raise ValueError(f'{text}: set "lines": "json" on the stream, or "base64" for binary data')
    return line + b"\n"
