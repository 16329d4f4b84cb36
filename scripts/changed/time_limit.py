"""Run a command until a time limit, and leave none of its processes behind."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import psutil  # type: ignore[import-untyped, unused-ignore]

from scripts.cpu_meter import adopt_orphans

GRACE_S: Final = 10.0
"""The time that an interrupted command has to stop its own servers."""


def run_limited(command: Sequence[str], limit_s: float) -> int | None:
    """Return the command's exit code, or None if it was interrupted at the limit.

    Afterwards, and also after Ctrl-C, this kills every descendant of the calling process.
    """
    if sys.platform == "linux":
        adopt_orphans()  # A server remains a descendant after its parent has exited.
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)  # noqa: S603
    try:
        return process.wait(limit_s)
    except subprocess.TimeoutExpired:
        return None
    finally:
        _stop(process)


def _stop(process: subprocess.Popen[bytes]) -> None:
    """Interrupt the command as Ctrl-C would, so that fixtures clean up, and then kill the rest."""
    descendants = psutil.Process().children(recursive=True)
    try:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(GRACE_S)
    finally:
        descendants += psutil.Process().children(recursive=True)
        for descendant in descendants:
            with suppress(psutil.NoSuchProcess, psutil.AccessDenied):
                descendant.kill()
        process.wait()
        psutil.wait_procs(descendants, timeout=1)
