"""A worker's entry point: compile one module or run one guest, report the result, and exit.

The job arrives on standard input, marshalled by the proplet, which runs the same interpreter.
Status messages go to a dedicated pipe, one Python literal per line (``{"news": "ready"}``, then one
``{"news": "end", ...}``), so that neither guest output nor Python's exit status can be mistaken for
an outcome. See ``roost.proplet.guest`` for the proplet's side.

A worker whose final message has ``"stays"`` reads another job, until its input ends.

Standard modules are imported sparingly, because they would use memory on every device.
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
_libc = ctypes.CDLL(None) if sys.platform == "linux" else None


def main(parent: int, news: int, stdin: int = -1) -> None:
    """Read a job from standard input, run it, and exit.

    Args:
        parent: The id of the process that started this one.
        news: The pipe for status messages.
        stdin: The file descriptor for the guest's standard input, or -1 for empty input.
    """
    die_with_parent(parent)
    prefer_for_oom_kill()
    with open(0, "rb", closefd=False) as source:
        while source.peek(1):
            job = {**marshal.load(source), "stdin": stdin}  # noqa: S302 - from the proplet
            if not run_and_report(job, news):
                break
    os._exit(0)  # nothing needs cleaning up, and the engine's destructors are slow


def run_and_report(job: dict[str, Any], news: int) -> bool:
    """Run a job, report its result on the status pipe, and return whether another may follow."""
    if sys.platform != "win32":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    try:
        result = run_job(job, news)
    except OSError as error:  # a device fault, such as a full disk
        result = {"kind": "device", "message": f"{type(error).__name__}: {error}"[:_MESSAGE_CHARS]}
    except Exception as error:  # noqa: BLE001 - every failure must be reported to the parent
        result = {"kind": "error", "message": f"{type(error).__name__}: {error}"[:_MESSAGE_CHARS]}
    send_status(news, {"news": "end", **result})
    return bool(result.get("stays"))


def run_job(job: dict[str, Any], news: int) -> dict[str, Any]:
    """Compile or run, as the job specifies, and return the result."""
    if job["do"] == "compile":
        from roost.proplet.worker.compiler import compile_module  # noqa: PLC0415 - costs 70 ms

        return compile_module(job)
    from roost.proplet.worker.runner import run  # noqa: PLC0415 - the compiler does not need it

    kind = None
    if job.get("invoke"):
        from roost.proplet.worker.invocation import ComponentCall, ModuleCall  # noqa: PLC0415 - costs 70 ms

        kind = ComponentCall if job["component"] else ModuleCall
    return run(job, lambda: send_status(news, {"news": "ready"}), kind)


def die_with_parent(parent: int) -> None:
    """Ask the kernel to kill this process when its parent exits for any reason."""
    assert _libc is not None
    _libc.prctl(_PR_SET_PDEATHSIG, SIGKILL)
    if os.getppid() != parent:  # the parent exited before the request took effect
        os._exit(1)


def prefer_for_oom_kill() -> None:
    """Make this process the OOM killer's first choice when the device runs out of memory."""
    try:
        with open("/proc/self/oom_score_adj", "wb", buffering=0) as score:  # noqa: PTH123
            score.write(b"1000")
    except OSError:  # a container may forbid it
        return


def send_status(pipe: int, message: dict[str, Any]) -> None:
    """Write one status message as a line."""
    os.write(pipe, repr(message).encode() + b"\n")
