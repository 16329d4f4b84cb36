"""The process that starts workers: begun with the first one, and again after it has ended."""

import contextlib
import os
import socket
import subprocess
import sys
import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from roost.proplet.guest.engine import bytecode_flags, engine_library, packages

START_LIMIT_S: Final = 60.0
_CODE: Final = (
    "import sys; sys.path[1:1] = sys.argv[2:]; "
    "from roost.proplet.worker.starter import main; main()"
)
_ANSWER_BYTES: Final = 16


class Starter:
    """Has workers started by ``roost.proplet.worker.starter``, which ends with this object."""

    def __init__(self) -> None:
        """Begin nothing yet."""
        self._lock = threading.Lock()
        self._control: socket.socket | None = None
        self._end: weakref.finalize[..., Starter] | None = None

    def start(self, files: Sequence[int], bytecode: Path) -> int:
        """Start a worker and return its process id.

        Args:
            files: What it gets: see there.
            bytecode: Folder for compiled Python files: without them a start takes three times as
                long.

        Raises:
            OSError: this device cannot start a process.
        """
        with self._lock:
            answer = self._ask(files)
            if not answer:  # it has not begun yet, or was not needed for a while and has ended
                self._begin(bytecode)
                answer = self._ask(files)
        if not answer:
            raise OSError("the process that starts guests ended at once")
        worker = int(answer)
        if worker < 0:
            raise OSError(-worker, os.strerror(-worker))
        return worker

    def kill(self, worker: int) -> None:
        """Kill a worker, unless it has ended."""
        with self._lock, contextlib.suppress(OSError):  # else they ended together
            if self._control is not None:
                self._control.send(str(worker).encode())

    def _ask(self, files: Sequence[int]) -> bytes:
        if sys.platform == "win32" or self._control is None:
            return b""
        try:
            socket.send_fds(self._control, [b"start"], files)
            return self._control.recv(_ANSWER_BYTES)
        except ConnectionError:
            return b""
        except TimeoutError:  # a late answer would be taken for that of the next worker
            self._control = None
            raise

    def _begin(self, bytecode: Path) -> None:
        if sys.platform == "win32":
            raise OSError("Windows cannot hand files to a process that runs")
        if self._end is not None:
            self._end()
        control, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        control.settimeout(START_LIMIT_S)
        flags = ["-I", "-S", *bytecode_flags(bytecode)]
        with theirs:
            process = subprocess.Popen(  # noqa: S603 - this very interpreter
                [sys.executable, *flags, "-c", _CODE, engine_library(), *packages()],
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
                env={},
                cwd="/",
            )
        self._control = control
        self._end = weakref.finalize(self, _end, process, control)


def _end(process: "subprocess.Popen[bytes]", control: socket.socket) -> None:
    control.close()
    process.kill()
    process.wait()
