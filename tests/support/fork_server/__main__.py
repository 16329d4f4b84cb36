"""The fork server, which imports Roost once and then runs each requested command in a fork.

A new interpreter spends one to three seconds on Roost's imports, and the tests start thousands.
A fork gets the arguments, environment, working directory, files, limits and ignored signals of
its request, and `ps` shows it as the command. The server declines a request that a fork cannot
imitate, such as one from another namespace, and the client then starts a new interpreter.

There are two clients. `tests.support.processes.Process` gets a fork that is its own child.
tests/as_installed/sitecustomize.py stands in for a `roost` command that another program started,
and the server reports the fork's exit to it.

With a library's name as its second argument, the server imports that library instead of Roost. Its
forks run training scripts, which would otherwise each spend seconds on importing PyTorch.

Python runs this folder as a script, also in an environment with the installed wheel. Its modules
therefore import each other by their plain names.
"""

import gc
import marshal
import os
import select
import signal
import socket
import struct
import sys
from contextlib import suppress
from typing import NoReturn

from fork_imitation import Request, can_imitate, exit_with_parent, fork_sibling, run_fork
from library_preload import preload_library


def _handle(link: socket.socket, stand_ins: dict[int, socket.socket]) -> None:
    """Start the fork that a new connection requests, or decline by closing the connection."""
    credentials = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    client, pid, fds = struct.unpack("3i", credentials)[0], -1, []
    with suppress(OSError, EOFError):  # The client may have been killed.
        message, fds, *_ = socket.recv_fds(link, 1 << 18, 64)
        request = Request(*marshal.loads(message))
        if can_imitate(request, client, fds):
            pid = os.fork() if request.role == "stand-in" else fork_sibling()
    if pid == 0:
        run_fork(request, client, fds, link)
    for fd in fds:
        os.close(fd)
    if pid > 0 and request.role == "stand-in":
        stand_ins[pid] = link
    else:
        link.close()


def _report_exits(stand_ins: dict[int, socket.socket]) -> None:
    with suppress(ChildProcessError):
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if link := stand_ins.pop(exited[0], None):
                with link, suppress(OSError):
                    link.send(b"exit %d" % os.waitstatus_to_exitcode(exited[1]))


def serve(listener: socket.socket) -> NoReturn:
    """Answer requests until this process is killed."""
    stand_ins: dict[int, socket.socket] = {}
    wakeup, notifier = os.pipe2(os.O_NONBLOCK)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.set_wakeup_fd(notifier, warn_on_full_buffer=False)
    while True:
        readable = select.select([listener, wakeup, *stand_ins.values()], [], [])[0]
        for pid in [pid for pid, link in stand_ins.items() if link in readable]:
            os.kill(pid, signal.SIGKILL)  # Its stand-in was killed.
            stand_ins.pop(pid).close()
        if wakeup in readable:
            os.read(wakeup, 4096)
            _report_exits(stand_ins)
        if listener in readable:
            _handle(listener.accept()[0], stand_ins)


def _end_library_threads() -> None:
    """Run the handler that ends OpenBLAS's threads at a fork, because `clone` would not run it."""
    if os.fork() == 0:
        os._exit(0)
    os.wait()


if __name__ == "__main__":
    gc.disable()
    exit_with_parent()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for pytest, which then cleans up.
    if sys.argv[2:]:
        preload_library(sys.argv[2])
    else:
        from fork_preload import preload  # This module itself imports much of Roost.

        preload()
    del sys.path[0]  # this folder
    gc.freeze()
    _end_library_threads()
    serve(socket.socket(fileno=int(sys.argv[1])))
