"""A supervised child process: its command, output, exit status and restart schedule."""

import ctypes
import os
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from subprocess import DEVNULL, PIPE, STDOUT, Popen
from typing import IO

from roost.chassis.upgrade_guard import SUPERVISOR_PID, is_upgraded
from roost.supervisor.processes.forked_process import ForkedProcess
from roost.wire.backoff import backoff

_FIRST_DELAY_S = 0.5
_MAX_DELAY_S = 30.0
# A process that ran steadily was most likely killed, and a round is waiting: restart it quickly.
_STEADY_DELAY_S = 0.1
_STEADY_AFTER_S = 20.0
_ALREADY_EXITED = (ProcessLookupError, PermissionError)
"""macOS raises PermissionError for a process group whose members are all zombies."""
_TAIL_LINES = 12
_MAX_LINE = 64_000
_PR_SET_PDEATHSIG = 1
REPORT_FD = "ROOST_REPORT_FD"
"""The environment variable that gives a child the file descriptor of its report pipe."""


def restart_delay(failures: int) -> float:
    """Return the restart delay in seconds after `failures` consecutive early exits."""
    if failures == 0:
        return _STEADY_DELAY_S
    return backoff(failures, _FIRST_DELAY_S, _MAX_DELAY_S)


@dataclass(frozen=True)
class ProcessSpec:
    """The specification of a process to run.

    Attributes:
        name: The service's name in logs.
        argv: The command line.
        env: Variables added to the supervisor's environment.
        reports: Whether the process gets a report pipe (its descriptor is in ROOST_REPORT_FD).
        inherits: File descriptors that the process inherits, under the same numbers.
        may_fork: Whether `argv` is `python -m MODULE …`, and may run in a fork of the supervisor.
        withheld: Variables of the supervisor's environment that the process does not get.
    """

    name: str
    argv: tuple[str, ...]
    env: Mapping[str, str] = field(default_factory=dict)
    reports: bool = False
    inherits: tuple[int, ...] = ()
    may_fork: bool = False
    withheld: tuple[str, ...] = ()

    @property
    def forked_module(self) -> str | None:
        """The module to run in a fork, or None if the process needs a new interpreter.

        macOS system libraries are not fork-safe, and a fork's memory would hold withheld secrets.
        """
        has_secrets = any(name in os.environ for name in self.withheld)
        is_safe = sys.platform == "linux" and threading.active_count() == 1 and not has_secrets
        return self.argv[2] if self.may_fork and is_safe else None


class ChildProcess:
    """A supervised child: its specification and its current OS process, if any."""

    def __init__(self, program: ProcessSpec) -> None:
        self.program = program
        self.process: Popen[bytes] | ForkedProcess | None = None
        self.report_pipe: int | None = None
        self.failures = 0
        self.start_at: float | None = None
        self.tail: deque[str] = deque(maxlen=_TAIL_LINES)
        self._unwatch: Callable[[], None] = lambda: None
        self._started = 0.0
        self._partial = b""

    @property
    def alive(self) -> bool:
        """Whether the process was running when last checked."""
        return self.process is not None

    @property
    def stdout(self) -> IO[bytes]:
        """The read end of the process's output pipe. Only available while `alive`."""
        assert self.process is not None
        assert self.process.stdout is not None
        return self.process.stdout

    def start(self) -> None:
        """Start the process.

        Raises:
            OSError: If the program cannot be executed.
        """
        if sys.platform == "win32":
            raise NotImplementedError
        env = {**os.environ, "PYTHONUNBUFFERED": "1", **self.program.env}
        env = {name: value for name, value in env.items() if name not in self.program.withheld}
        env[SUPERVISOR_PID] = str(os.getpid())
        child_fds: tuple[int, ...] = ()
        if self.program.reports:
            self.report_pipe, write_end = os.pipe()
            env[REPORT_FD] = str(write_end)
            child_fds = (write_end,)
        try:
            self.process = self._spawn(env, (*child_fds, *self.program.inherits))
        finally:
            for fd in child_fds:
                os.close(fd)
        os.set_blocking(self.stdout.fileno(), False)
        self._unwatch = terminate_on_exit(self.process.pid)
        self._started = time.monotonic()
        self.start_at = None

    def _spawn(self, env: Mapping[str, str], fds: tuple[int, ...]) -> Popen[bytes] | ForkedProcess:
        before_exec = parent_death_hook(os.getpid())
        # A restart loads everything from disk, where Roost or a dependency may have changed.
        if self.program.forked_module and not self._started and not is_upgraded():
            return ForkedProcess(self.program.name, self.program.argv, env, fds, before_exec)
        return Popen(  # noqa: S603 - what `roost up` was told to run
            self.program.argv,
            env=env,
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=STDOUT,
            process_group=0,  # Only the supervisor should receive the terminal's Ctrl-C.
            pass_fds=fds,
            preexec_fn=before_exec,  # noqa: PLW1509 - the supervisor has one thread
        )

    def read_lines(self) -> list[str] | None:
        """Return the lines printed since the last call, or None at end of file."""
        try:
            chunk = self.stdout.read(_MAX_LINE)
        except BlockingIOError:  # pragma: no cover - raw pipes return None instead
            chunk = None
        if chunk is None:
            return []
        raw_lines = (self._partial + chunk).split(b"\n")
        self._partial = raw_lines.pop()
        if not chunk or len(self._partial) > _MAX_LINE:
            raw_lines += [self._partial] if self._partial else []
            self._partial = b""
        lines = [line.decode(errors="replace").rstrip("\r") for line in raw_lines]
        self.tail.extend(lines)
        return lines if chunk or lines else None

    def poll_exit_code(self) -> int | None:
        """Return the exit code (negative for a signal), or None if there is none yet."""
        return None if self.process is None else self.process.poll()

    def schedule_restart(self) -> float:
        """Discard the exited process, schedule its restart and return the delay in seconds."""
        self._unwatch()
        now = time.monotonic()
        self.failures = 0 if now - self._started > _STEADY_AFTER_S else self.failures + 1
        delay_s = restart_delay(self.failures)
        self.start_at = now + delay_s
        self.process = None
        self._partial = b""
        return delay_s

    def signal(self, number: int) -> None:
        """Send a signal to the process, if there is one."""
        if self.process is not None:
            with suppress(*_ALREADY_EXITED):
                self.process.send_signal(number)

    def kill(self) -> None:
        """Kill the child's entire process group."""
        if sys.platform == "win32":
            raise NotImplementedError
        if self.process is not None:
            with suppress(*_ALREADY_EXITED):
                os.killpg(self.process.pid, signal.SIGKILL)


def parent_death_hook(parent: int) -> Callable[[], None]:
    """Return a pre-exec hook that makes the child terminate when `parent` exits."""

    def before_exec() -> None:
        if _LIBC is not None:
            _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
        if os.getppid() != parent:  # The parent exited before prctl took effect.
            os._exit(1)

    return before_exec


def terminate_on_exit(pid: int) -> Callable[[], None]:
    """Terminate `pid` when this process exits, as `parent_death_hook` does on Linux.

    On macOS, a shell waits for a pipe from this process to close. On Linux this does nothing.

    Returns:
        A function to call once `pid` has exited, because the id may be reused.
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


# Loaded before any fork: the pre-exec hook must not import or allocate much.
_LIBC = ctypes.CDLL(None) if sys.platform == "linux" else None
