"""Run a command for successive tasks, keeping it loaded in between if it supports that."""

import json
import os
import select
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from tempfile import TemporaryFile
from types import TracebackType
from typing import Final, Self

_POLL_INTERVAL_S: Final = 0.1
_STOP_TIMEOUT_S: Final = 5.0
_TAIL: Final = 4000
_DONE: Final = "done"
_MESSAGE_FIELDS: Final = {
    "ROOST_TASK": "task", "ROOST_IN": "in", "ROOST_OUT": "out", "ROOST_DATA": "data",
}  # fmt: skip
"""The control-message field for each environment variable of the first task (PROG-040)."""


class CommandRunner:
    """A runner that passes tasks to a program the way a proplet passes them to a warm process.

    Use it as a context manager. The program is stopped on exit.

    Args:
        argv: The command line.
    """

    def __init__(self, argv: Sequence[str]) -> None:
        self._argv = argv
        self._process: subprocess.Popen[bytes] | None = None
        self._control = socket.socket()
        self._errors = TemporaryFile("ab+", buffering=0)  # noqa: SIM115 - closed with this

    def __enter__(self) -> Self:
        """Return self. The program starts with the first task."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, why: BaseException | None, at: TracebackType | None
    ) -> None:
        """Stop the program."""
        self._stop(_STOP_TIMEOUT_S)
        self._errors.close()

    def run_task(self, paths: Mapping[str, str], left_s: float) -> str | None:
        """Run one task.

        Args:
            paths: The paths of the task's files, by environment variable.
            left_s: The time limit in seconds.

        Returns:
            The reason for failure, or None on success.
        """
        deadline = time.monotonic() + left_s
        self._errors.truncate(0)
        if self._send_to_running(paths) and (outcome := self._wait(deadline)) != 0:
            return self._describe_failure(outcome, left_s)
        try:
            self._start(paths)  # It was not running, or it exited instead of taking the task.
        except OSError as problem:
            return str(problem)
        return self._describe_failure(self._wait(deadline), left_s)

    def _wait(self, until: float) -> int | str | None:
        """Wait for the task, and return `done`, the program's exit code, or None on timeout."""
        assert self._process is not None
        control = [self._control]
        while (left_s := until - time.monotonic()) > 0:
            code = self._process.poll()
            if select.select(control, [], [], min(left_s, _POLL_INTERVAL_S) if code is None else 0)[
                0
            ]:
                with suppress(ConnectionResetError):
                    if self._control.recv(4096):
                        return _DONE
                control = []  # It closed its end, as programs that spawn others often do.
            if code is not None:
                return code
        return None

    def _describe_failure(self, end: int | str | None, left_s: float) -> str | None:
        """Describe how a task failed, or return None if it succeeded. Kill it on a timeout."""
        if end is None:
            self._stop(0)
            return f"timed out after the remaining {left_s:.0f} s"
        if end in (0, _DONE):
            return None
        return f"exit code {end}: {self._stderr_tail() or 'it wrote nothing to standard error'}"

    def _send_to_running(self, places: Mapping[str, str]) -> bool:
        """Send the task to the running program, and return whether that was possible."""
        if self._process is None or self._process.poll() is not None:
            return False
        env = {**os.environ, **places}
        message = {
            name: env[variable] for variable, name in _MESSAGE_FIELDS.items() if variable in env
        }
        try:
            self._control.sendall(json.dumps(message).encode() + b"\n")
        except OSError:
            return False
        return True

    def _start(self, places: Mapping[str, str]) -> None:
        self._stop(0)
        self._control, child_end = socket.socketpair()
        with child_end:
            self._process = subprocess.Popen(  # noqa: S603 - what the user of this machine named
                self._argv,
                env={**os.environ, **places, "ROOST_CONTROL": str(child_end.fileno())},
                stdin=subprocess.DEVNULL,
                stderr=self._errors,
                pass_fds=[child_end.fileno()],
            )

    def _stderr_tail(self) -> str:
        """Return the tail of the program's standard error for this task."""
        self._errors.seek(0)
        return self._errors.read().decode(errors="replace").strip()[-_TAIL:]

    def _stop(self, timeout_s: float) -> None:
        """Close the control socket, and kill the program unless it exits within `timeout_s`."""
        self._control.close()
        if self._process is None:
            return
        try:
            self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process = None
