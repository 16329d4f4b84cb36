"""Processes in which system calls fail, as on an old kernel or in a systemd unit."""

import ctypes
import os
import platform
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.support.waiting import DEADLINE_S

PIDFD_OPEN = 434
SOCKET = 41 if platform.machine() == "x86_64" else 198
MOUNT, UNSHARE = (165, 272) if platform.machine() == "x86_64" else (40, 97)
_LOAD, _EQUALS, _HAS_BITS, _RETURN = 0x20, 0x15, 0x45, 0x06
_ALLOW, _FAIL = 0x7FFF0000, 0x00050000
_NUMBER_AT, _ARGUMENT_AT = 0, 16
_NO_NEW_PRIVS, _SECCOMP, _FILTER = 38, 22, 2


class _Program(ctypes.Structure):
    _fields_ = (("size", ctypes.c_ushort), ("steps", ctypes.c_char_p))


def forbid(call: int, error: int, but: Sequence[int] = (), flags: int = 0) -> None:
    """Make a system call fail in this process and its descendants.

    Args:
        call: The call's number.
        error: The error number that it returns.
        but: First arguments with which it still succeeds.
        flags: If not 0, it fails only if its first argument has one of these bits.
    """

    def step(code: int, value: int, yes: int = 0, no: int = 0) -> bytes:
        return code.to_bytes(2, "little") + bytes([yes, no]) + value.to_bytes(4, "little")

    after = len(but) + bool(flags)
    steps = [
        step(_LOAD, _NUMBER_AT), step(_EQUALS, call, no=after + 2), step(_LOAD, _ARGUMENT_AT),
        *(step(_EQUALS, each, yes=after - n) for n, each in enumerate(but)),
        *([step(_HAS_BITS, flags, no=1)] if flags else []),
        step(_RETURN, _FAIL | error), step(_RETURN, _ALLOW),
    ]  # fmt: skip
    program = _Program(len(steps), b"".join(steps))
    libc = ctypes.CDLL(None)
    assert libc.prctl(_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    assert libc.prctl(_SECCOMP, _FILTER, ctypes.byref(program)) == 0


def run_without(call: int, error: int, code: str, folder: Path, but: Sequence[int] = ()) -> str:
    """Run Python code with a system call blocked, and return its output."""
    arguments = f"{call}, {error}, {tuple(map(int, but))}"
    begin = f"from tests.support.seccomp import forbid; forbid({arguments})\n"
    done = subprocess.run(
        [sys.executable, "-c", begin + code],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
