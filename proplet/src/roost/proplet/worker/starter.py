"""Starts workers, which are forks of this process: Python and the engine are loaded only once.

Standard input is a socket to the proplet. A message that brings files wants a worker that has them,
in this order: its job, standard output, standard error, the pipe for its news, and perhaps the
guest's standard input. The answer is the worker's process id, or the negative number of an error. A
message without files is the id of a worker that shall be killed.

A worker's last news come from here: how its process ended. When the proplet is gone, however it
ended, the socket is at its end. Then this process ends, and the kernel ends its workers.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys

from roost.proplet.worker import capi, entry
from roost.proplet.worker import runner as _runner  # noqa: F401 - else each worker would load it

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_FILES = 5
IDLE_S = 60


def main() -> None:
    """Obey until the proplet is gone, or wants nothing for a while; ``argv``: the library."""
    capi.load(sys.argv[1])
    control = socket.socket(fileno=0)
    starter = _Starter(control)
    poll = starter.poll
    while ready := poll.poll(None if starter.workers else 1000 * IDLE_S):
        for number, _event in ready:
            if number in starter.workers:
                starter.bury(number)
                continue
            message, files, _flags, _address = socket.recv_fds(control, 16, MAX_FILES)
            if files:
                control.send(str(starter.start(files)).encode())
            elif message:
                starter.kill(int(message))
            else:
                os._exit(0)


class _Starter:
    """The workers that run, by a descriptor that tells when one ended."""

    def __init__(self, control: socket.socket) -> None:
        self.workers: dict[int, tuple[int, int]] = {}
        self.poll = select.poll()
        self.poll.register(control, select.POLLIN)

    def start(self, files: Sequence[int]) -> int:
        """Start a worker; return its id, or why there is none."""
        parent = os.getpid()
        # Only the worker holds the other end, so this one tells when it is gone.
        ended, held = os.pipe()
        try:
            worker = os.fork()
        except OSError as error:
            for number in (ended, held, *files):
                os.close(number)
            return -(error.errno or 1)
        if worker == 0:
            os.close(ended)
            self._become(files, parent)
        job, output, errors, news, *given = files
        for number in (held, job, output, errors, *given):
            os.close(number)
        self.poll.register(ended, select.POLLIN)
        self.workers[ended] = worker, news
        return worker

    def _become(self, files: Sequence[int], parent: int) -> None:
        """Be the worker."""
        try:
            os.setsid()
            for ended, (_worker, others) in self.workers.items():
                os.close(ended)
                os.close(others)
            for number, place in zip(files[:3], range(3), strict=True):
                os.dup2(number, place)
                os.close(number)
            entry.main(parent, *files[3:])
        finally:
            os._exit(1)

    def kill(self, worker: int) -> None:
        """Kill a worker with its process group, unless it has ended."""
        if all(worker != each for each, _news in self.workers.values()):
            return
        try:
            os.killpg(worker, signal.SIGKILL)
        except ProcessLookupError:  # it has not made its group yet
            os.kill(worker, signal.SIGKILL)

    def bury(self, ended: int) -> None:
        """Tell how a worker ended."""
        worker, news = self.workers.pop(ended)
        self.poll.unregister(ended)
        os.close(ended)
        _, status, usage = os.wait4(worker, 0)
        code, cpu_s = os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime
        with contextlib.suppress(BrokenPipeError):  # nobody waits for it any more
            entry.tell(news, {"news": "over", "status": code, "cpu_s": cpu_s})
        os.close(news)
