"""Supervision of one worker process: starting it, reading its output and enforcing limits."""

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

from roost.proplet.guest.anonymous_file import open_anonymous_file
from roost.proplet.guest.fork_server_client import START_LIMIT_S, ForkServerClient
from roost.proplet.guest.stopper import Stopper

READ_BYTES: Final = 262_144
POLL_S: Final = 0.1
_SIGKILL: Final = 9
_STREAMS: Final = ("stdout", "stderr", "news")


@dataclass(frozen=True, slots=True)
class WorkerLimits:
    """The limits and callbacks that supervise a worker.

    Attributes:
        wall_s: The time limit in seconds from the guest's first instruction, or None for no limit.
        start_s: The time limit in seconds for reaching that instruction.
        check: Called with the worker's process id every 0.1 s while the guest runs. Returns a
            reason to kill the worker, or None.
        sink: Called with ``"stdout"`` or ``"stderr"`` and a chunk. Returns the same as ``check``.
        stopper: Lets another thread kill the worker.
    """

    wall_s: float | None = None
    start_s: float = START_LIMIT_S
    check: Callable[[int], str | None] = lambda _worker: None
    sink: Callable[[str, bytes], str | None] = lambda _stream, _chunk: None
    stopper: Stopper | None = None


@dataclass(slots=True)
class WorkerResult:
    """The result of a worker process.

    Attributes:
        final_message: Its final status message, or None if it died without sending one.
        killed: The reason it was killed: ``time``, ``start``, ``stopped`` or a callback's reason.
        status: The exit status as in ``subprocess``, negative for a signal. Defaults to SIGKILL,
            because no status is reported if the worker is killed together with its starter.
        wall_s: The seconds since the guest started.
        cpu_s: The CPU time of the whole process, in seconds.
        peak_kb: The largest observed resident set size.
    """

    final_message: dict[str, Any] | None = None
    killed: str | None = None
    status: int = -_SIGKILL
    wall_s: float = 0.0
    cpu_s: float = 0.0
    peak_kb: int = 0


def run_worker(
    job: Mapping[str, Any],
    watch: WorkerLimits,
    bytecode: Path,
    starter: ForkServerClient | None = None,
) -> WorkerResult:
    """Run one worker process to completion.

    Args:
        job: The job for ``roost.proplet.worker.entry``.
        watch: The worker's limits and callbacks.
        bytecode: See ``ForkServerClient.start``.
        starter: Starts the worker. If None, a new starter is created.

    Raises:
        OSError: If the process cannot be started.
    """
    if sys.platform != "linux":
        raise OSError("forked workers are supported only on Linux")
    starter = starter or ForkServerClient()
    job_fd = open_anonymous_file()
    parent_fds, child_fds = list[int](), [job_fd]
    try:
        with open(job_fd, "wb", closefd=False) as target:
            marshal.dump(dict(job), target)
        os.lseek(job_fd, 0, os.SEEK_SET)
        for _stream in _STREAMS:
            read_fd, write_fd = os.pipe2(os.O_CLOEXEC)
            parent_fds.append(read_fd)
            child_fds.append(write_fd)
        stdin_fds = () if job.get("stdin", -1) < 0 else (job["stdin"],)
        worker = starter.start((*child_fds, *stdin_fds), bytecode)
    except BaseException:
        for fd in parent_fds:
            os.close(fd)
        raise
    finally:
        for fd in child_fds:
            os.close(fd)
    return _Supervision(worker, starter, dict(zip(parent_fds, _STREAMS, strict=True)), watch).run()


@dataclass(slots=True)
class _Supervision:
    worker: int
    starter: ForkServerClient
    streams: dict[int, str]
    watch: WorkerLimits
    ended: WorkerResult = field(default_factory=WorkerResult)
    began: float | None = None
    _lines: bytes = b""

    def run(self) -> WorkerResult:
        try:
            with selectors.DefaultSelector() as selector:
                for fd, name in self.streams.items():
                    selector.register(fd, selectors.EVENT_READ, name)
                if self.watch.stopper is not None:
                    selector.register(self.watch.stopper, selectors.EVENT_READ, "stop")
                self._loop(selector, set(self.streams))
        except BaseException:
            self._kill("stopped")
            raise
        finally:
            for fd in self.streams:
                os.close(fd)
        if self.began is not None:
            self.ended.wall_s = time.monotonic() - self.began
        return self.ended

    def _loop(self, selector: selectors.BaseSelector, open_streams: set[int]) -> None:
        start = next_check = time.monotonic()
        while open_streams:
            now = time.monotonic()
            self._check_time(now, start)
            if now >= next_check:
                self._poll()
                next_check = now + POLL_S
            for key, _events in selector.select(self._select_timeout_s(now, next_check)):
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

    def _select_timeout_s(self, now: float, look_at: float) -> float:
        until = look_at
        limit = self.watch.wall_s
        if self.ended.killed is None and self.began is not None and limit is not None:
            until = min(until, self.began + limit)
        return max(0.0, until - now)

    def _take(self, stream: str, chunk: bytes) -> None:
        if stream == "news":
            self._lines += chunk
            *lines, self._lines = self._lines.split(b"\n")
            for line in lines:
                self._on_status(ast.literal_eval(line.decode()))
        elif self.ended.killed is None:
            self._kill(self.watch.sink(stream, chunk))

    def _on_status(self, message: dict[str, Any]) -> None:
        match message["news"]:
            case "ready":
                self.began = time.monotonic()
            case "over":
                self.ended.status, self.ended.cpu_s = message["status"], message["cpu_s"]
            case _:
                self.ended.final_message = message

    def _check_time(self, now: float, start: float) -> None:
        if self.began is None:
            if now - start > self.watch.start_s:
                self._kill("start")
        elif self.watch.wall_s is not None and now - self.began >= self.watch.wall_s:
            self._kill("time")

    def _poll(self) -> None:
        self._measure()
        if self.began is not None and self.ended.killed is None:
            self._kill(self.watch.check(self.worker))

    def _measure(self) -> None:
        """Record the peak resident set size. ``ru_maxrss`` would include the parent's peak."""
        with contextlib.suppress(OSError, ValueError, IndexError):  # a zombie reports no size
            text = Path(f"/proc/{self.worker}/status").read_text(encoding="ascii")
            _, _, rest = text.partition("VmHWM:")
            self.ended.peak_kb = max(self.ended.peak_kb, int(rest.split(maxsplit=1)[0]))

    def _kill(self, reason: str | None) -> None:
        if reason is None:
            return
        if self.ended.killed is None and self.ended.final_message is None:
            self.ended.killed = reason
        self.starter.kill(self.worker)
