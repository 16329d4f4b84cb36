"""Keeps one program of the device's owner: starts it, holds it to its memory, leaves nothing of it.

A program is any command, so it may start others, and these may leave its process group. This
process adopts whatever is orphaned below it, and ends it all when the program ends or when nobody
holds the other end of its standard input any more: the proplet closed it, or was killed.

``argv``: number of the file with the order, number of the news pipe. The news are lines as those of
``roost.proplet.worker.entry``. A byte on standard input asks for the usage since the last one.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import resource
import select
import sys

from roost.proplet.worker.entry import SIGKILL, go_first, tell
from roost.proplet.worker.processes import Processes

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# Nothing fills memory faster, so the limit is looked at before it can be passed by much.
FASTEST_BYTES_S = 4e9
LOOK_S = (0.01, 0.5)
_LOOK_OFTEN_S = 0.05  # where nothing tells of the program's end
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NO_NEW_PRIVS = 38
_SIGNALLED = 128  # an exit code above it is a signal's, as shells have it
_LIFELINE = 0
_SIGNALS = range(1, 32)

_libc = ctypes.CDLL(None)


def main() -> None:
    """Run the program that the order names to its end."""
    order, news = int(sys.argv[1]), int(sys.argv[2])
    with open(order, "rb") as source:
        job = marshal.load(source)  # noqa: S302 - from the parent
    os.set_inheritable(news, False)  # noqa: FBT003 - it has no keyword
    _libc.prctl(_PR_SET_CHILD_SUBREAPER, 1)
    oom_before = oom_kills()
    child, problem = start(job)
    if problem:
        tell(news, {"news": "end", "kind": "refused", "message": problem})
        os._exit(0)
    for given in (job["control"], job["stdin"]):
        if given >= 0:
            os.close(given)
    tell(news, {"news": "ready"})
    end = _Keeping(child, job["memory_bytes"], news).run()
    if end["code"] == _SIGNALLED + SIGKILL:
        end["device_full"] = oom_kills() > oom_before
    tell(news, {"news": "end", "kind": "exit", **end})
    os._exit(0)


def start(job: dict[str, Any]) -> tuple[int, str]:
    """Start the command; return its process id and, if it could not be started, why."""
    told, tells = os.pipe()  # closed by a successful exec
    keeper = os.getpid()
    child = os.fork()
    if child == 0:
        try:
            _become(job, keeper)
            os.execve(job["command"][0], job["command"], job["env"])  # noqa: S606 - the owner's
        except OSError as error:
            os.write(tells, f"{error.filename or job['command'][0]}: {error.strerror}".encode())
        finally:
            os._exit(1)
    os.close(tells)
    with open(told, "rb") as pipe:  # noqa: PTH123 - a descriptor
        return child, pipe.read().decode(errors="replace")


def _become(job: dict[str, Any], keeper: int) -> None:
    """Turn this fresh process into what the order describes."""
    given = job["stdin"]
    os.dup2(given if given >= 0 else os.open(os.devnull, os.O_RDONLY), 0)
    if given >= 0:
        os.close(given)
    go_first()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    _libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if job["overlays"]:
        from roost.proplet.worker.overlays import lay  # noqa: PLC0415 - few programs have any

        lay(job["overlays"], job["real"])
    if job["user"] is not None:
        user, group, groups = job["user"]
        os.setgroups(groups)
        os.setgid(group)
        os.setuid(user)
    _libc.prctl(_PR_SET_PDEATHSIG, SIGKILL)  # a change of user would have cleared it
    if os.getppid() != keeper:
        os._exit(1)
    os.chdir(job["folder"])
    # Ignored signals survive execve. Python ignores SIGPIPE and SIGXFSZ, and the proplet may have
    # inherited others, as under nohup.
    for number in _SIGNALS:
        _libc.signal(number, None)  # SIG_DFL


class _Keeping:
    """One program while it runs."""

    def __init__(self, child: int, limit: int, news: int) -> None:
        self._child = child
        self._limit = limit
        self._news = news
        self._status: int | None = None
        self._processes = Processes(os.getpid())
        self._used = self._peak = 0
        self._wanted = 0
        self._ending = False
        self._longest = LOOK_S[1]
        self._cpu_told = 0.0

    def run(self) -> dict[str, Any]:
        """Watch the program until it and all that it started are gone; how it ended."""
        poll = select.poll()
        poll.register(_LIFELINE, select.POLLIN)
        try:
            poll.register(os.pidfd_open(self._child), select.POLLIN)
        except (AttributeError, OSError):  # before Linux 5.3, or a container forbids it
            self._longest = _LOOK_OFTEN_S
        while self._status is None:
            for number, _event in poll.poll(self._patience_ms()):
                if number == _LIFELINE and not self._answer():
                    poll.unregister(_LIFELINE)
                    self._ending = True
            if self._ending:
                self._processes.kill()
            if self._reap() and self._status is None:
                self._measure()
        while self._reap():
            self._processes.kill()
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        if not self._peak:  # it was over before it could be measured
            self._peak = usage.ru_maxrss * 1024
        code = os.waitstatus_to_exitcode(self._status)
        return {
            "code": code if code >= 0 else _SIGNALLED - code,
            "memory_refused": self._wanted,
            "peak_kb": self._peak // 1024,
            "cpu_s": max(0.0, usage.ru_utime + usage.ru_stime - self._cpu_told),
        }

    def _patience_ms(self) -> float:
        """Return how long memory cannot pass its limit, whatever the program does."""
        room = 0 if self._ending else self._limit - self._used
        return 1000 * min(self._longest, max(LOOK_S[0], room / FASTEST_BYTES_S))

    def _answer(self) -> bool:
        """Tell the usage if somebody asks; whether somebody still may."""
        if not os.read(_LIFELINE, 1):
            return False
        self._measure()
        cpu = self._processes.cpu_s()
        usage = {"cpu_s": max(0.0, cpu - self._cpu_told), "peak_kb": self._peak // 1024}
        self._cpu_told, self._peak = cpu, 0
        tell(self._news, {"news": "usage", **usage})
        return True

    def _measure(self) -> None:
        self._used = used = self._processes.memory(self._limit)
        self._peak = max(self._peak, used)
        if used > self._limit and not self._wanted:
            self._wanted = used
            self._ending = True

    def _reap(self) -> bool:
        """Take leave of what ended; whether anything is left."""
        while True:
            try:
                found, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if found == self._child:
                self._status = status
            if found == 0:
                return True


def oom_kills() -> int:
    """Return how often the kernel has ended a process because no memory was left."""
    try:
        with open("/proc/vmstat", encoding="ascii") as found:  # noqa: PTH123
            for line in found:
                if line.startswith("oom_kill "):
                    return int(line.split()[1])
    except OSError:
        pass
    return 0
