"""The program of a worker process: compile one module, or run one guest, say how it ended, exit.

The job comes on standard input, marshalled by the proplet, which runs the same interpreter. The
news go, a Python literal a line, to a pipe of their own (``{"news": "ready"}``, then one
``{"news": "end", ...}``), so that nothing a guest prints and no exit status of Python's can be
taken for an outcome. See ``roost.proplet.guest`` for the proplet's side.

Standard modules are imported sparingly: they would take memory on each device.
"""

from __future__ import annotations

import ctypes
import marshal
import os
import sys

if sys.platform != "win32":
    import resource

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_PR_SET_PDEATHSIG = 1
SIGKILL = 9
_MESSAGE_CHARS = 2000


def main(parent: int, news: int, stdin: int = -1) -> None:
    """Do the job on standard input.

    Args:
        parent: Process id of who started this one.
        news: The pipe for news.
        stdin: The guest's standard input; -1: that is empty.
    """
    die_with(parent)
    go_first()
    with open(0, "rb", closefd=False) as order:
        job = {**marshal.load(order), "stdin": stdin}  # noqa: S302 - from the proplet
    carry_out(job, news)
    os._exit(0)  # nothing is left to clean up, and the engine's destructors take their time


def carry_out(job: dict[str, Any], news: int) -> None:
    """Do a job, and tell how it ended."""
    if sys.platform != "win32":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        end = do(job, news)
    except OSError as error:  # a full disk and its like: no fault of the program
        end = {"kind": "device", "message": f"{type(error).__name__}: {error}"[:_MESSAGE_CHARS]}
    except Exception as error:  # noqa: BLE001 - whatever it was, the parent has to hear of it
        end = {"kind": "error", "message": f"{type(error).__name__}: {error}"[:_MESSAGE_CHARS]}
    tell(news, {"news": "end", **end})


def do(job: dict[str, Any], news: int) -> dict[str, Any]:
    """Compile or run; the answer says how it ended."""
    if job["do"] == "compile":
        from roost.proplet.worker.compiler import compile_module  # noqa: PLC0415 - costs 70 ms

        return compile_module(job)
    from roost.proplet.worker.runner import run  # noqa: PLC0415 - the compiler does not need it

    return run(job, lambda: tell(news, {"news": "ready"}))


def die_with(parent: int) -> None:
    """Let the kernel kill this process when the proplet ends, however it ends."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, SIGKILL)
    if os.getppid() != parent:  # it ended before the kernel was asked
        os._exit(1)


def go_first() -> None:
    """Let the kernel end this process before any other where the device has no memory left."""
    try:
        with open("/proc/self/oom_score_adj", "w", encoding="ascii") as score:  # noqa: PTH123
            score.write("1000")
    except OSError:  # a container may forbid it
        return


def tell(pipe: int, news: dict[str, Any]) -> None:
    """Write one line of news."""
    os.write(pipe, repr(news).encode() + b"\n")
