"""A fork server for workers, so that Python and the engine are loaded only once.

Standard input is a socket to the proplet. A message with file descriptors requests a worker. They
are, in order: the job, standard output, standard error, the status pipe, and optionally the guest's
standard input. The reply is the worker's process id, or a negated errno. A message without file
descriptors holds the id of a worker to kill.

This process sends each worker's final status message, which reports how it exited. When the proplet
exits for any reason, the socket closes, this process exits, and the kernel kills its workers.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys

from roost.proplet.worker import entry, runner

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_FILES = 5
IDLE_S = 60


def main() -> None:
    """Serve requests until the proplet exits or is idle.

    ``argv`` has the engine's library and its major version.
    """
    runner.prepare_engine(sys.argv[1], int(sys.argv[2]))
    control = socket.socket(fileno=0)
    starter = _ForkServer(control)
    poll = starter.poll
    while ready := poll.poll(None if starter.workers else 1000 * IDLE_S):
        for fd, _event in ready:
            if fd in starter.workers:
                starter.reap(fd)
                continue
            message, files, _flags, _address = socket.recv_fds(control, 16, MAX_FILES)
            if files:
                control.send(str(starter.start(files)).encode())
            elif message:
                starter.kill(int(message))
            else:
                os._exit(0)


class _ForkServer:
    """The running workers, keyed by a file descriptor that signals each one's exit."""

    def __init__(self, control: socket.socket) -> None:
        self.workers: dict[int, tuple[int, int]] = {}
        self.poll = select.poll()
        self.poll.register(control, select.POLLIN)

    def start(self, files: Sequence[int]) -> int:
        """Start a worker, and return its process id or a negated errno."""
        parent = os.getpid()
        # Only the worker holds the write end, so the read end signals its exit.
        exit_read, exit_write = os.pipe()
        try:
            worker = os.fork()
        except OSError as error:
            for fd in (exit_read, exit_write, *files):
                os.close(fd)
            return -(error.errno or 1)
        if worker == 0:
            os.close(exit_read)
            self._run_child(files, parent)
        job, output, errors, status_fd, *stdin = files
        for fd in (exit_write, job, output, errors, *stdin):
            os.close(fd)
        self.poll.register(exit_read, select.POLLIN)
        self.workers[exit_read] = worker, status_fd
        return worker

    def _run_child(self, files: Sequence[int], parent: int) -> None:
        """Set up the forked child as a worker and run its job. Never returns."""
        try:
            os.setsid()
            for exit_fd, (_worker, status_fd) in self.workers.items():
                os.close(exit_fd)
                os.close(status_fd)
            for fd, target in zip(files[:3], range(3), strict=True):
                os.dup2(fd, target)
                os.close(fd)
            entry.main(parent, *files[3:])
        finally:
            os._exit(1)

    def kill(self, worker: int) -> None:
        """Kill a worker and its process group, unless it has already exited."""
        if all(worker != pid for pid, _status_fd in self.workers.values()):
            return
        try:
            os.killpg(worker, signal.SIGKILL)
        except ProcessLookupError:  # the worker has not created its group yet
            os.kill(worker, signal.SIGKILL)

    def reap(self, ended: int) -> None:
        """Reap a worker and report its exit status and CPU time."""
        worker, status_fd = self.workers.pop(ended)
        self.poll.unregister(ended)
        os.close(ended)
        _, status, usage = os.wait4(worker, 0)
        code, cpu_s = os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime
        with contextlib.suppress(BrokenPipeError):  # the proplet is no longer listening
            entry.send_status(status_fd, {"news": "over", "status": code, "cpu_s": cpu_s})
        os.close(status_fd)
