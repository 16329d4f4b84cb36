"""Hands a `roost` command to the tests' fork server, before the command imports anything.

Python imports this module in every process that a test starts, such as a shell block's commands.
The process then stands in for the fork: it forwards signals, and exits as the fork does. If the
server declines, the command runs as usual. See tests/support/fork_server.
"""

# ruff: noqa: PLC0415, PTH109, PTH208 - every import slows down every process
import os
import sys


def _is_roost_command() -> bool:
    arguments = sys.orig_argv[1:3]
    return arguments == ["-m", "roost.cli"] or "".join(arguments[:1]).endswith("/bin/roost")


def _inherited_fds() -> list[int]:
    listed = map(int, os.listdir("/proc/self/fd"))
    fds = [fd for fd in listed if os.path.lexists(f"/proc/self/fd/{fd}")]  # without the listing
    return [fd for fd in fds if os.get_inheritable(fd)]


def _stand_in(address: str) -> None:
    import _signal
    import _socket
    import marshal

    link = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    forwarded = (1, 2, 3, 10, 12, 15)  # HUP, INT, QUIT, USR1, USR2 and TERM
    try:
        fds, argv = _inherited_fds(), [sys.executable, *sys.orig_argv[1:]]
        request = marshal.dumps((argv, dict(os.environ), os.getcwd(), fds, "stand-in"))
        rights = b"".join(fd.to_bytes(4, sys.byteorder) for fd in fds)
        link.connect(address)
        link.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
        pid = int(link.recv(32))
    except (OSError, ValueError):
        link.close()
        return
    for number in forwarded:
        _signal.signal(number, lambda number, _frame: _forward(pid, number))
    for fd in fds:
        os.close(fd)  # A pipe's other end must see the fork close it.
    code = int(link.recv(32).removeprefix(b"exit ") or -_signal.SIGKILL)
    if code < 0:
        if code != -_signal.SIGKILL:
            _signal.signal(-code, _signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


def _forward(pid: int, number: int) -> None:
    try:  # noqa: SIM105
        os.kill(pid, number)
    except ProcessLookupError:
        pass


if _is_roost_command() and "TESTS_FORK_SERVER" in os.environ:
    _stand_in(os.environ["TESTS_FORK_SERVER"])
