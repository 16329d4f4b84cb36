"""The worker process on macOS and Windows, which compiles, runs a guest or supervises a program.

The job arrives on standard input, which then stays open. End of file means that the proplet wants
the job stopped, or has exited, and a further byte asks a program to exit. ``argv`` names the file
that receives the status messages described in ``roost.proplet.worker.entry``.
"""

from __future__ import annotations

import contextlib
import marshal
import os
import subprocess
import sys
import threading

from roost.proplet.worker import entry

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, BinaryIO

    import psutil

_POLL_S = 0.1
_GONE_S = 5.0
_SIGNAL_EXIT_BASE = 128  # as in shells, a higher exit code indicates a signal


def main() -> None:
    """Read a job from standard input, run it, and exit."""
    with open(sys.argv[1], "ab", buffering=0) as file, open(os.dup(0), "rb") as lifeline:  # noqa: PTH123
        # On Windows, libraries cannot load while a thread is blocked on the real standard input.
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        job, status_fd = marshal.load(lifeline), file.fileno()  # noqa: S302 - from the proplet
        if job["do"] == "keep":
            closed, terminating = threading.Event(), threading.Event()
            _on_lifeline_closed(lifeline, closed.set, terminating.set)
            result = _supervise(job, status_fd, closed, terminating)
            entry.send_status(status_fd, {"news": "end", **result})
        else:
            _on_lifeline_closed(lifeline, lambda: os._exit(1))
            entry.run_and_report(job, status_fd)
        os._exit(0)


def _on_lifeline_closed(
    lifeline: BinaryIO, then: Callable[[], object], on_byte: Callable[[], None] = lambda: None
) -> None:
    def wait() -> None:
        with contextlib.suppress(OSError):
            while lifeline.read(1):
                on_byte()
        then()

    threading.Thread(target=wait, daemon=True).start()


def _supervise(
    job: dict[str, Any], news: int, cut: threading.Event, terminating: threading.Event
) -> dict[str, Any]:
    """Run a program within its memory limit, kill its descendants, and return the result."""
    try:
        program = subprocess.Popen(  # noqa: S603 - owner-approved
            job["command"], env=job["env"], cwd=job["folder"], stdin=subprocess.DEVNULL
        )
    except OSError as error:
        message = f"{error.filename or job['command'][0]}: {error.strerror}"
        return {"kind": "refused", "message": message}
    entry.send_status(news, {"news": "ready"})
    descendants, peak, limit = _Descendants(), 0, job["memory_bytes"]
    while program.returncode is None:
        peak = max(peak, descendants.memory())
        if cut.is_set() or peak > limit:
            descendants.kill()
        elif terminating.is_set():
            terminating.clear()
            program.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            program.wait(_POLL_S)
    descendants.kill()
    descendants.wait()
    code = program.returncode
    return {
        "kind": "exit",
        "code": code if code >= 0 else _SIGNAL_EXIT_BASE - code,
        "memory_refused": peak if peak > limit else 0,
        "peak_kb": peak // 1024,
        "cpu_s": descendants.cpu_s,
    }


class _Descendants:
    """A tracker of all descendant processes of a program that have been seen so far.

    It is needed because orphans cannot be adopted on macOS and Windows.
    """

    def __init__(self) -> None:
        import psutil  # noqa: PLC0415 - importing it at the top would slow down guests

        self._psutil = psutil
        self._living: set[psutil.Process] = {psutil.Process()}
        self._spent: dict[psutil.Process, float] = {}

    @property
    def cpu_s(self) -> float:
        """The descendant processes' total CPU time in seconds, as of the last measurement."""
        return sum(self._spent.values())

    def _found(self) -> list[psutil.Process]:
        self._living = {proc for proc in self._living if proc.is_running()}
        descendants: set[psutil.Process] = set()
        for proc in sorted(self._living, key=lambda process: process.pid != os.getpid()):
            if proc not in descendants:
                with contextlib.suppress(self._psutil.Error):
                    descendants.update(proc.children(recursive=True))
        self._living |= descendants
        return [proc for proc in self._living if proc.pid != os.getpid()]

    def memory(self) -> int:
        """Return the descendant processes' resident memory in bytes, and record their CPU times."""
        used = 0
        for process in self._found():
            with contextlib.suppress(self._psutil.Error):
                used += process.memory_info().rss
                self._spent[process] = sum(process.cpu_times()[:2])
        return used

    def kill(self) -> None:
        """Kill all descendants."""
        for process in self._found():
            with contextlib.suppress(self._psutil.Error):
                process.kill()

    def wait(self) -> None:
        """Wait for descendant processes to exit on Windows, where open files cannot be moved."""
        if sys.platform == "win32":
            self._psutil.wait_procs(self._found(), _GONE_S)
