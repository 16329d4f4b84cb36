"""The client of `roost.train.simulated.fork_server`, which starts a training script's processes."""

import json
import os
import selectors
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, TypeAlias

from roost.proplet.guest.process import POLL_S, READ_BYTES, WorkerLimits, WorkerResult
from roost.proplet.runtimes.program.process import DONE
from roost.proplet.worker.process_tree import resident_bytes

EXIT_S: Final = 2.0
_KILL_S: Final = 60.0

RequestFork: TypeAlias = Callable[[Sequence[int]], None]
"""A function that requests a fork with these file descriptors."""


def send_request(server: socket.socket, descriptors: Sequence[int]) -> None:
    """Ask a fork server for a fork with these file descriptors."""
    if sys.platform != "win32":
        with suppress(OSError):
            socket.send_fds(server, [b"."], descriptors)


class ForkServerProcess:
    """A running fork server. It exits with its forks when this process does, even if killed.

    Args:
        command: The command line `python -m roost.train SCRIPT …`.
        env: The environment that all devices share.
        folder: The working directory.
        log: The file for the server's own output.
    """

    def __init__(
        self, command: Sequence[str], env: Mapping[str, str], folder: str, log: Path
    ) -> None:
        self._requests, theirs = socket.socketpair()
        # With these variables, `import roost.train` prepares for the tasks that the forks get.
        own = {"ROOST_FORK_SERVER": str(theirs.fileno()), "ROOST_TASK": "", "ROOST_CONTROL": ""}
        log.parent.mkdir(parents=True, exist_ok=True)
        with theirs, log.open("ab") as output:
            self._process = subprocess.Popen(  # noqa: S603 - the user's own script
                command,
                cwd=folder,
                env={**env, **own},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=(theirs.fileno(),),
                start_new_session=True,
            )

    @property
    def is_outdated(self) -> bool:
        """Whether the server has exited, or has reported that it should be replaced."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._requests, selectors.EVENT_READ)
            return bool(selector.select(0))

    def request(self, descriptors: Sequence[int]) -> None:
        """Request a fork with these file descriptors. If the server is gone, they just close."""
        send_request(self._requests, descriptors)

    def close(self) -> None:
        """Stop the server and all of its forks."""
        self._requests.close()
        with suppress(subprocess.TimeoutExpired):  # It may still be importing.
            self._process.wait(EXIT_S)
        self._process.kill()
        self._process.wait()


class ScriptProcess:
    """One process of the script.

    Args:
        request: Requests the fork from a server.
        job: The process's environment variables and overlays.
        stay: Whether the script may request further tasks instead of exiting.
    """

    def __init__(self, request: RequestFork, job: Mapping[str, Any], *, stay: bool) -> None:
        self._files = ExitStack()
        self._streams: dict[int, str] = {}
        self._status_lines = b""
        self._pid: int | None = None
        self._began: float | None = None
        self._result = WorkerResult()
        with ExitStack() as theirs:
            self._status, status = self._socket_pair("status", theirs)
            descriptors = [status, self._pipe("stdout", theirs), self._pipe("stderr", theirs)]
            self._control = None
            if stay:
                self._control, control = self._socket_pair("control", theirs)
                descriptors.append(control)
            request(descriptors)
        with suppress(OSError):  # `supervise` reports that the server is gone.
            self._status.sendall(json.dumps(job).encode() + b"\n")
        if sys.platform != "win32":
            for descriptor in self._streams:
                os.set_blocking(descriptor, False)

    @property
    def is_running(self) -> bool:
        """Whether the process has not been seen to exit."""
        return "status" in self._streams.values()

    def poll(self) -> bool:
        """Discard a waiting script's output, and return whether it is still running."""
        self._drain(WorkerLimits())
        return self.is_running

    def request_fork(self, descriptors: Sequence[int]) -> None:
        """Request a fork from a script that has become a fork server."""
        assert self._control is not None
        send_request(self._control, descriptors)

    def assign_task(self, paths: Mapping[str, str]) -> bool:
        """Give a waiting script its next task. Return False if it has exited."""
        if not self.poll() or self._control is None:
            return False
        try:
            self._control.sendall(json.dumps(paths).encode() + b"\n")
        except OSError:
            return False
        self._result, self._began = WorkerResult(), time.monotonic()
        return True

    def supervise(self, limits: WorkerLimits) -> WorkerResult:
        """Wait until the script finishes its task, exits or has to be killed."""
        result = self._result
        with selectors.DefaultSelector() as selector:
            for descriptor in self._streams:
                selector.register(descriptor, selectors.EVENT_READ)
            while self.is_running and result.final_message is None and result.killed is None:
                for key, _ in selector.select(POLL_S):
                    self._read(key.fd, limits)
                    if key.fd not in self._streams:
                        selector.unregister(key.fd)
                result.wall_s = 0.0 if self._began is None else time.monotonic() - self._began
                if result.final_message is None:
                    result.killed = result.killed or self._exceeded(limits)
        self._drain(limits)
        return result

    def close(self) -> None:
        """Kill the script if it is running, and wait until it has exited."""
        with suppress(OSError):
            self._status.shutdown(socket.SHUT_WR)
            self._status.settimeout(_KILL_S if self._pid else EXIT_S)
            while self._status.recv(READ_BYTES):
                pass
        self._streams = {}
        self._files.close()

    def _exceeded(self, limits: WorkerLimits) -> str | None:
        if limits.stopper is not None and limits.stopper.stopped:
            return "stopped"
        if limits.wall_s is not None and self._result.wall_s >= limits.wall_s:
            return "time"
        return limits.check(self._pid or 0)

    def _socket_pair(self, name: str, theirs: ExitStack) -> tuple[socket.socket, int]:
        ours, other = socket.socketpair()
        self._streams[self._files.enter_context(ours).fileno()] = name
        return ours, theirs.enter_context(other).fileno()

    def _pipe(self, name: str, theirs: ExitStack) -> int:
        reader, writer = os.pipe()
        self._files.callback(os.close, reader)
        theirs.callback(os.close, writer)
        self._streams[reader] = name
        return writer

    def _drain(self, limits: WorkerLimits) -> None:
        for descriptor in list(self._streams):
            while self._read(descriptor, limits) and self._result.killed is None:
                pass

    def _read(self, descriptor: int, limits: WorkerLimits) -> bool:
        """Handle the next chunk of a stream, and return whether there was one."""
        try:
            chunk = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return False
        except ConnectionResetError:
            chunk = b""
        name, result = self._streams[descriptor], self._result
        if not chunk:
            del self._streams[descriptor]
        elif name == "status":
            *lines, self._status_lines = (self._status_lines + chunk).split(b"\n")
            for message in map(json.loads, lines):
                if "pid" in message:
                    self._pid, self._began = message["pid"], time.monotonic()
                elif result.final_message is None:
                    result.final_message = {**message, "kind": "exit", "memory_refused": 0}
        elif name == "control":
            memory = resident_bytes(self._pid or 0)
            result.final_message = result.final_message or {"kind": DONE, "peak_kb": memory // 1024}
        else:
            result.killed = result.killed or limits.sink(name, chunk)
        return bool(chunk)
