"""One worker process: started, fed, drained, watched and, where need be, killed."""

import ast
import contextlib
import marshal
import os
import selectors
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from roost.proplet.guest.starter import START_LIMIT_S, Starter

READ_BYTES: Final = 262_144
LOOK_S: Final = 0.1
_SIGKILL: Final = 9
_STREAMS: Final = ("stdout", "stderr", "news")


class Stopper:
    """Ends a running guest from another thread."""

    def __init__(self) -> None:
        self._event = -1  # where there is none, ``stopped`` is looked at now and then
        if sys.platform == "linux":
            self._event = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self.stopped = False

    def stop(self) -> None:
        """Kill the guest now, or as soon as it starts."""
        self.stopped = True
        if sys.platform == "linux":
            os.eventfd_write(self._event, 1)

    def fileno(self) -> int:
        """Return the descriptor that becomes readable at ``stop``."""
        return self._event

    def __del__(self) -> None:
        if self._event >= 0:
            os.close(self._event)


@dataclass(frozen=True, slots=True)
class Watch:
    """What ends a worker before its time, and who hears of what it does.

    Attributes:
        wall_s: Seconds from the guest's first instruction; None: no limit.
        start_s: Seconds until then.
        look: Called every 0.1 s while the guest runs, with the worker's process id; a text is the
            reason to kill it.
        sink: Called with ``"stdout"`` or ``"stderr"`` and bytes; a text is the reason to kill it.
        stopper: Lets another thread kill it.
    """

    wall_s: float | None = None
    start_s: float = START_LIMIT_S
    look: Callable[[int], str | None] = lambda _worker: None
    sink: Callable[[str, bytes], str | None] = lambda _stream, _chunk: None
    stopper: Stopper | None = None


@dataclass(slots=True)
class Ended:
    """How a worker process ended.

    Attributes:
        news: Its last line of news, or None if it died without one.
        killed: Why it was killed: ``time``, ``start``, ``stopped`` or a watcher's reason.
        status: Exit status as ``subprocess`` has it; negative: the signal. Who is killed with the
            process that started it has no time to tell.
        wall_s: Seconds since the guest began.
        cpu_s: Seconds of processor time of the whole process.
        peak_kb: Largest resident size seen.
    """

    news: dict[str, Any] | None = None
    killed: str | None = None
    status: int = -_SIGKILL
    wall_s: float = 0.0
    cpu_s: float = 0.0
    peak_kb: int = 0


def work(
    job: Mapping[str, Any], watch: Watch, bytecode: Path, starter: Starter | None = None
) -> Ended:
    """Run one worker process to its end.

    Args:
        job: What ``roost.proplet.worker.entry`` is to do.
        watch: When to kill it, who gets its output.
        bytecode: As for ``Starter.start``.
        starter: Starts it; None: one of its own.

    Raises:
        OSError: this device cannot start a process.
    """
    if sys.platform != "linux":
        raise OSError("workers are forks on Linux alone")
    starter = starter or Starter()
    order = os.memfd_create("job", os.MFD_CLOEXEC)
    ours, theirs = list[int](), [order]
    try:
        with open(order, "wb", closefd=False) as target:
            marshal.dump(dict(job), target)
        os.lseek(order, 0, os.SEEK_SET)
        for _stream in _STREAMS:
            reads, writes = os.pipe2(os.O_CLOEXEC)
            ours.append(reads)
            theirs.append(writes)
        given = () if job.get("stdin", -1) < 0 else (job["stdin"],)
        worker = starter.start((*theirs, *given), bytecode)
    except BaseException:
        for number in ours:
            os.close(number)
        raise
    finally:
        for number in theirs:
            os.close(number)
    return _Supervision(worker, starter, dict(zip(ours, _STREAMS, strict=True)), watch).run()


@dataclass(slots=True)
class _Supervision:
    worker: int
    starter: Starter
    streams: dict[int, str]
    watch: Watch
    ended: Ended = field(default_factory=Ended)
    began: float | None = None
    _lines: bytes = b""

    def run(self) -> Ended:
        try:
            with selectors.DefaultSelector() as selector:
                for number, name in self.streams.items():
                    selector.register(number, selectors.EVENT_READ, name)
                if self.watch.stopper is not None:
                    selector.register(self.watch.stopper, selectors.EVENT_READ, "stop")
                self._loop(selector, set(self.streams))
        except BaseException:
            self._kill("stopped")
            raise
        finally:
            for number in self.streams:
                os.close(number)
        if self.began is not None:
            self.ended.wall_s = time.monotonic() - self.began
        return self.ended

    def _loop(self, selector: selectors.BaseSelector, open_streams: set[int]) -> None:
        start = look_at = time.monotonic()
        while open_streams:
            now = time.monotonic()
            self._check_time(now, start)
            if now >= look_at:
                self._look()
                look_at = now + LOOK_S
            for key, _events in selector.select(self._patience(now, look_at)):
                if key.data == "stop":
                    self._kill("stopped")
                    selector.unregister(key.fileobj)
                    continue
                chunk = os.read(key.fd, READ_BYTES)
                if chunk:
                    self._take(key.data, chunk)
                else:
                    selector.unregister(key.fd)
                    open_streams.discard(key.fd)

    def _patience(self, now: float, look_at: float) -> float:
        until = look_at
        limit = self.watch.wall_s
        if self.ended.killed is None and self.began is not None and limit is not None:
            until = min(until, self.began + limit)
        return max(0.0, until - now)

    def _take(self, stream: str, chunk: bytes) -> None:
        if stream == "news":
            self._lines += chunk
            *whole, self._lines = self._lines.split(b"\n")
            for line in whole:
                self._hear(ast.literal_eval(line.decode()))
        elif self.ended.killed is None:
            self._kill(self.watch.sink(stream, chunk))

    def _hear(self, news: dict[str, Any]) -> None:
        match news["news"]:
            case "ready":
                self.began = time.monotonic()
            case "over":
                self.ended.status, self.ended.cpu_s = news["status"], news["cpu_s"]
            case _:
                self.ended.news = news

    def _check_time(self, now: float, start: float) -> None:
        if self.began is None:
            if now - start > self.watch.start_s:
                self._kill("start")
        elif self.watch.wall_s is not None and now - self.began >= self.watch.wall_s:
            self._kill("time")

    def _look(self) -> None:
        self._measure()
        if self.began is not None and self.ended.killed is None:
            self._kill(self.watch.look(self.worker))

    def _measure(self) -> None:
        """Note the peak resident size: ``ru_maxrss`` would begin with this process's own."""
        with contextlib.suppress(OSError, ValueError, IndexError):  # a zombie has none
            text = Path(f"/proc/{self.worker}/status").read_text(encoding="ascii")
            _, _, rest = text.partition("VmHWM:")
            self.ended.peak_kb = max(self.ended.peak_kb, int(rest.split(maxsplit=1)[0]))

    def _kill(self, reason: str | None) -> None:
        if reason is None:
            return
        if self.ended.killed is None and self.ended.news is None:
            self.ended.killed = reason
        self.starter.kill(self.worker)
