"""`roost up --detach`: a supervisor in its own session, which reports until it is ready."""

import json
import os
import select
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from roost.client.errors import RoostError, WaitTimeoutError
from roost.site.process_info import StartupTimeout

READY_OPTION: Final = "--ready-fd"
"""The hidden option of `roost up` that passes the pipe on which it reports readiness."""
_STALL_S: Final = 180.0
_POLL_S: Final = 0.2
_MAX_STARTUP_EXITS: Final = 3
_ROTATE_AT_BYTES: Final = 1_000_000
_TAIL_LINES: Final = 4
_OUTPUTS: Final = (1, 2)


def start_detached(
    argv: Sequence[str], logs: Path, secret_options: Mapping[str, object] | None = None
) -> int:
    """Run a `roost up` command in a new session, and return 0 as soon as it is ready.

    Until then it prints to this terminal. If it fails, return its exit code; if this process is
    interrupted, stop it.

    Args:
        argv: The command line, which every user of the machine can read.
        logs: The folder of the logs.
        secret_options: Further options, which the command gets from `read_secret_options`.

    Raises:
        WaitTimeoutError: If its startup stalls.
        RoostError: If it was stopped or killed.
    """
    read_end, write_end = os.pipe()
    process = subprocess.Popen(  # noqa: S603 - our own program
        [*argv, READY_OPTION, str(write_end)],
        stdin=subprocess.PIPE,
        pass_fds=(write_end,),
        start_new_session=True,
    )
    os.close(write_end)
    try:
        assert process.stdin is not None
        with suppress(BrokenPipeError), process.stdin as pipe:  # Its exit code reports a failure.
            pipe.write(json.dumps(secret_options or {}).encode())
        return _wait_until_ready(process, read_end, logs)
    except BaseException:
        process.terminate()
        process.wait()
        raise
    finally:
        os.close(read_end)


def read_secret_options() -> dict[str, Any]:
    """Return the options that `start_detached` passed to this process on its standard input."""
    return dict(json.loads(sys.stdin.read() or "{}"))


def _wait_until_ready(process: "subprocess.Popen[bytes]", pipe: int, logs: Path) -> int:
    timeout = StartupTimeout(process.pid, _STALL_S)
    while not select.select([pipe], [], [], _POLL_S)[0]:
        if timeout.has_expired():
            raise WaitTimeoutError(
                f"Roost did not start: no progress for {_STALL_S:g} s; see {logs}"
            )
    if os.read(pipe, 1):
        process.returncode = 0  # It is meant to outlive this process.
        return 0
    if (code := process.wait()) <= 0:
        raise RoostError(f"Roost was stopped before it was ready; see {logs}")
    return code


class DetachedConsole:
    """The output of a detached supervisor: the terminal until it is ready, and then `up.log`.

    Args:
        ready_fd: The pipe that `start_detached` waits on.
        logs: The folder of the logs.
    """

    def __init__(self, ready_fd: int, logs: Path) -> None:
        self._ready_fd: int | None = ready_fd
        self._logs, self._exits = logs, Counter[str]()

    def on_exit(self, service: str) -> None:
        """Handle the exit of a service, which is about to add a line to the output.

        Raises:
            RoostError: If the site is still starting, and the service keeps exiting.
        """
        if self._ready_fd is not None:
            self._exits[service] += 1
            if self._exits[service] >= _MAX_STARTUP_EXITS:
                raise self.startup_error([service])
        elif os.fstat(_OUTPUTS[0]).st_size > _ROTATE_AT_BYTES:
            with suppress(OSError):
                (self._logs / "up.log").replace(self._logs / "up.log.1")
            self._redirect()

    def startup_error(self, services: Sequence[str]) -> RoostError:
        """Return the error for services that did not start, with the end of the first one's log."""
        log, lines = self._logs / f"{services[0]}.log", []
        with suppress(OSError):
            lines = log.read_text("utf-8", "replace").splitlines()[-_TAIL_LINES:]
        tail = "".join(f"\n  {line}" for line in lines)
        return RoostError(f"{', '.join(services)} did not start, so Roost stopped; see {log}{tail}")

    def release_terminal(self) -> None:
        """Continue in the log, and let the command that started this process return."""
        if self._ready_fd is not None:
            self._redirect()
            with suppress(BrokenPipeError):
                os.write(self._ready_fd, b"\n")
            os.close(self._ready_fd)
            self._ready_fd = None

    def _redirect(self) -> None:
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError):
                stream.flush()
        try:
            log = os.open(self._logs / "up.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        except OSError:  # The disk is full.
            log = os.open(os.devnull, os.O_WRONLY)
        for output in _OUTPUTS:
            os.dup2(log, output)
        os.close(log)
