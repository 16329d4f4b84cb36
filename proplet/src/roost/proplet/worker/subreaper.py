"""A subreaper for one approved program: it starts it, enforces its memory limit and cleans up.

A program can be any command, so it may start children that leave its process group. This process
adopts all orphaned descendants. It kills them when the program exits, or when the other end of its
standard input is closed, either by the proplet or because the proplet was killed. In that case,
those that handle SIGTERM first get the job's grace period (PROG-027).

``argv`` holds the file descriptors of the job and of the status pipe. Status messages have the
format of ``roost.proplet.worker.entry``. A byte on standard input requests the resource usage since
the previous request.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import resource
import select
import sys
import time

from roost.proplet.worker.entry import SIGKILL, prefer_for_oom_kill, send_status
from roost.proplet.worker.heartbeat import HeartbeatWriter
from roost.proplet.worker.process_tree import ProcessTree, is_running

assert sys.platform == "linux"

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# An upper bound on the allocation rate, used to poll before the limit can be exceeded by much.
MAX_ALLOCATION_BYTES_PER_S = 4e9
POLL_RANGE_S = (0.01, 0.5)
_FALLBACK_POLL_S = 0.05  # used when there is no pidfd to signal the program's exit
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NO_NEW_PRIVS = 38
_SIGNAL_EXIT_BASE = 128  # as in shells, a higher exit code indicates a signal
_JOB_EXIT_S = 5.0  # for a job to notice a stop and for its wrapper to clean up
_LIFELINE = 0
_SIGNALS = range(1, 32)

_libc = ctypes.CDLL(None)


def main() -> None:
    """Run the job's program to completion and report the result."""
    job_fd, status_fd = int(sys.argv[1]), int(sys.argv[2])
    with open(job_fd, "rb") as source:
        job = marshal.load(source)  # noqa: S302 - from the parent
    os.set_inheritable(status_fd, False)  # noqa: FBT003 - the argument is positional-only
    result = run_job(job, lambda: send_status(status_fd, {"news": "ready"}), status_fd)
    send_status(status_fd, {"news": "end", **result})
    os._exit(0)


def run_job(job: dict[str, Any], on_ready: Callable[[], None], news: int = -1) -> dict[str, Any]:
    """Run a job's program until it and all its descendants exit, and return the result.

    Args:
        job: The command and its limits.
        on_ready: Called once the program has started.
        news: The pipe for the responses to requests on standard input.
    """
    _libc.prctl(_PR_SET_CHILD_SUBREAPER, 1)
    oom_before = count_oom_kills()
    child, problem = start(job)
    if problem:
        return {"kind": "refused", "message": problem}
    for fd in (job["control"], job["stdin"]):
        if fd >= 0:
            os.close(fd)
    on_ready()
    result = _Supervisor(child, job, news).run()
    if result["code"] == _SIGNAL_EXIT_BASE + SIGKILL:
        result["device_full"] = count_oom_kills() > oom_before
    return {"kind": "exit", **result}


def start(job: dict[str, Any]) -> tuple[int, str]:
    """Start the command, and return its process id and an error message (empty on success)."""
    error_read, error_write = os.pipe()  # closed by a successful exec
    parent_pid = os.getpid()
    child = os.fork()
    if child == 0:
        try:
            _set_up_child(job, parent_pid)
            os.execve(job["command"][0], job["command"], job["env"])  # noqa: S606 - owner-approved
        except OSError as error:
            os.write(
                error_write, f"{error.filename or job['command'][0]}: {error.strerror}".encode()
            )
        finally:
            os._exit(1)
    os.close(error_write)
    with open(error_read, "rb") as pipe:  # noqa: PTH123 - a descriptor
        return child, pipe.read().decode(errors="replace")


def _set_up_child(job: dict[str, Any], parent_pid: int) -> None:
    """Set up the forked child's stdin, limits, overlays, user and directory for the job."""
    stdin = job["stdin"]
    os.dup2(stdin if stdin >= 0 else os.open(os.devnull, os.O_RDONLY), 0)
    if stdin >= 0:
        os.close(stdin)
    prefer_for_oom_kill()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if not job.get("wrapper"):  # A container engine needs setuid helpers; its job gets no more.
        _libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if job["overlays"]:
        from roost.proplet.worker.overlays import mount_overlays  # noqa: PLC0415 - few programs have any

        mount_overlays(job["overlays"], job["real"])
    if job["user"] is not None:
        user, group, groups = job["user"]
        os.setgroups(groups)
        os.setgid(group)
        os.setuid(user)
    _libc.prctl(_PR_SET_PDEATHSIG, SIGKILL)  # a change of user would have cleared it
    if os.getppid() != parent_pid:
        os._exit(1)
    os.chdir(job["folder"])
    # Ignored signals survive execve. Python ignores SIGPIPE and SIGXFSZ, and the proplet may have
    # inherited others, as under nohup.
    for signum in _SIGNALS:
        _libc.signal(signum, None)  # SIG_DFL


class _Supervisor:
    """The supervisor of one running program."""

    def __init__(self, child: int, job: dict[str, Any], news: int) -> None:
        self._child = child
        self._limit: int = job["memory_bytes"]
        self._grace_s: float = job.get("grace_s", 0.0)
        self._wrapper = wrapper = job.get("wrapper")
        self._heartbeat = HeartbeatWriter(wrapper["heartbeat"]) if wrapper else None
        self._news = news
        self._status: int | None = None
        self._processes = ProcessTree(os.getpid())
        self._used = self._peak = 0
        self._over_limit_bytes = 0
        self._ending = False
        self._longest = POLL_RANGE_S[1]
        self._cpu_reported = 0.0

    def run(self) -> dict[str, Any]:
        """Supervise the program until it and all its descendants exit, and return the result."""
        poll = select.poll()
        poll.register(_LIFELINE, select.POLLIN)
        try:
            poll.register(os.pidfd_open(self._child), select.POLLIN)
        except (AttributeError, OSError):  # before Linux 5.3, or a container forbids it
            self._longest = _FALLBACK_POLL_S
        while self._status is None:
            if self._heartbeat is not None and not self._ending:
                self._heartbeat.beat()
            for fd, _event in poll.poll(self._poll_timeout_ms()):
                if fd == _LIFELINE and not self._answer():
                    poll.unregister(_LIFELINE)
                    self._stop_gracefully()
                    self._ending = True
            if self._ending:
                self._processes.kill()
            if self._reap() and self._status is None:
                self._measure()
        self._stop_leftovers()
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        if not self._peak:  # the program exited before the first measurement
            self._peak = usage.ru_maxrss * 1024
        code = os.waitstatus_to_exitcode(self._status)
        return {
            "code": code if code >= 0 else _SIGNAL_EXIT_BASE - code,
            "memory_refused": self._over_limit_bytes,
            "peak_kb": self._peak // 1024,
            "cpu_s": max(0.0, usage.ru_utime + usage.ru_stime - self._cpu_reported),
        }

    def _stop_leftovers(self) -> None:
        """Stop the processes that outlived the program, as a container may outlive its client."""
        if self._wrapper is not None and not self._ending:
            self._stop_gracefully()
        while self._reap():
            self._processes.kill()

    def _stop_gracefully(self) -> None:
        """Ask the program to exit, and wait for it within the grace period."""
        if self._heartbeat is not None and self._wrapper is not None:
            self._heartbeat.request_stop()
            # `srun` would turn SIGTERM into SIGKILL, and a killed container is not removed.
            if not self._wrapper["has_queue"] or os.path.exists(self._wrapper["claim"]):  # noqa: PTH110
                self._wait_for(lambda: self._status == 0, self._grace_s + _JOB_EXIT_S)
        if self._grace_s and self._status != 0:
            handlers = self._processes.terminate()
            self._wait_for(lambda: not any(map(is_running, handlers)), self._grace_s)

    def _wait_for(self, is_done: Callable[[], bool], timeout_s: float) -> None:
        """Wait for a condition while any process remains within the memory limit."""
        ends_at = time.monotonic() + timeout_s
        while self._reap() and not (self._ending or is_done()) and time.monotonic() < ends_at:
            time.sleep(POLL_RANGE_S[0])
            self._measure()

    def _poll_timeout_ms(self) -> float:
        """Return the poll timeout: roughly the shortest time in which memory could run out."""
        headroom = 0 if self._ending else self._limit - self._used
        return 1000 * min(
            self._longest, max(POLL_RANGE_S[0], headroom / MAX_ALLOCATION_BYTES_PER_S)
        )

    def _answer(self) -> bool:
        """Report the program's CPU and memory usage when the proplet asks over the lifeline pipe.

        Return False if the lifeline is closed.
        """
        if not os.read(_LIFELINE, 1):
            return False
        self._measure()
        cpu = self._processes.cpu_s()
        usage = {"cpu_s": max(0.0, cpu - self._cpu_reported), "peak_kb": self._peak // 1024}
        self._cpu_reported, self._peak = cpu, 0
        send_status(self._news, {"news": "usage", **usage})
        return True

    def _measure(self) -> None:
        self._used = used = self._processes.memory(self._limit)
        self._peak = max(self._peak, used)
        if used > self._limit and not self._over_limit_bytes:
            self._over_limit_bytes = used
            self._ending = True

    def _reap(self) -> bool:
        """Reap exited children, and return whether any children remain."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if pid == self._child:
                self._status = status
            if pid == 0:
                return True


def count_oom_kills() -> int:
    """Return the number of processes that the kernel's OOM killer has killed since boot."""
    try:
        with open("/proc/vmstat", encoding="ascii") as vmstat:  # noqa: PTH123
            for line in vmstat:
                if line.startswith("oom_kill "):
                    return int(line.split()[1])
    except OSError:
        pass
    return 0
