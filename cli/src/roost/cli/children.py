"""A supervised process: what to run, what became of it, when to start it again."""

import ctypes
import os
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import DEVNULL, PIPE, STDOUT, Popen
from typing import IO

from roost.cli.forked import Forked
from roost.wire.backoff import backoff

_FIRST_DELAY_S = 0.5
_MAX_DELAY_S = 30.0
# What ran well was killed, most likely, and a round waits for it.
_STEADY_DELAY_S = 0.1
_STEADY_AFTER_S = 20.0
#: macOS raises PermissionError for a process group whose members are all zombies.
_ALREADY_EXITED = (ProcessLookupError, PermissionError)
_TAIL_LINES = 12
_MAX_LINE = 64_000
_PR_SET_PDEATHSIG = 1
#: Tells a child the descriptor of its report pipe.
REPORT_FD = "ROOST_REPORT_FD"


def restart_delay(failures: int) -> float:
    """Seconds to wait before the start that follows `failures` quick ends in a row."""
    if failures == 0:
        return _STEADY_DELAY_S
    return backoff(failures, _FIRST_DELAY_S, _MAX_DELAY_S)


@dataclass(frozen=True)
class Program:
    """A process to run.

    Attributes:
        name: the service's name in logs.
        argv: the command.
        env: added to the supervisor's own environment.
        reports: whether it gets a pipe for reports (its descriptor is in ROOST_REPORT_FD).
        inherits: descriptors of ours that it gets, under the same numbers.
        module: what `argv` runs, if that is to be a copy of this process.
    """

    name: str
    argv: tuple[str, ...]
    env: Mapping[str, str] = field(default_factory=dict)
    reports: bool = False
    inherits: tuple[int, ...] = ()
    module: str | None = None


class Child:
    """A `Program` with its process, if it has one now."""

    def __init__(self, program: Program) -> None:
        self.program = program
        self.process: Popen[bytes] | Forked | None = None
        self.report_pipe: int | None = None
        self.failures = 0
        self.start_at: float | None = None
        self.tail: deque[str] = deque(maxlen=_TAIL_LINES)
        self._unwatch: Callable[[], None] = lambda: None
        self._started = 0.0
        self._partial = b""

    @property
    def alive(self) -> bool:
        """Whether its process runs, as far as was looked."""
        return self.process is not None

    @property
    def stdout(self) -> IO[bytes]:
        """The read end of its output; only while alive."""
        assert self.process is not None
        assert self.process.stdout is not None
        return self.process.stdout

    def start(self) -> None:
        """Run the program now.

        Raises:
            OSError: it cannot be run at all.
        """
        if sys.platform == "win32":
            raise NotImplementedError
        env = {**os.environ, "PYTHONUNBUFFERED": "1", **self.program.env}
        theirs: tuple[int, ...] = ()
        if self.program.reports:
            self.report_pipe, write_end = os.pipe()
            env[REPORT_FD] = str(write_end)
            theirs = (write_end,)
        try:
            self.process = self._process(env, (*theirs, *self.program.inherits))
        finally:
            for fd in theirs:
                os.close(fd)
        os.set_blocking(self.stdout.fileno(), False)
        self._unwatch = end_with_us(self.process.pid)
        self._started = time.monotonic()
        self.start_at = None

    def _process(self, env: Mapping[str, str], fds: tuple[int, ...]) -> Popen[bytes] | Forked:
        first = die_with(os.getpid())
        if self.program.module is not None:
            return Forked(self.program.module, env, fds, first)
        return Popen(  # noqa: S603 - what `roost up` was told to run
            self.program.argv,
            env=env,
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=STDOUT,
            process_group=0,  # a terminal's Ctrl-C is for the supervisor alone
            pass_fds=fds,
            preexec_fn=first,  # noqa: PLW1509 - the supervisor has one thread
        )

    def lines(self) -> list[str] | None:
        """What it has printed since the last call; None at the end of its output."""
        try:
            chunk = self.stdout.read(_MAX_LINE)
        except BlockingIOError:  # pragma: no cover - raw pipes answer None instead
            chunk = None
        if chunk is None:
            return []
        whole = (self._partial + chunk).split(b"\n")
        self._partial = whole.pop()
        if not chunk or len(self._partial) > _MAX_LINE:
            whole += [self._partial] if self._partial else []
            self._partial = b""
        lines = [line.decode(errors="replace").rstrip("\r") for line in whole]
        self.tail.extend(lines)
        return lines if chunk or lines else None

    def reap_code(self) -> int | None:
        """Its exit code once it has ended (negative: the signal that ended it), else None."""
        return None if self.process is None else self.process.poll()

    def bury(self) -> float:
        """Forget the ended process and plan the next start; the seconds until then."""
        self._unwatch()
        now = time.monotonic()
        self.failures = 0 if now - self._started > _STEADY_AFTER_S else self.failures + 1
        delay_s = restart_delay(self.failures)
        self.start_at = now + delay_s
        self.process = None
        self._partial = b""
        return delay_s

    def signal(self, number: int) -> None:
        """Send it a signal."""
        if self.process is not None:
            with suppress(*_ALREADY_EXITED):
                self.process.send_signal(number)

    def kill(self) -> None:
        """Kill its whole process group."""
        if sys.platform == "win32":
            raise NotImplementedError
        if self.process is not None:
            with suppress(*_ALREADY_EXITED):
                os.killpg(self.process.pid, signal.SIGKILL)


def die_with(parent: int) -> Callable[[], None]:
    """A function for the child, between fork and exec: end when `parent` ends."""

    def before_exec() -> None:
        if _LIBC is not None:
            _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # it ended before the line above
            os._exit(1)

    return before_exec


def end_with_us(pid: int) -> Callable[[], None]:
    """What `die_with` does on Linux, for macOS: a shell waits for the end of a pipe of ours.

    Returns:
        What to call once the process has ended: another one may get its id.
    """
    if sys.platform == "linux":
        return lambda: None
    watcher = Popen(  # noqa: S603 - the id is a number
        ["/bin/sh", "-c", f"read _ || kill -TERM {pid}"],
        stdin=PIPE,
        stdout=DEVNULL,
        stderr=DEVNULL,
        start_new_session=True,
    )

    def unwatch() -> None:
        watcher.communicate(b"\n")

    return unwatch


#: Loaded before any fork: the function above must not import or allocate much.
_LIBC = ctypes.CDLL(None) if sys.platform == "linux" else None
