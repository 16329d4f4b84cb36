"""The fork server with which `roost try` runs a script for many simulated devices.

The server imports the script's libraries once and never runs the script itself, so each fork starts
from the same state. Where forking is unsafe, the fork immediately executes a new interpreter.

A request is one byte on the socket ``ROOST_FORK_SERVER``. It carries file descriptors: a status
socket, stdout, stderr and optionally the socket for ``ROOST_CONTROL``. The client then sends the
job as a JSON line on the status socket. The server answers there with two JSON lines, the process
id and later the exit status. Closing the status socket kills the process and its descendants.
"""

import ctypes
import json
import os
import selectors
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from roost.train.project.preload import ImportRecorder, fork_task, is_fork_unsafe
from roost.train.project.project_imports import ScriptProject
from roost.train.simulated.huge_pages import collapse_heap
from roost.train.simulated.layer_mounts import load_mount_function, mount_layer

assert sys.platform != "win32"

_MAX_DESCRIPTORS: Final = 4
_PR_SET_PDEATHSIG: Final = 1
_SIGNAL_EXIT_BASE: Final = 128
_FORKS_BEFORE_COLLAPSE: Final = 32
"""Collapsing PyTorch's heap takes about half a second, which a short simulation does not regain."""


@dataclass(frozen=True)
class _Child:
    """A running fork, with its status socket and the record of its imports."""

    status: socket.socket
    imports: ImportRecorder


class ForkServer:
    """A server that forks this process for each request.

    Args:
        descriptor: The file descriptor of the socket on which requests arrive.
        project: The script's own files, which are never preloaded.
        is_preloaded: Whether a fork may run the script. If not, it executes a new interpreter.
        is_loaded: Whether this process has begun the script, and so must import nothing more.
    """

    def __init__(
        self,
        descriptor: int,
        project: ScriptProject,
        *,
        is_preloaded: bool,
        is_loaded: bool = False,
    ) -> None:
        self._requests = socket.socket(fileno=descriptor)
        self._project, self._is_preloaded = project, is_preloaded
        self._is_collapsed = self._is_loaded = is_loaded
        self._ended_forks = 0
        self._children: dict[int, _Child] = {}
        self._signals, self._wakeup = socket.socketpair()
        self._selector = selectors.SelectSelector()  # It has no descriptor for forks to inherit.

    def serve(self) -> ImportRecorder:
        """Serve until the client disconnects, then exit. Return only in a fork."""
        self._wakeup.setblocking(False)  # noqa: FBT003 - it has no keyword
        signal.set_wakeup_fd(self._wakeup.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        for source in (self._requests, self._signals):
            self._selector.register(source, selectors.EVENT_READ)
        while True:
            key, _ = self._selector.select()[-1]  # Handling one event may invalidate the others.
            if key.fileobj is self._signals:
                self._signals.recv(4096)
                self._reap()
            elif key.fileobj is not self._requests:
                self._selector.unregister(key.fileobj)
                _kill(key.data)
            elif (imports := self._fork()) is not None:
                return imports

    def _fork(self) -> ImportRecorder | None:
        """Start the next request's process. Return None in the server."""
        message, descriptors, _, _ = socket.recv_fds(self._requests, 1, _MAX_DESCRIPTORS)
        if not message:
            for pid in self._children:
                _kill(pid)
            os._exit(0)
        status = socket.socket(fileno=descriptors.pop(0))
        with status.makefile("rb") as lines:
            job = json.loads(lines.readline() or "{}")
        if job.get("overlays"):
            load_mount_function(job["mount_module"])  # Once, instead of in each fork.
        pid, imports = fork_task(self._project)
        if pid == 0:
            self._close_in_fork(status)
            if self._is_loaded:  # This server may be killed before it can stop its forks.
                ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            _set_up(job, descriptors)
            if not self._is_preloaded:
                os.environ["ROOST_FORK_SERVER"] = ""  # Run the script without another fork.
                os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - itself
            return imports
        for descriptor in descriptors:
            os.close(descriptor)
        self._children[pid] = _Child(status, imports)
        self._selector.register(status, selectors.EVENT_READ, pid)
        _send(status, {"pid": pid})
        return None

    def _close_in_fork(self, status: socket.socket) -> None:
        """Drop the server's signal handling, sockets and files."""
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for connection in (status, self._requests, self._signals, self._wakeup):
            connection.close()
        for child in self._children.values():
            child.status.close()
            child.imports.close()

    def _reap(self) -> None:
        """Report the forks that have exited, and preload the libraries that they imported."""
        for pid in list(self._children):
            exited, status, usage = os.wait4(pid, os.WNOHANG)
            if not exited:
                continue
            with suppress(OSError):
                os.killpg(pid, signal.SIGKILL)
            child, code = self._children.pop(pid), os.waitstatus_to_exitcode(status)
            result = {
                "code": code if code >= 0 else _SIGNAL_EXIT_BASE - code,
                "cpu_s": usage.ru_utime + usage.ru_stime,
                "peak_kb": usage.ru_maxrss // (1024 if sys.platform == "darwin" else 1),
            }
            _send(child.status, result)
            with suppress(KeyError):  # The client has already closed it.
                self._selector.unregister(child.status)
            child.status.close()
            if code == 0 and self._is_preloaded and not self._is_loaded:
                child.imports.replay()
                self._is_preloaded = not is_fork_unsafe()
            child.imports.close()
            self._ended_forks += 1
        # This copies the heap, so wait until the lazy imports are in it and no fork shares it.
        is_due = self._ended_forks >= _FORKS_BEFORE_COLLAPSE and not self._is_collapsed
        if self._is_preloaded and is_due and not self._children:
            self._is_collapsed = True
            collapse_heap()


def _set_up(job: Mapping[str, Any], descriptors: Sequence[int]) -> None:
    """Give a new fork its device's streams, environment and files."""
    if not job:  # The client exited in the middle of its request.
        os._exit(1)
    os.setsid()
    stdout, stderr, *control = descriptors
    for descriptor, stream in ((stdout, 1), (stderr, 2)):
        os.dup2(descriptor, stream)
        os.close(descriptor)
    os.environ.update(job["env"])
    del os.environ["ROOST_CONTROL"]
    if control:
        os.environ["ROOST_CONTROL"] = str(control[0])
    if job.get("overlays"):
        mount_layer(job)


def _send(status: socket.socket, message: Mapping[str, float]) -> None:
    with suppress(OSError):  # The client no longer waits for it.
        status.sendall(json.dumps(message).encode() + b"\n")


def _kill(pid: int) -> None:
    """Kill a fork and its process group, which it may not have created yet."""
    for kill in (os.kill, os.killpg):
        with suppress(OSError):
            kill(pid, signal.SIGKILL)
