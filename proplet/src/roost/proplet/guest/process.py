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
    try:
        with open(job_fd, "wb", closefd=False) as target:
            marshal.dump(dict(job), target)
        os.lseek(job_fd, 0, os.SEEK_SET)
        worker, streams = _start_worker(starter, bytecode, job_fd, job.get("stdin", -1))
    finally:
        os.close(job_fd)
    try:
        return _Supervision(worker, starter, streams, watch).run()
    finally:
        for fd in streams:
            os.close(fd)


class ReusedWorker:
    """A worker process that runs one module several times, each time in a new instance.

    It serves one thread, and the runs of one task (GUEST-030). It exits after any run that fails.
    """

    def __init__(self, starter: ForkServerClient, bytecode: Path) -> None:
        """Initialize the handle without starting a process."""
        self._starter, self._bytecode = starter, bytecode
        self._setup: object = None
        self._worker, self._jobs = 0, -1
        self._streams: dict[int, str] = {}

    def run(self, job: Mapping[str, Any], watch: WorkerLimits) -> WorkerResult:
        """Run a job that has no standard input, in the previous job's process if possible.

        Raises:
            OSError: If the process cannot be started.
        """
        setup = job["cwasm"], job["out_bytes"]  # A process cannot raise its limit on file sizes.
        content = marshal.dumps({**job, "stay": True})
        if setup != self._setup or not self._send(content):
            self._start()
            self._setup = setup
            self._send(content)  # If it has died, its supervision reports that.
        supervision = _Supervision(self._worker, self._starter, self._streams, watch)
        try:
            return supervision.run()
        finally:
            if not supervision.is_idle:
                self.close()

    def _start(self) -> None:
        self.close()
        job_fd, self._jobs = os.pipe()
        try:
            self._worker, self._streams = _start_worker(self._starter, self._bytecode, job_fd)
        finally:
            os.close(job_fd)

    def _send(self, content: bytes) -> bool:
        try:
            with open(self._jobs, "wb", closefd=False) as jobs:
                jobs.write(content)
        except BrokenPipeError:
            return False
        return True

    def close(self) -> None:
        """Let the process exit, if there is one."""
        for fd in (self._jobs, *self._streams):
            if fd >= 0:
                os.close(fd)
        self._setup, self._jobs, self._streams = None, -1, {}


def _start_worker(
    starter: ForkServerClient, bytecode: Path, job_fd: int, stdin: int = -1
) -> tuple[int, dict[int, str]]:
    """Start a worker, and return its process id and the name of each pipe that it writes to."""
    parent_fds, child_fds = list[int](), list[int]()
    try:
        for _stream in _STREAMS:
            read_fd, write_fd = os.pipe()
            parent_fds.append(read_fd)
            child_fds.append(write_fd)
        worker = starter.start((job_fd, *child_fds, *(() if stdin < 0 else (stdin,))), bytecode)
    except BaseException:
        for fd in parent_fds:
            os.close(fd)
        raise
    finally:
        for fd in child_fds:
            os.close(fd)
    return worker, dict(zip(parent_fds, _STREAMS, strict=True))


@dataclass(slots=True)
class _Supervision:
    worker: int
    starter: ForkServerClient
    streams: dict[int, str]
    watch: WorkerLimits
    ended: WorkerResult = field(default_factory=WorkerResult)
    began: float | None = None
    _lines: bytes = b""
    _has_exited: bool = False

    @property
    def is_idle(self) -> bool:
        """Whether the worker has finished its job, and waits for another."""
        return bool((self.ended.final_message or {}).get("stays")) and not self._has_exited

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
            is_idle = self.is_idle  # Its output then only has to be drained.
            ready = selector.select(0 if is_idle else self._select_timeout_s(now, next_check))
            if is_idle and not ready:
                return
            for key, _events in ready:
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
                    self._has_exited = True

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
        self._has_exited = True
        self.starter.kill(self.worker)
