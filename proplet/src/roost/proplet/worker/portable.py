"""A worker process on macOS and Windows: it compiles, runs a guest, or keeps a program.

The job comes on standard input, which then stays open. At its end the proplet wants the job ended,
or is gone. ``argv``: the file that gets the news of ``roost.proplet.worker.entry``.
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

_LOOK_S = 0.1
_GONE_S = 5.0
_SIGNALLED = 128  # an exit code above it is a signal's, as shells have it


def main() -> None:
    """Do the job on standard input."""
    with open(sys.argv[1], "ab", buffering=0) as file, open(os.dup(0), "rb") as lifeline:  # noqa: PTH123
        # On Windows no library loads while a thread waits for the real standard input.
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        job, news = marshal.load(lifeline), file.fileno()  # noqa: S302 - from the proplet
        if job["do"] == "keep":
            cut = threading.Event()
            _when_cut(lifeline, cut.set)
            entry.tell(news, {"news": "end", **_keep(job, news, cut)})
        else:
            _when_cut(lifeline, lambda: os._exit(1))
            entry.carry_out(job, news)
        os._exit(0)


def _when_cut(lifeline: BinaryIO, then: Callable[[], object]) -> None:
    def wait() -> None:
        with contextlib.suppress(OSError):
            lifeline.read()
        then()

    threading.Thread(target=wait, daemon=True).start()


def _keep(job: dict[str, Any], news: int, cut: threading.Event) -> dict[str, Any]:
    """Run a program, hold it to its memory, and leave nothing of it; how it ended."""
    try:
        program = subprocess.Popen(  # noqa: S603 - the owner's
            job["command"], env=job["env"], cwd=job["folder"], stdin=subprocess.DEVNULL
        )
    except OSError as error:
        why = f"{error.filename or job['command'][0]}: {error.strerror}"
        return {"kind": "refused", "message": why}
    entry.tell(news, {"news": "ready"})
    family, peak, limit = _Family(), 0, job["memory_bytes"]
    while program.returncode is None:
        peak = max(peak, family.memory())
        if cut.is_set() or peak > limit:
            family.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            program.wait(_LOOK_S)
    family.kill()
    family.wait()
    code = program.returncode
    return {
        "kind": "exit",
        "code": code if code >= 0 else _SIGNALLED - code,
        "memory_refused": peak if peak > limit else 0,
        "peak_kb": peak // 1024,
        "cpu_s": family.cpu_s,
    }


class _Family:
    """All processes that were seen below this one: nobody here adopts those that are orphaned."""

    def __init__(self) -> None:
        import psutil  # noqa: PLC0415 - guests would pay for it

        self._psutil = psutil
        self._living: set[psutil.Process] = {psutil.Process()}
        self._spent: dict[psutil.Process, float] = {}

    @property
    def cpu_s(self) -> float:
        """Seconds of processor time that they had used at the last look."""
        return sum(self._spent.values())

    def _found(self) -> list[psutil.Process]:
        self._living = {each for each in self._living if each.is_running()}
        below: set[psutil.Process] = set()
        for each in sorted(self._living, key=lambda process: process.pid != os.getpid()):
            if each not in below:
                with contextlib.suppress(self._psutil.Error):
                    below.update(each.children(recursive=True))
        self._living |= below
        return [each for each in self._living if each.pid != os.getpid()]

    def memory(self) -> int:
        """Return the bytes that they use."""
        used = 0
        for each in self._found():
            with contextlib.suppress(self._psutil.Error):
                used += each.memory_info().rss
                self._spent[each] = sum(each.cpu_times()[:2])
        return used

    def kill(self) -> None:
        """Kill them all."""
        for each in self._found():
            with contextlib.suppress(self._psutil.Error):
                each.kill()

    def wait(self) -> None:
        """Wait for their end: Windows lets nobody move the files that they have open."""
        if sys.platform == "win32":
            self._psutil.wait_procs(self._found(), _GONE_S)
